//! Tests of the core API, as used by a crate that wraps `Raft` with its own responses and events.

use std::time::Duration;

use cluster::{
    Boot, Effect, Effects, EffectsOf, Input, Members, Node, Now, PersistCount, RequestId, WallTime,
};
use raft::{
    Append, Appended, Completed, Config, Entry, Error, Event, Kind, LogIndex, Message, Payload,
    Position, Raft, ReadLevel, Record, Reply, Request, Round, Term,
};

use crate::counter::{Command, Counter, Query};
use crate::journal::{HEAVY, Journal};
use crate::manual_cluster::n;
use crate::messages::{ack, append, at, vote_denied, vote_granted};
use crate::sim_cluster::{HEARTBEAT, plain};
use crate::snapshots::{captured, led, small};

/// Effects with the wrapper's own response and event types, which the core never produces.
type Out = Effects<Message<u64>, Record<u64>, &'static str, char>;

const START: Now = Now { monotonic: cluster::Timestamp::ZERO, wall: WallTime::from_nanos(0) };

/// Returns the boot parameters of n1 in a cluster of `count` nodes, at time zero.
fn boot<R>(count: usize, records: Vec<R>) -> Boot<R> {
    Boot { id: n(1), members: Members::first(count).unwrap(), now: START, seed: 3, records }
}

struct Wrapper {
    core: Raft<Journal>,
    out: Out,
    now: Now,
}

impl Wrapper {
    fn new(nodes: usize) -> Self {
        Self::with(plain(), nodes)
    }

    fn with(config: Config<Journal>, nodes: usize) -> Self {
        let core = Raft::boot_core(&config.trusting_disks(), boot(nodes, Vec::new())).unwrap();
        Self { core, out: Out::new(), now: START }
    }

    /// Flushes and syncs until all records are durable. Returns the messages sent.
    fn flush(&mut self) -> Vec<Message<u64>> {
        let mut sent = Vec::new();
        let mut synced = PersistCount(0);
        loop {
            self.core.flush_core(self.now, &mut self.out);
            for effect in self.out.drain() {
                match effect {
                    Effect::Send { message, .. } => sent.push(message),
                    Effect::Persist(_) | Effect::Forget { .. } => {}
                    Effect::Respond { .. } | Effect::Emit(_) => panic!("unexpected effect"),
                }
            }
            if synced == self.out.persisted() {
                return sent;
            }
            synced = self.out.persisted();
            self.core.durable(self.now, synced, &mut self.out);
        }
    }

    fn tick(&mut self) -> Vec<Message<u64>> {
        self.now.monotonic = self.core.deadline().unwrap();
        self.core.tick(self.now, &mut self.out);
        self.flush()
    }
}

#[test]
fn commands_complete_in_order_with_their_request_ids() {
    let mut node = Wrapper::new(1);
    node.tick();
    assert_eq!(node.core.take_events(), [Event::ElectedLeader { term: Term::new(1) }]);
    let request = RequestId::new(4, 2);
    assert_eq!(node.core.propose(node.now, None, 10), Ok(LogIndex::new(2)));
    assert_eq!(node.core.propose(node.now, Some(request), 11), Ok(LogIndex::new(3)));
    assert_eq!(node.core.commit_index(), LogIndex::new(1), "nothing before the flush");
    node.core.read_index(node.now, RequestId::new(4, 3)).unwrap();
    node.flush();
    let completed = format!("{:?}", node.core.take_completed());
    let expected = "[Readable { request: r4.3 }, \
                    Applied { index: i2, request: None, output: 0 }, \
                    Applied { index: i3, request: Some(r4.2), output: 1 }]";
    assert_eq!(completed, expected);
    assert_eq!(node.core.machine().values, [10, 11]);
}

