//! The commands that clients have sent and that a store is to carry out.

use std::collections::VecDeque;
use std::time::Instant;

use crate::{Answer, Command, REPLY_MAX, Reply, TURN_MAX};

/// The unanswered commands of one client, in their order. A store [takes](Self::take) one after the other, and
/// [replies](Self::reply) to each.
///
/// When the replies are [full](Self::is_full) there is nothing more to take. The store gets the rest in another turn,
/// once these replies are written: that bounds the memory which they take.
#[derive(Debug, Default)]
pub struct Pipeline<S> {
    /// What the store keeps for this connection.
    pub session: S,
    commands: VecDeque<Command>,
    /// How many were taken.
    taken: usize,
    replies: Vec<Reply>,
    /// The answers that no [`Reply`] can hold, each with the index of its placeholder in `replies`.
    extended: Vec<(usize, Answer)>,
    /// How many bytes the replies hold.
    held: usize,
    since: Option<Instant>,
}

impl<S> Pipeline<S> {
    /// `commands` of one client, in this order, with what the store keeps for its connection.
    pub fn new(session: S, commands: impl IntoIterator<Item = Command>) -> Self {
        let commands = commands.into_iter().collect();
        let (replies, extended) = (Vec::new(), Vec::new());
        Self { session, commands, taken: 0, replies, extended, held: 0, since: None }
    }

    /// Since when the client has waited for the next reply; none if that is not known. A store can use it to drop what
    /// a client has given up, and perhaps sent again.
    pub fn since(&self) -> Option<Instant> {
        self.since
    }

    /// The next command, to be carried out and [replied](Self::reply) to. None if there is no more, or if the
    /// replies are full.
    pub fn take(&mut self) -> Option<Command> {
        self.take_if(|_| true)
    }

    /// As [`take`](Self::take), but takes the next command only if `which` holds for it.
    pub fn take_if(&mut self, which: impl FnOnce(&Command) -> bool) -> Option<Command> {
        self.first().filter(|next| which(next))?;
        self.taken += 1;
        self.commands.pop_front()
    }

    /// The commands that are yet to be taken, in their order; none if the replies are full.
    pub fn waiting(&self) -> impl Iterator<Item = &Command> {
        let waiting = if self.is_full() { 0 } else { self.commands.len() };
        self.commands.iter().take(waiting)
    }

    /// The command that is to be taken next.
    pub fn first(&self) -> Option<&Command> {
        self.waiting().next()
    }

    /// Answers the first of the taken commands that has no reply yet. If a taken command has none when the turn ends,
    /// its client gets an error.
    pub fn reply(&mut self, reply: Reply) {
        self.held = self.held.saturating_add(reply.bytes());
        self.replies.push(reply);
    }

    /// As [`reply`](Self::reply), for every type of the protocol. An answer that is not a [`Reply`] appears in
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

    /// Whether the replies hold [`REPLY_MAX`] bytes or more: until then there is room for one, whatever its
    /// length.
    pub fn is_full(&self) -> bool {
        self.held >= REPLY_MAX
    }

    /// Ends the turn of this client early, so that the store can serve others: the replies count as full from now on.
    /// There must be at least one, or the client would make no progress.
    pub fn give_way(&mut self) {
        self.held = REPLY_MAX;
    }

    /// The replies so far, in the order of the commands.
    pub fn replies(&self) -> &[Reply] {
        &self.replies
    }

    /// Adds a command behind the others.
    pub(crate) fn ask(&mut self, command: Command) {
        if self.commands.is_empty() {
            self.since = Some(Instant::now());
        }
        self.commands.push_back(command);
    }

    /// Counts the wait for the next reply from now.
    pub(crate) fn restart_wait(&mut self) {
        self.since = (!self.commands.is_empty()).then(Instant::now);
    }

    /// Whether there is something to take.
    pub(crate) fn is_asking(&self) -> bool {
        self.first().is_some()
    }

    /// Ends a turn. Returns a reply to each command that was taken, in their order; and an error to each that the store
    /// left though there was room. After this, no command counts as taken.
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
        // What was long once need not stay so.
        self.commands.shrink_to_fit();
        answers
    }
}

