//! Model checking of `raft`: elections, replication with a crash, reads during a leader change, and the scenario of
//! figure 8 in the paper.

pub(super) mod membership;
mod properties;

use ::raft::{
    Config, Error, Image, LogIndex, Raft, ReadLevel, Reply, Request, Response, StateMachine,
};
use cluster::explore::{Always, Ask, AtEnd, Bounds, Disk, Limits, Model, OpeningStep, Report};
use serde::{Deserialize, Serialize};

use self::properties::{Figure3, has_leader, leader_is_followed, n2_leads};
use super::Run;
use super::atomic::{Atomic, Does, Says};
use super::model::{N1, N2, N3, deliver, explore, free, lose, model, synchronous};

/// A state machine that consists of one register.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cell(Option<u64>);

impl StateMachine for Cell {
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = Option<u64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _index: LogIndex, command: &u64) {
        self.0 = Some(*command);
    }

    fn query(&self, (): &()) -> Option<u64> {
        self.0
    }
}

fn says(response: &Response<Cell>) -> Says {
    match response {
        Ok(Reply::Written { .. }) => Says::Written,
        Ok(Reply::Answer(value)) => Says::Saw(*value),
        Ok(_) | Err(Error::Deposed | Error::NotTransferred | Error::SessionExpired) => {
            Says::Unknown
        }
        Err(_) => Says::Refused,
    }
}

fn does(request: &Request<Cell>) -> Does {
    match request {
        Request::Write(value) => Does::Write(*value),
        Request::Submit(submission) => Does::Write(submission.command),
        Request::Read(())
        | Request::ReadAt(ReadLevel::Index | ReadLevel::Lease | ReadLevel::Follower, ()) => {
            Does::Read
        }
        _ => Does::Nothing,
    }
}

/// Returns the configuration for most runs. Textbook elections reduce the number of schedules. Disk checks are
/// disabled, because no disk is lost.
pub(super) fn config() -> Config<Cell> {
    Config::new(Cell::default()).with_textbook_elections().trusting_disks()
}

/// An opening after which all nodes follow `n1`.
const LED: [OpeningStep; 2] = [OpeningStep::Fire(N1), OpeningStep::Settle];

fn check_safety(model: &Model<Raft<Cell>>, limits: &Limits) -> Report {
    explore(model, Figure3::default(), limits)
}

fn check_linearizability(model: &Model<Raft<Cell>>, limits: &Limits) -> Report {
    let register = Atomic::new(model.script.iter().map(|ask| does(&ask.request)), says);
    explore(model, (register, Figure3::default()), limits)
}

fn writes(count: u64) -> Vec<Ask<Request<Cell>>> {
    (1..=count).map(|value| Ask::anyone(Request::Write(value))).collect()
}

/// Explores two concurrent or successive candidates, with one crash.
pub(super) fn election(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..free(2, 1) };
    check_safety(&model(config, Vec::new(), &[], bounds), limits)
}

/// Explores two candidates without a crash, and also checks that no node ignores the leader of its term.
pub(super) fn rivals(config: Config<Cell>, limits: &Limits) -> Report {
    let model = model(config, Vec::new(), &[], free(2, 1));
    explore(&model, (Figure3::default(), Always(leader_is_followed)), limits)
}

/// Explores one election and two writes in a new cluster, with one crash.
pub(super) fn replication(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..free(1, 1) };
    check_safety(&model(config, writes(2), &[], bounds), limits)
}

/// Explores a write, a crash and an election, starting from an established leader.
pub(super) fn failover(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..free(1, 1) };
    check_safety(&model(config, writes(1), &LED, bounds), limits)
}

/// Configures a snapshot after every two entries, and retains no earlier entries for lagging followers.
fn compacting(config: Config<Cell>) -> Config<Cell> {
    config.with_snapshot_every(2).with_keep_behind(0).with_lag_max(0)
}

/// Explores a write that triggers a snapshot on every node, with a crash at any point and another election.
pub(super) fn compaction(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..free(1, 1) };
    check_safety(&model(compacting(config), writes(1), &LED, bounds), limits)
}

