//! `raft`, with a state machine of registers.

pub(crate) mod durable;
pub(crate) mod registers;

use std::sync::Arc;
use std::time::Duration;

use ::raft::invariants::{self, Monitor, StepMonitor};
use ::raft::{
    Change, Config, Entry, Error, LogIndex, Raft, ReadLevel, Reply, Request, Sequence, Service,
    SessionId, StateMachine, Submission,
};
use cluster::{Node, NodeId};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, NODE_WORLDS, Workload, majority, start_with};
use crate::native::{NativeClient, raft::LogClient, watch::WatchClient};
use crate::operations::{Answer, Membership, Op, Outcome, ReadPath, Refusal, Ticket};
use crate::settings::{self, Draws};
use crate::sometimes::{CoverageMonitor, Marks, raft as sometimes};
use crate::system::{Kept, Pattern, Seen};
use crate::view::NodeView;
use registers::RegisterMachine;

pub use durable::durable;
pub use registers::{Command, Query, Registers, Told};

/// Returns `raft` with frequent snapshots and read leases.
pub fn raft() -> Implementation {
    let config = config().with_lease(DRIFT_PPM);
    with(config.clone()).among_processes::<Registry>(config)
}

/// Returns the default configuration, tuned to exercise snapshots. A run of a few seconds takes many snapshots, a
/// transfer has several chunks, and so few entries are retained that a lagging node needs a snapshot.
pub fn config() -> Config<Registers> {
    with_frequent_snapshots(Config::new(Registers::default()))
}

fn with_frequent_snapshots<S: StateMachine>(config: Config<S>) -> Config<S> {
    config.with_snapshot_every(40).with_keep_behind(8).with_lag_max(120).with_chunk_bytes(256)
}

/// The maximum difference between two clock rates, in parts per million. No scenario skews a clock by more than 4 %.
pub const DRIFT_PPM: u32 = 84_000;

/// Returns `raft` with the given configuration.
pub fn with(config: Config<Registers>) -> Implementation {
    Implementation {
        name: "raft",
        summary: "a replicated log; reads by a round of heartbeats, by lease, and at followers",
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::LeaderAgreement,
            Guarantee::LogMatching,
            Guarantee::LeaderCompleteness,
            Guarantee::StateMachineSafety,
            Guarantee::Linearizability,
            Guarantee::LeaseExclusion,
            Guarantee::ExactlyOnce,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        // A deposed leader keeps acting as leader until it learns of its successor.
        disclaims: &[Guarantee::NoSplitBrain],
        workload: Workload::Registers,
        reads: &[ReadPath::Usual, ReadPath::Lease, ReadPath::Follower],
        reconfigures: true,
        witness: |_| false,
        worlds: NODE_WORLDS,
        nodes: 5,
        service_needs: majority,
        grace: Duration::from_millis(1_200),
        start: start_with::<Registry>(config),
        serve: None,
    }
}

/// Returns `raft` with every second node as a witness.
pub fn witnessed() -> Implementation {
    let leasing = || config().with_lease(DRIFT_PPM);
    witnessed_with(leasing())
        .among_processes_each::<Registry>(move |nodes| add_witnesses(leasing(), nodes))
}

/// Like `witnessed`, with the given configuration.
pub(crate) fn witnessed_with(config: Config<Registers>) -> Implementation {
    let plain = with(config.clone());
    Implementation {
        name: "raft-witness",
        summary: "two of five voters hold no commands; service may wait for a disk that is down",
        witness: is_witness,
        // An entry may exist on only one full replica if the others were down when it was written. The cluster is then
        // unavailable until that replica returns.
        service_needs: |nodes| nodes,
        start: Arc::new(move |setting| {
            start_with::<Registry>(add_witnesses(config.clone(), setting.nodes))(setting)
        }),
        ..plain
    }
}

fn add_witnesses(config: Config<Registers>, nodes: usize) -> Config<Registers> {
    config.with_witnesses((1..).take(nodes).map(NodeId::new).filter(|&node| is_witness(node)))
}

fn is_witness(node: NodeId) -> bool {
    node.get().is_multiple_of(2)
}

/// The number of log entries displayed for a node.
const ENTRIES_SHOWN: usize = 6;

/// Returns the display form of a log entry: its term, and whether it is committed.
fn shown(node: &Raft<Registers>, entry: &Entry<Command>) -> Kept {
    let what = match entry.payload.command() {
        Some(Command { key, value }) => format!("k{key} ← {value}"),
        None => "no write".to_owned(),
    };
    let firm = entry.index <= node.commit_index();
    let state = if firm { "committed" } else { "not committed" };
    let (index, term) = (entry.index.get(), entry.term.get());
    let note = format!("entry {index} of term {term}: {what}, {state}");
    Kept { firm, ..Kept::new(term.to_string(), note) }
}

