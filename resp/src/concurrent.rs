//! Concurrent execution of one client's commands, preserving the order of commands that share a key.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::hash::{BuildHasher, RandomState};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::{Command, Pipeline, REPLY_MAX, Reply, TURN_MAX};

/// The assumed length of a value, in bytes, until the first reply arrives.
const VALUE: usize = 1 << 20;
/// The maximum number of in-flight reads of keys that are already being read. Each of these reads could return another
/// copy of the same large value.
const REREADS_MAX: usize = REPLY_MAX / VALUE;

/// Executes the commands of `pipeline` concurrently, for a store that contacts other machines for each key.
///
/// Commands that share a key run sequentially, in request order. A command without keys, such as `SCAN`, runs alone.
/// Replies are added in request order.
///
/// No command is taken while `max` keys are in flight. Commands that return values are limited further so that these fit
/// into the rest of the reply buffer, assuming that each value is as long as the longest reply so far.
///
/// `begin` is called for each command, in order. The returned future is first polled when no earlier unfinished command
/// shares a key with it. After [`TURN_MAX`], the client yields to other clients.
pub async fn side_by_side<S, W: Future<Output = Reply>>(
    pipeline: &mut Pipeline<S>,
    max: usize,
    mut begin: impl FnMut(&mut S, Command) -> W,
) {
    let begun = platform::now();
    let mut in_flight = InFlight::default();
    let mut under_way = FuturesUnordered::new();
    let carry_out = |(number, work): (usize, W)| async move { (number, work.await) };
    let mut longest = None;
    loop {
        let reads_max = (pipeline.room() / longest.unwrap_or(VALUE)).max(1);
        while in_flight.keys < max.max(1) && in_flight.rereads < REREADS_MAX {
            let may_begin = |next: &Command| {
                in_flight.admits(next) && (!next.returns_values() || in_flight.reads < reads_max)
            };
            let Some(command) = pipeline.take_if(may_begin) else { break };
            let (keys, reads) = (in_flight.hashes(&command), command.returns_values());
            let work = begin(&mut pipeline.session, command);
            under_way.extend(in_flight.add(keys, reads, work).map(carry_out));
        }
        let Some((number, reply)) = under_way.next().await else { return };
        longest = longest.max(Some(reply.bytes()));
        under_way.extend(in_flight.end(number, reply).into_iter().map(carry_out));
        while let Some(reply) = in_flight.next_reply() {
            pipeline.reply(reply);
        }
        if platform::since(begun) >= TURN_MAX && !pipeline.replies().is_empty() {
            pipeline.give_way();
        }
    }
}

/// The commands in flight, as numbered steps, and the dependencies between them.
///
/// Keys are compared by hash. A collision only makes two unrelated commands run sequentially.
struct InFlight<W> {
    /// The sequence number of the first entry in `steps`.
    first: usize,
    steps: VecDeque<Step<W>>,
    /// For each key, the last unfinished step that uses the key, and whether that step or an earlier step reads it.
    last: HashMap<u64, (usize, bool)>,
    hasher: RandomState,
    /// The number of steps that return values.
    reads: usize,
    /// The number of those steps that wait for an earlier read of the same key.
    rereads: usize,
    /// The total number of keys in all steps.
    keys: usize,
}

struct Step<W> {
    /// The hashes of the command's keys, without duplicates.
    keys: Vec<u64>,
    /// The number of earlier steps that this step waits for. An earlier step counts once per shared key.
    awaited: usize,
    /// The later steps that wait for this step.
    waiting: Vec<usize>,
    /// The future that executes the command, or `None` once the step has started.
    work: Option<W>,
    reads: bool,
    rereads: bool,
    reply: Option<Reply>,
}

impl<W> Default for InFlight<W> {
    fn default() -> Self {
        let (steps, last, hasher) = (VecDeque::new(), HashMap::new(), RandomState::new());
        Self { first: 0, steps, last, hasher, reads: 0, rereads: 0, keys: 0 }
    }
}

impl<W> InFlight<W> {
    /// Returns `true` if `command` may join the steps in flight. A command without keys may access any key, so it runs
    /// alone.
    fn admits(&self, command: &Command) -> bool {
        let has_keys = command.keys().next().is_some();
        self.steps.front().is_none_or(|first| has_keys && !first.keys.is_empty())
    }

    /// Appends a step. Returns the step's number and `work` if the step can start immediately.
    fn add(&mut self, keys: Vec<u64>, reads: bool, work: W) -> Option<(usize, W)> {
        let (number, mut awaited) = (self.first + self.steps.len(), 0);
        let mut rereads = false;
        for &key in &keys {
            let (last, is_read) = self.last.entry(key).or_insert((number, false));
            if *last != number {
                self.steps[*last - self.first].waiting.push(number);
                awaited += 1;
            }
            rereads |= reads && *is_read;
            (*last, *is_read) = (number, reads || *is_read);
        }
        self.reads += usize::from(reads);
        self.rereads += usize::from(rereads);
        self.keys += keys.len();
        let (work, ready) = if awaited > 0 { (Some(work), None) } else { (None, Some(work)) };
        let waiting = Vec::new();
        self.steps.push_back(Step { keys, awaited, waiting, work, reads, rereads, reply: None });
        ready.map(|work| (number, work))
    }