/// Explores a snapshot transfer to `n3`, which lacks compacted entries, during another election. Chunks may be delayed,
/// and are lost if they exceed the bound on messages in flight.
pub(super) fn install(config: Config<Cell>, limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    opening.extend([
        OpeningStep::Ask(0, N1),
        lose(N1, N3),
        deliver(N1, N2),
        deliver(N2, N1),
        lose(N1, N3),
        OpeningStep::Fire(N1),
        OpeningStep::Settle,
    ]);
    let bounds = Bounds { disk: Disk::Instant, flight: 3, ..free(2, 1) };
    let config = compacting(config).with_chunk_bytes(12);
    check_safety(&model(config, writes(1), &opening, bounds), limits)
}

/// Explores a write and two further elections, which produce conflicting logs.
pub(super) fn conflict(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { disk: Disk::Instant, ..free(2, 1) };
    check_safety(&model(config, writes(1), &LED, bounds), limits)
}

/// Explores a write followed by a read during a leader change.
pub(super) fn reads(config: Config<Cell>, limits: &Limits) -> Report {
    let script = vec![Ask::anyone(Request::Write(1)), Ask::anyone(Request::Read(())).after(0)];
    let bounds = Bounds { disk: Disk::Instant, ..free(1, 1) };
    check_linearizability(&model(config, script, &LED, bounds), limits)
}

/// Explores figure 8 with three nodes. `n1` led in t1 and `n3` led in t2, and each has an entry that no other node has.
/// `n1` then leads in t3 and sends one entry per append.
pub(super) fn figure8(config: Config<Cell>, limits: &Limits) -> Report {
    let opening = [
        // n2 elects n1 in t1. The first entry of n1 reaches no other node.
        OpeningStep::Fire(N1),
        OpeningStep::Sync(N1),
        deliver(N1, N2),
        OpeningStep::Sync(N2),
        deliver(N2, N1),
        OpeningStep::Sync(N1),
        lose(N1, N2),
        lose(N1, N3),
        // n3 fails to win t1, then n2 elects it in t2. The first entry of n3 reaches no other node.
        OpeningStep::Fire(N3),
        OpeningStep::Sync(N3),
        lose(N3, N1),
        lose(N3, N2),
        OpeningStep::Fire(N3),
        OpeningStep::Sync(N3),
        deliver(N3, N2),
        OpeningStep::Sync(N2),
        deliver(N2, N3),
        OpeningStep::Sync(N3),
        lose(N3, N1),
        lose(N3, N2),
        // n1 learns of the higher term from n2.
        OpeningStep::Fire(N1),
        deliver(N1, N2),
        deliver(N2, N1),
        OpeningStep::Sync(N1),
        lose(N1, N3),
        // n2 elects n1 in t3.
        OpeningStep::Fire(N1),
        OpeningStep::Sync(N1),
        deliver(N1, N2),
        OpeningStep::Sync(N2),
        deliver(N2, N1),
        OpeningStep::Sync(N1),
    ];
    check_safety(&model(config.with_entries_max(1), Vec::new(), &opening, free(1, 1)), limits)
}

/// Explores two further elections after the leader `n1` has appended two writes that no other node has.
pub(super) fn behind(config: Config<Cell>, limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    opening.extend([OpeningStep::Ask(0, N1), OpeningStep::Ask(1, N1), OpeningStep::Sync(N1)]);
    opening.extend([N2, N3].map(|to| lose(N1, to)));
    let bounds = Bounds { disk: Disk::Instant, ..free(2, 1) };
    check_safety(&model(config, writes(2), &opening, bounds), limits)
}

/// Explores the state in which the old leader `n3` has an unreplicated write, and `n1` has won an election that no
/// other node knows the result of.
pub(super) fn overtaken(config: Config<Cell>, flight: usize, limits: &Limits) -> Report {
    let opening = [
        OpeningStep::Fire(N3),
        OpeningStep::Settle,
        OpeningStep::Ask(0, N3),
        OpeningStep::Sync(N3),
        lose(N3, N1),
        lose(N3, N2),
        OpeningStep::Fire(N1),
        OpeningStep::Sync(N1),
        deliver(N1, N2),
        OpeningStep::Sync(N2),
        deliver(N2, N1),
        OpeningStep::Sync(N1),
    ];
    let bounds = Bounds { disk: Disk::Instant, flight, ..free(2, 1) };
    check_safety(&model(config, writes(1), &opening, bounds), limits)
}