#[test]
fn long_message_from_the_leader_keeps_both_sides_in_contact() {
    let [mut leader, mut follower] =
        [(); 2].map(|()| Wrapper::with(plain().with_check_quorum(true), 3));
    leader.tick();
    leader.core.receive(leader.now, n(2), vote_granted(1), &mut leader.out);
    leader.flush();
    leader.core.receive(leader.now, n(2), ack(1, 1), &mut leader.out);
    leader.core.propose(leader.now, None, 7).unwrap();
    leader.flush();
    follower.core.receive(START, n(2), append(1, at(0, 0), &[(1, 0)], 0), &mut follower.out);
    follower.flush();

    let deadline = follower.core.deadline();
    follower.core.receiving(leader.now, n(3));
    assert_eq!((follower.flush(), follower.core.deadline()), (vec![], deadline));
    for _ in 0..40 {
        assert!(leader.tick().iter().all(|it| matches!(it, Message::Append(_))));
        follower.now = leader.now;
        (0..3).for_each(|_| follower.core.receiving(follower.now, n(2)));
        assert!(follower.core.deadline() > Some(follower.now.monotonic + HEARTBEAT));
        let [reply] = <[_; 1]>::try_from(follower.flush()).expect("one reply per heartbeat");
        leader.core.receive(leader.now, n(2), reply, &mut leader.out);
        assert_eq!(leader.flush(), [], "nothing is sent again");
    }
    assert!(leader.core.is_leader());
    assert_eq!(leader.core.commit_index(), LogIndex::new(1));
}

#[test]
fn flush_writes_one_record_and_sends_one_append_per_follower() {
    let mut node = Wrapper::new(3);
    node.tick();
    node.core.receive(node.now, n(2), vote_granted(1), &mut node.out);
    node.flush();
    for follower in [n(2), n(3)] {
        node.core.receive(node.now, follower, ack(1, 1), &mut node.out);
    }
    node.flush();
    let before = node.out.persisted();
    for value in 0..100 {
        node.core.propose(node.now, None, value).unwrap();
    }
    let sent = node.flush();
    assert_eq!(node.out.persisted().0 - before.0, 1);
    assert_eq!(sent.len(), 2);
    for message in sent {
        let Message::Append(append) = message else { panic!("{message:?}") };
        assert_eq!(append.entries.len(), 100);
    }
}

/// Storage limits the size of a record, and a larger record makes the disk fail.
#[test]
fn large_batch_is_split_into_several_records() {
    let mut node = Wrapper::new(1);
    node.tick();
    let before = node.out.persisted();
    for value in 0..200 {
        node.core.propose(node.now, None, HEAVY + value).unwrap();
    }
    node.flush();
    // Four records of at most 64 MiB, plus two records for a snapshot.
    assert_eq!(node.out.persisted().0 - before.0, 4 + 2);
    assert_eq!(node.core.machine().values, (HEAVY..HEAVY + 200).collect::<Vec<_>>());
}

#[test]
fn deposed_leader_fails_each_pending_request() {
    let mut node = Wrapper::new(3);
    let refused = Err(Error::NotLeader { leader: None });
    assert_eq!(node.core.propose(node.now, None, 1), refused);
    node.tick();
    node.core.receive(node.now, n(2), vote_granted(1), &mut node.out);
    let (write, read) = (RequestId::new(0, 1), RequestId::new(0, 2));
    node.core.propose(node.now, Some(write), 1).unwrap();
    node.core.read_index(node.now, read).unwrap();
    node.core.receive(node.now, n(3), vote_denied(2), &mut node.out);
    node.flush();
    let failure = |completed| match completed {
        Completed::Failed { request, error } => (request, error),
        completed => panic!("{completed:?}"),
    };
    let completed: Vec<_> = node.core.take_completed().into_iter().map(failure).collect();
    assert_eq!(completed, [(write, Error::Deposed), (read, Error::NotLeader { leader: None })]);
    let term = Term::new(1);
    assert_eq!(
        node.core.take_events(),
        [Event::ElectedLeader { term }, Event::SteppedDown { term }]
    );
    // The entry that was unflushed at step-down is still persisted, so the log has no gap.
    assert_eq!(node.core.last_index(), LogIndex::new(2));
}