    /// Returns the hashes of the keys of `command`, without duplicates.
    fn hashes(&self, command: &Command) -> Vec<u64> {
        let mut keys: Vec<_> = command.keys().map(|key| self.hasher.hash_one(key)).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Records the reply of step `number`. Returns the steps that this unblocks.
    fn end(&mut self, number: usize, reply: Reply) -> Vec<(usize, W)> {
        let step = &mut self.steps[number - self.first];
        step.reply = Some(reply);
        for key in &step.keys {
            if self.last.get(key).is_some_and(|(last, _)| *last == number) {
                self.last.remove(key);
            }
        }
        let mut ready = Vec::new();
        for next in std::mem::take(&mut step.waiting) {
            let step = &mut self.steps[next - self.first];
            step.awaited -= 1;
            if step.awaited == 0 {
                ready.extend(step.work.take().map(|work| (next, work)));
            }
        }
        ready
    }

    /// Removes the first step and returns its reply, if that step has finished.
    fn next_reply(&mut self) -> Option<Reply> {
        let reply = self.steps.front_mut()?.reply.take()?;
        let step = self.steps.pop_front()?;
        self.first += 1;
        self.reads -= usize::from(step.reads);
        self.rereads -= usize::from(step.rereads);
        self.keys -= step.keys.len();
        Some(reply)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use futures_util::future::poll_fn;

    use super::*;

    fn command(line: &str) -> Command {
        let words: Vec<&str> = line.split(' ').collect();
        Command::parse(&words, &["TTL", "EXPIRE", "RENAME", "MSETNX", "DBSIZE"]).expect("a command")
    }

    /// Mock command execution. A command starts when it is first polled, and finishes when the test adds it to `ended`.
    #[derive(Default)]
    struct Work {
        /// The numbers of the started commands, in start order.
        begun: RefCell<Vec<usize>>,
        ended: RefCell<Vec<usize>>,
    }

    impl Work {
        async fn carry_out(&self, number: usize, bytes: usize) -> Reply {
            self.begun.borrow_mut().push(number);
            poll_fn(|context| {
                // Wake immediately, so that the command is polled again whenever the outer future is polled.
                context.waker().wake_by_ref();
                let is_over = self.ended.borrow().contains(&number);
                if is_over { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            Reply::Bytes(vec![number as u8; bytes])
        }

        fn begun(&self) -> Vec<usize> {
            std::mem::take(&mut self.begun.borrow_mut())
        }
    }

    /// Executes the commands `asked`, each with a reply of `bytes` bytes, and checks when they start. The commands
    /// numbered in `first` must start immediately. Each entry of `steps` finishes a command and lists the commands that
    /// must start as a result. The turn must end after the last entry.
    #[track_caller]
    fn check(
        bytes: usize,
        asked: &[&str],
        max: usize,
        first: &[usize],
        steps: &[(usize, &[usize])],
    ) {
        let (work, mut count) = (Work::default(), 0);
        let mut pipeline = Pipeline::new((), asked.iter().map(|line| command(line)));
        {
            let begin = |(): &mut (), _| {
                count += 1;
                work.carry_out(count - 1, bytes)
            };
            let mut conversation = pin!(side_by_side(&mut pipeline, max, begin));
            let mut context = Context::from_waker(Waker::noop());
            let mut goes_on =
                || (0..9).all(|_| conversation.as_mut().poll(&mut context).is_pending());
            assert!(goes_on());
            assert_eq!(work.begun(), first, "at first");
            for (place, &(ended, begun)) in steps.iter().enumerate() {
                work.ended.borrow_mut().push(ended);
                assert_eq!(goes_on(), place + 1 < steps.len(), "after {ended}");
                assert_eq!(work.begun(), begun, "after {ended}");
            }
        }
        assert_eq!(pipeline.replies().len(), count);
        let reply = |number| Reply::Bytes(vec![number as u8; bytes]);
        let is_right = |(number, told): (usize, &Reply)| *told == reply(number);
        assert!(
            pipeline.replies().iter().enumerate().all(is_right),
            "replies must be in the order of the commands"
        );
    }

    #[test]
    fn commands_are_ordered_per_key_and_concurrent_across_keys() {
        let asked = ["SET a 1", "SET b 1", "SET a 2", "GET b", "SET c 1", "DEL a"];
        let steps: [(usize, &[usize]); 6] =
            [(4, &[]), (0, &[2]), (1, &[3]), (3, &[]), (2, &[5]), (5, &[])];
        check(1, &asked, 99, &[0, 1, 4], &steps);
    }

    #[test]
    fn a_multi_key_command_waits_for_all_its_keys() {
        let asked = ["SET a 1", "SET b 1", "MGET a b a", "GET b", "GET a", "GET c"];
        let steps: [(usize, &[usize]); 6] =
            [(1, &[]), (0, &[2]), (5, &[]), (2, &[3, 4]), (4, &[]), (3, &[])];
        check(1, &asked, 99, &[0, 1, 5], &steps);
    }

    #[test]
    fn a_store_command_waits_for_its_keys_but_not_for_other_arguments() {
        let asked = ["SET a 1", "SET 9 1", "EXPIRE a 9", "TTL a", "RENAME b a", "MSETNX c 9 b 9"];
        let steps: [(usize, &[usize]); 6] =
            [(0, &[2]), (2, &[3]), (3, &[4]), (4, &[5]), (5, &[]), (1, &[])];
        check(1, &asked, 99, &[0, 1], &steps);
    }

    #[test]
    fn command_without_keys_does_not_run_concurrently_with_other_commands() {
        let asked = ["SET a 1", "SET b 1", "DBSIZE", "SET c 1", "SET d 1"];
        check(1, &asked, 99, &[0, 1], &[(0, &[]), (1, &[2]), (2, &[3, 4]), (3, &[]), (4, &[])]);
    }

    /// A finished command counts towards the limit until all earlier commands have finished too.
    #[test]
    fn commands_in_flight_do_not_exceed_the_limit() {
        let asked = ["SET a 1", "SET b 1", "SET c 1", "SET d 1"];
        check(1, &asked, 2, &[0, 1], &[(1, &[]), (0, &[2, 3]), (2, &[]), (3, &[])]);
    }

    #[test]
    fn each_key_of_a_command_counts_towards_the_in_flight_limit() {
        let asked = ["MGET a b c", "DEL d e", "GET f"];
        check(1, &asked, 4, &[0, 1], &[(0, &[2]), (1, &[]), (2, &[])]);
    }

    /// The first reply is short, but the value of `a` may still be large.
    #[test]
    fn in_flight_reads_of_the_same_key_are_limited() {
        let asked = [&["GET short"][..], &["GET a"; 1 + REREADS_MAX], &["GET b"]].concat();
        let (last, next): (usize, Vec<_>) =
            (asked.len() - 1, (0..asked.len()).map(|it| [it + 1]).collect());
        let after_second = [3, last];
        let mut steps: Vec<(usize, &[usize])> = vec![(0, &[]), (1, &[2]), (2, &after_second)];
        steps.extend((3..last - 1).map(|ended| (ended, &next[ended][..])));
        steps.extend([(last - 1, &[][..]), (last, &[])]);
        check(1, &asked, 99, &[0, 1], &steps);
    }

    /// Each reply of this size uses the room that its read had reserved, so no further read starts.
    #[test]
    fn buffered_replies_count_against_the_reads_in_flight() {
        let asked: Vec<_> = (0..12).map(|key| format!("GET {key}")).collect();
        let asked: Vec<_> = asked.iter().map(|line| &**line).collect();
        let steps: Vec<(usize, &[usize])> = (0..8).map(|end| (end, &[][..])).collect();
        check(VALUE, &asked, 99, &Vec::from_iter(0..8), &steps);
    }

    #[test]
    fn writes_that_return_values_are_limited_like_reads() {
        let asked: Vec<_> = (0..12).map(|key| format!("SET {key} 1 NX GET")).collect();
        let asked: Vec<_> = asked.iter().map(|line| &**line).collect();
        let steps: Vec<(usize, &[usize])> = (0..8).map(|end| (end, &[][..])).collect();
        check(VALUE, &asked, 99, &Vec::from_iter(0..8), &steps);
    }

    /// Value sizes are unknown at first, and the replies of one turn must fit into memory.
    #[test]
    fn concurrent_reads_are_limited_by_value_size() {
        let asked: Vec<_> = (0..12).map(|key| format!("GET {key}")).collect();
        let asked: Vec<_> = asked.iter().map(|line| &**line).collect();
        let ends = |count: usize, begun: &'static [usize]| {
            (0..count).map(move |end| (end, if end == 0 { begun } else { &[][..] }))
        };
        let first: Vec<_> = (0..8).collect();
        check(1, &asked, 99, &first, &ends(12, &[8, 9, 10, 11]).collect::<Vec<_>>());
        // Four such values fill the reply buffer, so the turn ends after the eight reads that are in flight.
        check(REPLY_MAX / 4, &asked, 99, &first, &ends(8, &[]).collect::<Vec<_>>());
    }
}
