//! The commands that clients have sent and that wait for the store to execute them.

use std::collections::VecDeque;
use std::time::Instant;

use crate::{Answer, Command, REPLY_MAX, Reply, TURN_MAX};

/// The capacity that an empty pipeline retains, so that a single command needs no allocation.
const COMMANDS_KEPT: usize = 4;

/// The unanswered commands of one client, in request order. A store [takes](Self::take) the commands one at a time and
/// [replies](Self::reply) to each.
///
/// Once the reply buffer is [full](Self::is_full), no more commands can be taken. The store receives the remaining
/// commands in a later call (the next *turn*), after the replies are written. This bounds the memory used by replies.
#[derive(Debug, Default)]
pub struct Pipeline<S> {
    /// The store's state for this connection.
    pub session: S,
    commands: VecDeque<Command>,
    /// The number of commands taken in this turn.
    taken: usize,
    replies: Vec<Reply>,
    /// The answers that [`Reply`] cannot represent, each with the index of its placeholder in `replies`.
    extended: Vec<(usize, Answer)>,
    /// The total size of the replies, in bytes.
    held: usize,
    since: Option<Instant>,
}

impl<S> Pipeline<S> {
    /// Creates a pipeline from the store's per-connection state and one client's `commands`, in request order.
    pub fn new(session: S, commands: impl IntoIterator<Item = Command>) -> Self {
        let commands = commands.into_iter().collect();
        let (replies, extended) = (Vec::new(), Vec::new());
        Self { session, commands, taken: 0, replies, extended, held: 0, since: None }
    }

    /// Returns the time at which the client started waiting for the next reply, if known. A store can use this to drop
    /// commands that the client has given up on and may have retried.
    pub fn since(&self) -> Option<Instant> {
        self.since
    }

    /// Takes the next command, which the store must execute and [reply](Self::reply) to. Returns `None` if there are no
    /// more commands or the reply buffer is full.
    pub fn take(&mut self) -> Option<Command> {
        self.take_if(|_| true)
    }

    /// Like [`take`](Self::take), but takes the next command only if the predicate `which` returns `true`.
    pub fn take_if(&mut self, which: impl FnOnce(&Command) -> bool) -> Option<Command> {
        self.first().filter(|next| which(next))?;
        self.taken += 1;
        self.commands.pop_front()
    }

    /// Returns the commands that have not been taken yet, in order. The iterator is empty if the reply buffer is full.
    pub fn waiting(&self) -> impl Iterator<Item = &Command> {
        let waiting = if self.is_full() { 0 } else { self.commands.len() };
        self.commands.iter().take(waiting)
    }

    /// Returns the next command without taking it.
    pub fn first(&self) -> Option<&Command> {
        self.waiting().next()
    }

    /// Replies to the oldest taken command that has no reply yet. If a taken command has no reply when the turn ends,
    /// the client receives an error.
    pub fn reply(&mut self, reply: Reply) {
        self.held = self.held.saturating_add(reply.bytes());
        self.replies.push(reply);
    }

    /// Like [`reply`](Self::reply), but accepts any RESP type. An answer that is not a [`Reply`] appears in
    /// [`replies`](Self::replies) as [`Reply::Nil`].
    pub fn answer(&mut self, answer: Answer) {
        match answer {
            Answer::Reply(reply) => self.reply(reply),
            answer => {
                self.held = self.held.saturating_add(answer.bytes());
                self.extended.push((self.replies.len(), answer));
                self.replies.push(Reply::Nil);
            }
        }
    }

    /// Returns `true` if the replies total [`REPLY_MAX`] bytes or more. Until then, there is room for one more reply of
    /// any length.
    pub fn is_full(&self) -> bool {
        self.held >= REPLY_MAX
    }

    /// Ends this client's turn early, so that the store can serve other clients. The reply buffer counts as full for
    /// the rest of the turn. Add at least one reply first, or the client makes no progress.
    pub fn give_way(&mut self) {
        self.held = REPLY_MAX;
    }

    /// Returns the replies so far, in the order of the commands.
    pub fn replies(&self) -> &[Reply] {
        &self.replies
    }