/// Checks that a new cluster elects a leader, with synchronized clocks and without delays or faults.
pub(super) fn start(config: Config<Cell>, limits: &Limits) -> Report {
    let model = model(config, Vec::new(), &[], synchronous(8, 0));
    explore(&model, (Figure3::default(), AtEnd(has_leader)), limits)
}

/// Explores a follower that times out and campaigns against a live leader, with synchronized clocks and no delays.
pub(super) fn deposed(config: Config<Cell>, limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    opening.push(OpeningStep::Fire(N2));
    let model = model(config, Vec::new(), &opening, synchronous(8, 0));
    explore(&model, (Figure3::default(), AtEnd(has_leader)), limits)
}

/// Checks that a leader is elected despite one early crash and one lost message, with synchronized clocks and no
/// delays.
pub(super) fn calm(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, losses: 1, ..synchronous(16, 4) };
    let model = model(config, Vec::new(), &[], bounds);
    explore(&model, (Figure3::default(), AtEnd(has_leader)), limits)
}

/// Returns a configuration with textbook elections and with detection of wiped disks.
pub(super) fn checked() -> Config<Cell> {
    Config::new(Cell::default()).with_textbook_elections()
}

/// Explores two candidates in a bootstrapped cluster, in which one node is wiped and restarted at any point. Symmetry
/// reduction is off, because each disk has a unique id.
pub(super) fn wiped(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { wipes: 1, disk: Disk::Instant, flight: 3, symmetry: false, ..free(2, 1) };
    check_safety(&model(config, Vec::new(), &[OpeningStep::Settle], bounds), limits)
}

/// Enables all default election features. Intended for models with synchronized clocks.
fn guarded(config: Config<Cell>) -> Config<Cell> {
    config.with_pre_vote(true).with_check_quorum(true).with_stickiness(true)
}

/// Explores two pre-candidates with few messages in flight. Symmetry reduction is off, because the bound drops the last
/// message sent, and the send order depends on node ids.
pub(super) fn pre_vote(config: Config<Cell>, limits: &Limits) -> Report {
    let bounds = Bounds { flight: 3, disk: Disk::Instant, symmetry: false, ..free(2, 1) };
    check_safety(&model(config.with_pre_vote(true), Vec::new(), &[], bounds), limits)
}

/// Explores log catch-up. `n1` and then `n3` have each led and appended an entry that no other node has. A
/// pre-candidate receives one of these entries and discards the other.
pub(super) fn loans(config: Config<Cell>, limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    opening.extend([OpeningStep::Ask(0, N1), OpeningStep::Sync(N1)]);
    opening.extend([N2, N3].map(|to| lose(N1, to)));
    // n3 wins the pre-vote and then the vote of n2.
    opening.push(OpeningStep::Fire(N3));
    for _ in 0..2 {
        opening.push(lose(N3, N1));
        for (from, to) in [(N3, N2), (N2, N3)] {
            opening.extend([deliver(from, to), OpeningStep::Sync(N2), OpeningStep::Sync(N3)]);
        }
    }
    opening.extend([N1, N2].map(|to| lose(N3, to)));
    for node in [N1, N3] {
        opening.extend([OpeningStep::Crash(node), OpeningStep::Restart(node)]);
    }
    let bounds = Bounds { flight: 4, disk: Disk::Instant, symmetry: false, ..free(1, 1) };
    check_safety(&model(config.with_pre_vote(true), writes(1), &opening, bounds), limits)
}

/// Explores a leadership transfer to `n2`, concurrent with a write at each of the two nodes and another election.
pub(super) fn transfer(config: Config<Cell>, limits: &Limits) -> Report {
    let script = vec![
        Ask::of(N1, Request::Transfer { to: Some(N2) }),
        Ask::of(N1, Request::Write(1)),
        Ask::of(N2, Request::Write(2)),
    ];
    let bounds = Bounds { flight: 4, disk: Disk::Instant, symmetry: false, ..free(1, 1) };
    let model = model(config.with_stickiness(true), script, &LED, bounds);
    check_linearizability(&model, limits)
}