/// The node's member list lacks a member of the snapshot. The operator needs the reason to fix this.
#[test]
fn snapshot_refused_event_includes_the_reason() {
    let parts = captured(&mut led(small(plain()), &[1, 2], 13));
    let mut node = Wrapper::new(2);
    for mut part in parts {
        part.id.digest ^= 1;
        node.core.receive(node.now, n(2), Message::Install(part), &mut node.out);
    }
    let events = format!("{:?}", node.core.take_events());
    for expected in ["SnapshotRefused { upto: i10", "do not match the announced snapshot id"] {
        assert!(events.contains(expected), "{events}");
    }
}

#[test]
fn status_reflects_the_state_of_the_node() {
    let mut node = Wrapper::new(1);
    node.tick();
    node.core.propose(node.now, None, 5).unwrap();
    node.flush();
    let status = node.core.status();
    assert_eq!(
        (status.node, status.role, status.leader),
        (n(1), cluster::Role::Leader, Some(n(1)))
    );
    let (commit, applied, last) = (status.commit, status.applied, status.last);
    assert_eq!((status.term, status.snapshot), (Term::new(1), LogIndex::ZERO));
    assert_eq!([commit, applied, last], [LogIndex::new(2); 3]);
    assert_eq!((status.gauge("leaderships"), status.gauge("no such thing")), (1, 0));
    assert_eq!(status.configuration.to_string(), "voters=(1)");
    assert_eq!(status.followers, []);
}

/// The runtime keeps syncing and flushing while there is data to sync, so the node must pause the snapshot to receive
/// other inputs.
#[test]
fn node_handles_inputs_between_snapshot_chunks() {
    const STATE: usize = 5 << 20;
    let now = START;
    let config = Config::new(Counter { count: 0, bytes: vec![7; STATE] })
        .trusting_disks()
        .with_snapshot_every(1);
    let mut out = EffectsOf::<Raft<Counter>>::new();
    let mut node = Raft::boot(&config, boot(1, Vec::new()), &mut out).unwrap();
    let (mut turns, mut taken, mut synced) = (0, false, PersistCount(0));
    while !taken {
        turns += 1;
        assert!(turns < 100, "no snapshot");
        let now = Now { monotonic: node.deadline().unwrap(), ..now };
        node.handle(now, Input::Timer, &mut out);
        let mut written = 0;
        loop {
            node.flush(now, &mut out);
            for effect in out.drain() {
                match effect {
                    Effect::Persist(Record::Piece { chunk, .. }) => written += chunk.len(),
                    Effect::Emit(Event::SnapshotTaken { .. }) => taken = true,
                    _ => {}
                }
            }
            if synced == out.persisted() {
                break;
            }
            synced = out.persisted();
            node.handle(now, Input::Durable(synced), &mut out);
        }
        assert!(written < STATE / 2, "{written} bytes written without yielding");
    }
}

/// Otherwise heartbeats would be late, and every leader would be deposed under load.
#[test]
fn slow_state_machine_is_applied_over_several_flushes() {
    const COMMANDS: u64 = 200;
    let mut now = START;
    let mut out = EffectsOf::<Raft<Counter>>::new();
    out.set_patience(Duration::from_millis(10));
    let config = Config::new(Counter::default()).trusting_disks();
    let mut node = Raft::boot(&config, boot(1, Vec::new()), &mut out).unwrap();
    now.monotonic = node.deadline().unwrap();
    node.handle(now, Input::Timer, &mut out);
    node.flush(now, &mut out);
    node.handle(now, Input::Durable(out.persisted()), &mut out);
    for number in 0..COMMANDS {
        let id = RequestId::new(1, number);
        node.handle(now, Input::Request { id, body: Request::Write(Command::Slow) }, &mut out);
    }
    node.flush(now, &mut out);
    node.handle(now, Input::Durable(out.persisted()), &mut out);
    out.drain();
    let (mut flushes, mut answers) = (0, Vec::new());
    while node.applied_index() < node.last_index() {
        node.flush(now, &mut out);
        flushes += 1;
        if flushes == 1 {
            assert!(node.deadline() <= Some(now.monotonic), "the rest would wait for a heartbeat");
            for (number, level) in (0..).zip([ReadLevel::Index, ReadLevel::Follower]) {
                let (id, body) = (RequestId::new(2, number), Request::ReadAt(level, Query::Count));
                node.handle(now, Input::Request { id, body }, &mut out);
            }
        }
        answers.extend(out.drain().filter_map(|effect| match effect {
            Effect::Respond { response: Ok(Reply::Answer(count)), .. } => Some(count),
            _ => None,
        }));
    }
    assert!(flushes > 2, "only {flushes} flushes");
    assert_eq!(answers, [COMMANDS; 2], "a read must see all earlier commits");
}