    /// Returns the number of reply bytes that can be added before the reply buffer is full.
    pub(crate) fn room(&self) -> usize {
        REPLY_MAX.saturating_sub(self.held)
    }

    pub(crate) fn ask(&mut self, command: Command) {
        if self.commands.is_empty() {
            self.since = Some(platform::now());
        }
        self.commands.push_back(command);
    }

    /// Resets the time at which the client started waiting for the next reply.
    pub(crate) fn restart_wait(&mut self) {
        self.since = (!self.commands.is_empty()).then(platform::now);
    }

    /// Returns `true` if a command can be taken.
    pub(crate) fn is_asking(&self) -> bool {
        self.first().is_some()
    }

    /// Ends the turn and returns one reply per taken command, in order. Commands that the store did not take although
    /// the reply buffer had room get an error reply. Afterwards, no command counts as taken.
    pub(crate) fn end(&mut self) -> Vec<Answer> {
        if !self.is_full() {
            self.taken += std::mem::take(&mut self.commands).len();
        }
        let mut replies = std::mem::take(&mut self.replies);
        replies.resize_with(self.taken, missing);
        let mut answers: Vec<_> = replies.into_iter().map(Answer::Reply).collect();
        for (index, answer) in self.extended.drain(..).filter(|(index, _)| *index < self.taken) {
            answers[index] = answer;
        }
        (self.taken, self.held) = (0, 0);
        self.restart_wait();
        // Release the memory left over from a long pipeline.
        self.commands.shrink_to(COMMANDS_KEPT);
        answers
    }
}

/// Merges the commands of several clients into *runs*, which are batches of only writes or only reads, and calls
/// `carry_out` for each run in turn. A replicated store can make each run one log entry.
///
/// A run contains at most `bytes_max` [bytes](Command::bytes), or a single larger command. The order of each client's
/// commands is preserved.
///
/// Commands that `carry_out` cannot take because the run's reply buffer is full move to the next run. If the client's
/// own reply buffer is full, they move to the client's next turn. After [`TURN_MAX`], every client that has a reply
/// yields.
///
/// ```
/// use resp::{Command, Reply, Pipeline, together};
///
/// let turn = |key: &[u8]| Pipeline::new((), [Command::Get(key.to_vec())]);
/// let (mut one, mut two) = (turn(b"a"), turn(b"b"));
/// together(&mut [&mut one, &mut two], 1024, |run| {
///     assert_eq!(run.waiting().count(), 2);
///     while let Some(_) = run.take() {
///         run.reply(Reply::Integer(run.replies().len() as i64));
///     }
/// });
/// assert_eq!(two.replies(), [Reply::Integer(1)]);
/// ```
pub fn together<S>(
    pipelines: &mut [&mut Pipeline<S>],
    bytes_max: usize,
    carry_out: impl FnMut(&mut Pipeline<()>),
) {
    let begun = platform::now();
    together_until(|| platform::since(begun) >= TURN_MAX, pipelines, bytes_max, carry_out);
}

fn together_until<S>(
    is_late: impl Fn() -> bool,
    pipelines: &mut [&mut Pipeline<S>],
    bytes_max: usize,
    mut carry_out: impl FnMut(&mut Pipeline<()>),
) {
    let mut reads = false;
    while pipelines.iter().any(|pipeline| pipeline.is_asking()) {
        let mut run = Run::new(bytes_max);
        for (place, pipeline) in pipelines.iter_mut().enumerate() {
            while let Some(command) =
                pipeline.take_if(|next| next.reads() == reads && run.takes(next))
            {
                run.add(place, pipeline.held, command);
                run.pipeline.since = run.pipeline.since.into_iter().chain(pipeline.since).min();
            }
        }
        // No client's next command is of this kind, so switch between reads and writes.
        if run.askers.is_empty() {
            reads = !reads;
            continue;
        }
        carry_out(&mut run.pipeline);
        run.end(pipelines);
        if is_late() {
            let answered = pipelines.iter_mut().filter(|pipeline| !pipeline.replies.is_empty());
            answered.for_each(|pipeline| pipeline.give_way());
        }
    }
}

/// Returns the error for a command that the store did not reply to.
pub(crate) fn missing() -> Reply {
    Reply::err("no reply; the command may have taken effect")
}