/// Merges the commands of several clients into runs of writes and runs of reads, and has `carry_out` do one run after
/// the other: a replicated store can make one log entry of each. A run holds at most `bytes_max`
/// [bytes](Command::bytes), or one longer command. Each client's commands stay in their order.
///
/// What `carry_out` leaves because the replies are full goes into the next run, or, if the client's own replies are
/// full, into its next turn. After [`TURN_MAX`] each client that has a reply gives way.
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
    let begun = Instant::now();
    together_until(|| begun.elapsed() >= TURN_MAX, pipelines, bytes_max, carry_out);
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
        // No client has a command of this kind next: go on with the other kind.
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

/// The error that stands for a reply that the store did not give.
pub(crate) fn missing() -> Reply {
    Reply::err("no reply; it may have had an effect")
}

/// Commands of one kind, reads or writes, and for each the index of its client.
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

    /// The replies of the run are full as soon as those of one of its clients would be.
    fn add(&mut self, place: usize, held: usize, command: Command) {
        self.pipeline.held = self.pipeline.held.max(held);
        self.bytes = self.bytes.saturating_add(command.bytes());
        self.pipeline.commands.push_back(command);
        self.askers.push(place);
    }

    /// Gives each client the replies to its commands, and returns the commands that were not taken.
    fn end<S>(mut self, pipelines: &mut [&mut Pipeline<S>]) {
        let replies = self.pipeline.end();
        let untaken = self.askers.split_off(replies.len());
        for (place, reply) in self.askers.into_iter().zip(replies) {
            pipelines[place].answer(reply);
        }
        // The last one first, so that each client's commands are in their order again.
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

    /// The runs that are made of `asked`, each command as its first key. Its answer is the number of its run and its
    /// key.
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
    fn what_all_clients_ask_is_carried_out_by_few_runs() {
        let asked = vec![
            vec![set(b'a', 1), get(b'b'), set(b'c', 1)],
            vec![get(b'd')],
            vec![set(b'e', 1), set(b'f', 1)],
        ];
        check(999, asked, &["aef", "bd", "c"], &["1a 2b 3c", "2d", "1e 1f"]);
    }

    #[test]
    fn a_run_is_no_longer_than_it_may_be_unless_one_command_is() {
        let asked = vec![vec![set(b'a', 5), set(b'b', 50)], vec![set(b'c', 3), set(b'd', 5)]];
        let empty = set(b'a', 0).bytes();
        check(2 * empty + 8, asked, &["ac", "b", "d"], &["1a 2b", "1c 3d"]);
    }

    /// Else a client that reads and writes in turn would keep all others waiting.
    #[test]
    fn when_it_takes_long_who_has_a_reply_gives_way() {
        let mut one = Pipeline::new((), [set(b'a', 1), get(b'b'), set(b'c', 1)]);
        let mut two = Pipeline::new((), [get(b'd'), set(b'e', 1)]);
        let mut runs = Vec::new();
        let late = || true;
        together_until(late, &mut [&mut one, &mut two], 999, |run| {
            let command = run.take().expect("it is not empty");
            run.reply(Reply::Nil);
            runs.push((first_key(&command), run.waiting().count()));
        });
        assert_eq!(runs, [('a', 0), ('d', 0)]);
        assert_eq!((one.end(), two.end()), (vec![Reply::Nil.into()], vec![Reply::Nil.into()]));
        assert!(one.is_asking() && two.is_asking(), "the rest is for the next turn");
    }

    #[test]
    fn a_store_that_owes_a_reply_keeps_nobody_elses() {
        let (mut one, mut two) = (Pipeline::new((), [get(b'a')]), Pipeline::new((), [get(b'b')]));
        together(&mut [&mut one, &mut two], 999, |run| {
            while run.take().is_some() {}
            run.reply(Reply::Nil);
        });
        assert_eq!((one.end(), two.end()), (vec![Reply::Nil.into()], vec![missing().into()]));
    }

    /// Else it would be handed over for ever.
    #[test]
    fn what_a_store_leaves_though_there_is_room_is_told_that_a_reply_is_missing() {
        let mut pipeline = Pipeline::new((), [get(b'a'), get(b'b')]);
        together(&mut [&mut pipeline], 999, |_| {});
        assert_eq!((pipeline.end(), pipeline.is_asking()), (vec![missing().into(); 2], false));
    }

    #[test]
    fn what_is_left_when_a_client_gives_way_comes_in_the_next_turn() {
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

    /// Each key's value is half of what replies hold.
    #[test]
    fn what_is_left_when_replies_are_full_comes_in_later_turns_in_its_order() {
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
