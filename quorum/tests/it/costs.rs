//! The cost of a request does not depend on the amount of stored data or the number of pending requests. These tests
//! count messages and records instead of measuring time.

use std::ops::{AddAssign, Range};

use cluster::testing::Machine;
use cluster::{Effect, Input, Members, NodeId, Now, RequestId, Timestamp, WallTime};
use quorum::{Config, Replica, Request};

use crate::rig::n;

const NOW: Now = Now { monotonic: Timestamp::from_millis(1_000), wall: WallTime::from_nanos(1) };

/// The number of messages sent and records written by the nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
struct Work {
    messages: usize,
    records: usize,
}

impl AddAssign for Work {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.records += other.records;
    }
}

/// Whether requests reach a node separately or in one batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrive {
    Apart,
    Together,
}

/// Three nodes, of which the first receives all requests. Disks and links have no latency.
struct Hosts(Vec<Machine<Replica>>);

impl Hosts {
    fn start(config: &Config) -> Self {
        let members = Members::first(3).expect("a cluster");
        let boot = |id: NodeId| {
            let mut machine = Machine::default();
            let booted = machine.boot(config, (id, &members), NOW, id.get().into());
            booted.expect("a node boots on an empty disk");
            machine
        };
        let mut hosts = Self(members.iter().map(boot).collect());
        hosts.settle();
        hosts
    }

    /// Syncs disks and delivers messages until all nodes are idle. Returns the work done and the number of replies.
    fn settle(&mut self) -> (Work, usize) {
        let (mut work, mut answered) = (Work::default(), 0);
        loop {
            let before = (work, answered);
            for place in 0..self.0.len() {
                let (more, responses) = self.end_batch(place);
                work += more;
                answered += responses;
            }
            if (work, answered) == before {
                return (work, answered);
            }
        }
    }

    /// Ends a batch of inputs on one node: syncs its disk and delivers its messages.
    fn end_batch(&mut self, place: usize) -> (Work, usize) {
        let (mut work, mut answered, mut left) = (Work::default(), 0, Vec::new());
        let machine = &mut self.0[place];
        machine.flush(NOW, &mut left);
        while machine.durable() < machine.written() {
            work.records += machine.written() - machine.durable();
            machine.sync(NOW, machine.written());
            machine.flush(NOW, &mut left);
        }
        let from = n(place as u32 + 1);
        for effect in left {
            match effect {
                Effect::Send { to, message: body, .. } => {
                    work.messages += 1;
                    self.0[to.get() as usize - 1].handle(NOW, Input::Message { from, body });
                }
                Effect::Respond { response, .. } => {
                    response.expect("the request succeeds");
                    answered += 1;
                }
                Effect::Persist(_) | Effect::Emit(_) | Effect::Forget { .. } => {}
            }
        }
        (work, answered)
    }

    /// Returns the cost of `count` writes starting at key number `from`, with `under_way` writes pending at a time.
    fn write(&mut self, from: usize, count: usize, under_way: usize, arrive: Arrive) -> Work {
        let put = |key| Request::put(key, "value");
        self.ask(put, from..from + count, under_way, arrive)
    }

    /// Like `write`, but sends an arbitrary request for each key in `numbers`.
    fn ask(
        &mut self,
        request: fn(String) -> Request,
        numbers: Range<usize>,
        under_way: usize,
        arrive: Arrive,
    ) -> Work {
        let (mut all, mut answered, count) = (Work::default(), 0, numbers.len());
        for number in numbers {
            let (id, key) = (RequestId::new(0, number as u64), format!("key {number}"));
            self.0[0].handle(NOW, Input::Request { id, body: request(key) });
            if arrive == Arrive::Apart {
                all += self.end_batch(0).0;
            }
            if (number + 1) % under_way == 0 {
                let (work, more) = self.settle();
                all += work;
                answered += more;
            }
        }
        assert_eq!(answered, count);
        all
    }

    /// Returns the average cost of `count` writes that arrive separately.
    fn write_apart(&mut self, from: usize, count: usize, under_way: usize) -> Work {
        let all = self.write(from, count, under_way, Arrive::Apart);
        Work { messages: all.messages / count, records: all.records / count }
    }
}

#[test]
fn write_cost_is_independent_of_key_count_and_concurrency() {
    // Compact the log as often as possible.
    let mut hosts = Hosts::start(&Config::default().with_stale_bytes_max(1 << 10));
    let few = hosts.write_apart(0, 1_000, 10);
    // Each of the two other replicas receives a version query and a write, and replies to both.
    assert_eq!(few, Work { messages: 8, records: 3 });
    hosts.write_apart(1_000, 99_000, 1_000);
    assert_eq!(hosts.write_apart(0, 1_000, 10), few, "with 100 times as many keys");
    assert_eq!(hosts.write_apart(0, 10_000, 10_000), few, "with 1000 times as many pending");
}

/// The writes share their messages. Each write still has its own record on every disk, and its own reply.
#[test]
fn writes_that_arrive_together_cost_as_many_messages_as_one() {
    let mut hosts = Hosts::start(&Config::default());
    let all = hosts.write(0, 1_000, 100, Arrive::Together);
    assert_eq!(all, Work { messages: 10 * 8, records: 3 * 1_000 });
}

#[test]
fn reads_that_arrive_together_cost_as_many_messages_as_one() {
    let mut hosts = Hosts::start(&Config::default());
    hosts.write(0, 500, 100, Arrive::Together);
    let all = hosts.ask(Request::get, 0..1_000, 100, Arrive::Together);
    assert_eq!(all, Work { messages: 10 * 4, records: 0 });
}