/// A batch of only reads or only writes, with the index of each command's client.
struct Run {
    pipeline: Pipeline<()>,
    askers: Vec<usize>,
    bytes: usize,
    bytes_max: usize,
}

impl Run {
    fn new(bytes_max: usize) -> Self {
        Self { pipeline: Pipeline::default(), askers: Vec::new(), bytes: 0, bytes_max }
    }

    fn takes(&self, command: &Command) -> bool {
        self.askers.is_empty() || self.bytes.saturating_add(command.bytes()) <= self.bytes_max
    }

    /// Adds a command of client `place`, whose replies total `held` bytes. The run's reply buffer is full as soon as
    /// the buffer of any of its clients would be.
    fn add(&mut self, place: usize, held: usize, command: Command) {
        self.pipeline.held = self.pipeline.held.max(held);
        self.bytes = self.bytes.saturating_add(command.bytes());
        self.pipeline.commands.push_back(command);
        self.askers.push(place);
    }

    /// Distributes the replies to the clients, and puts untaken commands back into their pipelines.
    fn end<S>(mut self, pipelines: &mut [&mut Pipeline<S>]) {
        let replies = self.pipeline.end();
        let untaken = self.askers.split_off(replies.len());
        for (place, reply) in self.askers.into_iter().zip(replies) {
            pipelines[place].answer(reply);
        }
        // Iterate in reverse, so that `push_front` restores the order of each client's commands.
        for (place, command) in untaken.into_iter().zip(self.pipeline.commands).rev() {
            pipelines[place].taken -= 1;
            pipelines[place].commands.push_front(command);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Condition;

    fn get(key: u8) -> Command {
        Command::Get(vec![key])
    }

    fn set(key: u8, length: usize) -> Command {
        Command::Set {
            key: vec![key],
            value: vec![0; length],
            condition: Condition::Always,
            expires_in: None,
            returns_old: false,
        }
    }

    fn never() -> bool {
        false
    }

    /// Executes `asked`. Returns the runs, each as a string of its commands' keys, and each client's replies. A reply
    /// consists of the run's number and the key.
    fn runs(bytes_max: usize, asked: Vec<Vec<Command>>) -> (Vec<String>, Vec<Vec<Answer>>) {
        let mut pipelines: Vec<_> =
            asked.into_iter().map(|asked| Pipeline::new((), asked)).collect();
        let mut runs = Vec::new();
        let mut all: Vec<_> = pipelines.iter_mut().collect();
        together_until(never, &mut all, bytes_max, |run| {
            let mut keys = String::new();
            while let Some(command) = run.take() {
                let key = first_key(&command);
                keys.push(key);
                run.reply(Reply::Bytes(format!("{}{key}", runs.len() + 1).into_bytes()));
            }
            runs.push(keys);
        });
        (runs, pipelines.iter_mut().map(Pipeline::end).collect())
    }

    fn first_key(command: &Command) -> char {
        match command {
            Command::Get(key) | Command::Set { key, .. } => char::from(key[0]),
            _ => '?',
        }
    }

    #[track_caller]
    fn check(bytes_max: usize, asked: Vec<Vec<Command>>, expected: &[&str], answers: &[&str]) {
        let (runs, replies) = runs(bytes_max, asked);
        assert_eq!(runs, expected);
        assert_eq!(replies.into_iter().map(told).collect::<Vec<_>>(), answers);
    }

    fn told(replies: Vec<Answer>) -> String {
        let texts = replies.into_iter().map(|reply| match reply {
            Answer::Reply(Reply::Bytes(bytes)) => {
                String::from_utf8_lossy(&bytes[..bytes.len().min(2)]).into_owned()
            }
            other => panic!("{other:?}"),
        });
        texts.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn commands_of_all_clients_are_merged_into_few_batches() {
        let asked = vec![
            vec![set(b'a', 1), get(b'b'), set(b'c', 1)],
            vec![get(b'd')],
            vec![set(b'e', 1), set(b'f', 1)],
        ];
        check(999, asked, &["aef", "bd", "c"], &["1a 2b 3c", "2d", "1e 1f"]);
    }

    #[test]
    fn batch_exceeds_the_size_limit_only_for_a_single_command() {
        let asked = vec![vec![set(b'a', 5), set(b'b', 50)], vec![set(b'c', 3), set(b'd', 5)]];
        let empty = set(b'a', 0).bytes();
        check(2 * empty + 8, asked, &["ac", "b", "d"], &["1a 2b", "1c 3d"]);
    }

    /// Otherwise a client that alternates reads and writes would delay all other clients.
    #[test]
    fn pipeline_past_its_time_slice_yields_after_its_first_reply() {
        let mut one = Pipeline::new((), [set(b'a', 1), get(b'b'), set(b'c', 1)]);
        let mut two = Pipeline::new((), [get(b'd'), set(b'e', 1)]);
        let mut runs = Vec::new();
        let late = || true;
        together_until(late, &mut [&mut one, &mut two], 999, |run| {
            let command = run.take().expect("a run is never empty");
            run.reply(Reply::Nil);
            runs.push((first_key(&command), run.waiting().count()));
        });
        assert_eq!(runs, [('a', 0), ('d', 0)]);
        assert_eq!((one.end(), two.end()), (vec![Reply::Nil.into()], vec![Reply::Nil.into()]));
        assert!(one.is_asking() && two.is_asking(), "the rest is for the next turn");
    }

    #[test]
    fn a_missing_reply_does_not_affect_other_clients() {
        let (mut one, mut two) = (Pipeline::new((), [get(b'a')]), Pipeline::new((), [get(b'b')]));
        together(&mut [&mut one, &mut two], 999, |run| {
            while run.take().is_some() {}
            run.reply(Reply::Nil);
        });
        assert_eq!((one.end(), two.end()), (vec![Reply::Nil.into()], vec![missing().into()]));
    }

    /// Otherwise the command would be passed to the store forever.
    #[test]
    fn commands_that_the_store_ignores_get_an_error() {
        let mut pipeline = Pipeline::new((), [get(b'a'), get(b'b')]);
        together(&mut [&mut pipeline], 999, |_| {});
        assert_eq!((pipeline.end(), pipeline.is_asking()), (vec![missing().into(); 2], false));
    }

    #[test]
    fn remaining_commands_run_in_the_next_turn_after_a_yield() {
        let mut pipeline = Pipeline::new((), [get(b'a'), get(b'b'), get(b'c')]);
        let mut pipelines = Vec::new();
        while pipeline.is_asking() {
            while let Some(command) = pipeline.take() {
                pipeline.reply(Reply::Bytes(vec![first_key(&command) as u8]));
                if command == get(b'b') {
                    pipeline.give_way();
                }
            }
            pipelines.push(told(pipeline.end()));
        }
        assert_eq!(pipelines, ["a b", "c"]);
    }

    /// Each value fills half of the reply buffer.
    #[test]
    fn a_full_reply_buffer_defers_commands_to_later_turns_in_order() {
        let mut one = Pipeline::new((), [get(b'a'), get(b'b'), get(b'c'), set(b'd', 1), get(b'e')]);
        let mut two = Pipeline::new((), [get(b'f'), get(b'g')]);
        let mut runs = Vec::new();
        let mut pipeline = |one: &mut Pipeline<()>, two: &mut Pipeline<()>| {
            together_until(never, &mut [one, two], 999, |run| {
                let mut keys = String::new();
                while let Some(command) = run.take() {
                    let key = first_key(&command);
                    let value = [vec![key as u8], vec![b' '; REPLY_MAX / 2]].concat();
                    keys.push(key);
                    run.reply(Reply::Bytes(value));
                }
                runs.push(keys);
            });
            assert!([&*one, two].iter().all(|it| it.held < REPLY_MAX + REPLY_MAX / 2 + 99));
            (told(one.end()), told(two.end()))
        };
        let pipelines = [
            pipeline(&mut one, &mut two),
            pipeline(&mut one, &mut two),
            pipeline(&mut one, &mut two),
        ];
        let expected = [("a  b ", "f  g "), ("c  d ", ""), ("e ", "")];
        assert_eq!(pipelines, expected.map(|(one, two)| (one.to_owned(), two.to_owned())));
        assert_eq!(runs, ["ab", "fg", "c", "d", "e"]);
    }
}