/// If the follower acknowledged every append, unapplied entries would accumulate until it ran out of memory.
#[test]
fn follower_with_an_apply_backlog_withholds_acknowledgements() {
    let now = START;
    let config = Config::new(Counter::default()).trusting_disks().with_pending_bytes_max(1_000);
    let mut out = EffectsOf::<Raft<Counter>>::new();
    out.set_patience(Duration::from_millis(10));
    let mut node = Raft::boot(&config, boot(3, Vec::new()), &mut out).unwrap();
    let term = Term::new(1);
    // Sends `count` entries after index `sent`, and returns the highest acknowledged index.
    let mut append = |node: &mut Raft<Counter>, sent: u64, count: u64| {
        let entry = |index| Entry {
            term,
            index: LogIndex::new(index),
            payload: Payload::Command(Command::Slow),
        };
        let body = Message::Append(Append {
            term,
            prev: if sent == 0 { Position::ZERO } else { at(1, sent) },
            entries: (sent + 1..=sent + count).map(entry).collect(),
            commit: LogIndex::new(sent + count),
            round: Round::ZERO,
            kind: Kind::Full,
        });
        node.handle(now, Input::Message { from: n(2), body }, &mut out);
        node.flush(now, &mut out);
        let acknowledged = out.drain().filter_map(|effect| match effect {
            Effect::Send {
                message: Message::Appended { outcome: Appended::Matched(index), .. },
                ..
            } => Some(index.get()),
            _ => None,
        });
        acknowledged.max()
    };
    assert_eq!(append(&mut node, 0, 200), Some(200));
    assert_eq!(append(&mut node, 200, 3), Some(203), "it may catch up");
    let applied = node.applied_index().get();
    assert!(applied < 200);
    assert_eq!(append(&mut node, 203, 100), Some(applied), "the backlog is full");
    while node.applied_index() < node.commit_index() {
        assert!(append(&mut node, 303, 0).is_some_and(|index| index < 303), "bad heartbeat reply");
    }
    assert_eq!(append(&mut node, 303, 3), Some(306), "it has caught up");
}

/// The log already has `pending_max` uncommitted entries from before the restart. They do not count against the limit
/// for new writes.
#[test]
fn new_leader_accepts_writes_despite_inherited_pending_entries() {
    let now = START;
    let config = plain().trusting_disks().with_pending_max(3);
    let mut records = Vec::new();
    for life in 1..=3 {
        let mut out = Out::new();
        let mut core = Raft::boot_core(&config, boot(1, records.clone())).unwrap();
        let now = Now { monotonic: core.deadline().unwrap(), ..now };
        core.tick(now, &mut out);
        core.flush_core(now, &mut out);
        // The node's own vote becomes durable.
        core.durable(now, out.persisted(), &mut out);
        assert!(core.is_leader() && core.commit_index() == LogIndex::ZERO);
        let taken = (0..9).map(|value| core.propose(now, None, value)).take_while(Result::is_ok);
        assert_eq!(taken.count(), 3, "on boot {life}");
        core.flush_core(now, &mut out);
        records.extend(out.drain().filter_map(|effect| match effect {
            Effect::Persist(record) => Some(record),
            _ => None,
        }));
    }
}