fn request<S: RegisterMachine>(op: Op) -> Request<S> {
    match op {
        Op::Read { key, path } => {
            let level = match path {
                ReadPath::Usual => ReadLevel::Index,
                ReadPath::Lease => ReadLevel::Lease,
                ReadPath::Follower => ReadLevel::Follower,
            };
            Request::ReadAt(level, Query::Value(key))
        }
        Op::Write { key, value, ticket: None } => Request::Write(Command { key, value }),
        Op::Write { key, value, ticket: Some(Ticket { session, sequence }) } => {
            let sequence = Sequence::new(sequence);
            Request::Submit(Submission {
                session: SessionId::new(session),
                sequence,
                unanswered: sequence,
                command: Command { key, value },
            })
        }
        Op::Open => Request::Open,
        Op::Change(Membership::Voters(voters)) => {
            Request::Change(Change::Voters(voters.into_iter().collect()))
        }
        Op::Change(Membership::Renewed(node)) => Request::Change(Change::Renew(node)),
        // Query the applied commands, because the log itself may have been compacted into a snapshot.
        Op::Committed => Request::ReadLocal(Query::Log),
        _ => unreachable!("a register workload asks for registers"),
    }
}

fn answer<S: RegisterMachine>(response: <Service<S> as Node>::Response) -> Answer {
    match response.into_released().expect("only native clients send other requests") {
        Ok(Reply::Written { .. }) => Ok(Outcome::Written),
        Ok(Reply::Answer(Told::Value(value))) => Ok(Outcome::Value(value)),
        Ok(Reply::Answer(Told::Log(log))) => Ok(Outcome::Log(log)),
        Ok(Reply::Changed { .. }) => Ok(Outcome::Changed),
        Ok(Reply::Opened(session)) => Ok(Outcome::Opened { session: session.get() }),
        Ok(_) => unreachable!("the suite never sends such a request"),
        Err(Error::NotLeader { leader }) => Err(Refusal::NotLeader(leader)),
        Err(Error::Transferring { to }) => Err(Refusal::NotLeader(Some(to))),
        Err(Error::Deposed | Error::NotTransferred | Error::SessionExpired) => {
            Err(Refusal::Unknown)
        }
        Err(_) => Err(Refusal::Unavailable),
    }
}

/// Adapts the requests, replies and invariants of [`raft()`] to the suite.
struct Registry;

impl Pattern for Registry {
    type Node = Service<Registers>;
    type Monitor = CoverageMonitor<(Monitor<Registers>, StepMonitor), sometimes::Last>;

    const SOMETIMES: &'static [&'static str] = sometimes::CATALOGUE;

    fn request(op: Op) -> <Self::Node as Node>::Request {
        request(op).into()
    }

    fn farewell() -> Option<<Self::Node as Node>::Request> {
        Some(Request::Transfer { to: None }.into())
    }

    fn answer(response: <Self::Node as Node>::Response) -> Answer {
        answer(response)
    }

    fn kept((_, node, now): Seen<'_, Self::Node>) -> Vec<Kept> {
        let node = node.raft();
        let last = node.last_index().get();
        let entries = (1..=last).rev().map_while(|index| node.entry(LogIndex::new(index)));
        let mut kept: Vec<Kept> =
            entries.take(ENTRIES_SHOWN).map(|entry| shown(node, entry)).collect();
        kept.reverse();
        if node.holds_lease(now) {
            kept.push(Kept::new("lease", "may serve reads locally"));
        }
        kept
    }

    fn view((_, node, now): Seen<'_, Self::Node>) -> NodeView {
        NodeView::of_raft(node.raft(), now)
    }

    fn vary(draws: Draws<Config<Registers>>) -> Draws<Config<Registers>> {
        settings::raft::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(LogClient::default()))
    }

    fn companion() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(WatchClient::default()))
    }

    fn asked(request: &<Self::Node as Node>::Request) -> Option<usize> {
        request.as_released().ok().map(sometimes::asked)
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        invariants::service_recovers(node, recovered, |lives, comes_up| lives == comes_up)
            .map_err(|broken| Violation::new(Guarantee::StateMachineSafety, broken.what))
    }

    fn marks(coverage: &Self::Monitor) -> Marks {
        coverage.marks
    }

    fn notice_gauges(gauges: &[(&'static str, u64)], marks: &mut Marks) {
        sometimes::notice_gauges(gauges, marks);
    }

    fn observe(
        coverage: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        let stepped @ (id, node, _) = core(stepped);
        let (last, marks) = coverage.of(id);
        sometimes::notice(last, stepped, marks);
        let (monitor, steps) = &mut coverage.monitor;
        monitor.observe_node(id, node).map_err(violation)?;
        check_step(steps, stepped, all.map(core))
    }
}

fn core<S: StateMachine>((id, node, now): Seen<'_, Service<S>>) -> Seen<'_, Raft<S>> {
    (id, node.raft(), now)
}

fn violation(broken: invariants::Violation) -> Violation {
    super::violation(broken.guarantee, broken.what, Guarantee::StateMachineSafety)
}

/// Checks the step of a node against the other nodes. None of them may hold a read lease if that node does.
pub(super) fn check_step<'a, S: StateMachine>(
    monitor: &mut StepMonitor,
    (id, node, now): Seen<'_, Raft<S>>,
    all: impl Iterator<Item = Seen<'a, Raft<S>>>,
) -> Result<(), Violation> {
    let running = Vec::from_iter(all.map(|(_, node, now)| (node, now)));
    let is_rival = |&&(other, now): &&(&Raft<S>, _)| other.id() != id && other.holds_lease(now);
    if node.holds_lease(now)
        && let Some((other, _)) = running.iter().find(is_rival)
    {
        let what = format!("{id} and {} both hold a read lease", other.id());
        return Err(Violation::new(Guarantee::LeaseExclusion, what));
    }
    monitor.observe(node, &running).map_err(violation)
}