/// Checks that a leadership transfer to `n2` succeeds despite leader stickiness, with synchronized clocks and no
/// delays.
pub(super) fn handed_over(config: Config<Cell>, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, Request::Transfer { to: Some(N2) })];
    let bounds = Bounds { symmetry: false, ..synchronous(4, 0) };
    let model = model(guarded(config), script, &LED, bounds);
    explore(&model, (Figure3::default(), (AtEnd(has_leader), AtEnd(n2_leads))), limits)
}

/// Explores a write followed by a read at `level`, with a leader change and delayed messages. Symmetry reduction is
/// off, because each follower tags its read requests with a unique number.
pub(super) fn levels(config: Config<Cell>, level: ReadLevel, limits: &Limits) -> Report {
    let script =
        vec![Ask::anyone(Request::Write(1)), Ask::anyone(Request::ReadAt(level, ())).after(0)];
    let bounds = Bounds { disk: Disk::Instant, symmetry: false, ..free(1, 1) };
    check_linearizability(&model(config, script, &LED, bounds), limits)
}

pub(super) const RUNS: &[Run] = &[
    Run::new("raft", "election", |limits| election(config(), limits))
        .about("3 nodes, each may campaign once, 2 campaigns in total; 1 crash"),
    Run::new("raft", "wiped", |limits| wiped(checked(), limits))
        .about("3 bootstrapped nodes, 2 candidates, 1 wiped disk; 3 messages in flight"),
    Run::new("raft", "rivals", |limits| rivals(config(), limits))
        .about("3 nodes, 2 candidates; once idle, all nodes in a leader's term follow it"),
    Run::new("raft", "replication", |limits| replication(config(), limits))
        .about("3 nodes, an election, 2 writes, 1 crash"),
    Run::new("raft", "failover", |limits| failover(config(), limits))
        .about("3 nodes with a leader, a write, 1 crash, another election"),
    Run::new("raft", "compaction", |limits| compaction(config(), limits))
        .about("3 nodes with a leader, a write, a snapshot on each, 1 crash, another election"),
    Run::new("raft", "install", |limits| install(config(), limits))
        .about("3 nodes, one is sent a snapshot in parts; 2 timers, 3 messages in flight"),
    Run::new("raft", "conflict", |limits| conflict(config(), limits))
        .about("3 nodes with a leader, a write, 2 more elections"),
    Run::new("raft", "figure 8", |limits| figure8(config(), limits))
        .about("3 nodes, from the middle of figure 8 on: an old term's entry is replicated"),
    Run::new("raft", "reads", |limits| reads(config(), limits))
        .about("3 nodes with a leader, a write, then a read, another election"),
    Run::new("raft", "behind", |limits| behind(config(), limits))
        .about("3 nodes, the leader has 2 writes that no other node has; 2 elections"),
    Run::new("raft", "overtaken", |limits| overtaken(config(), 4, limits))
        .about("3 nodes, an old leader has an unreplicated write; a new leader, 2 timers"),
    Run::new("raft", "start", |limits| start(config(), limits))
        .about("3 nodes, clocks in sync, from startup; in the end a node leads"),
    Run::new("raft", "deposed", |limits| deposed(config(), limits)).about(
        "3 nodes, clocks in sync, a follower challenges the leader; in the end a node leads",
    ),
    Run::new("raft", "calm", |limits| calm(config(), limits))
        .about("3 nodes, clocks in sync, 1 crash and 1 loss early on; in the end a node leads"),
    Run::new("raft", "pre-vote", |limits| pre_vote(config(), limits))
        .about("3 nodes, 2 candidates with pre-vote; at most 3 messages in flight"),
    Run::new("raft", "loans", |limits| loans(config(), limits))
        .about("3 nodes, divergent logs; a pre-candidate receives the entries that it lacks"),
    Run::new("raft", "transfer", |limits| transfer(config(), limits))
        .about("3 nodes with a leader that hands over, a write at each end, another election"),
    Run::new("raft", "handed over", |limits| handed_over(config(), limits))
        .about("3 nodes, clocks in sync, the leader hands over to n2; in the end n2 leads"),
    Run::new("raft", "calm, guarded", |limits| calm(guarded(config()), limits))
        .about("as calm, with pre-vote, check-quorum and stickiness"),
    Run::new("raft", "reads, follower", |limits| levels(config(), ReadLevel::Follower, limits))
        .about("3 nodes with a leader, a write, then a read anywhere, another election"),
];
