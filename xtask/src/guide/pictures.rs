//! The guide's diagrams, each with a title and a script that produces its run.

use std::time::Duration;

use anyhow::Context;
use cluster::{Fault, NodeId};
use failures::implementations::{bully, dlock, quorum, raft};
use failures::operations::{Op, Outcome};

use super::diagram::Diagram;
use super::fencing;
use super::run::{MESSAGE, Run};

/// A generated diagram.
pub(crate) struct Picture {
    /// The name used on the command line and for the SVG file.
    pub(crate) name: &'static str,
    /// A one-sentence caption.
    pub(crate) title: &'static str,
    make: Make,
}

/// The source of a diagram.
enum Make {
    /// A dedicated script.
    Script(fn() -> anyhow::Result<Run>),
    /// A run of the conformance suite.
    Suite(fn() -> anyhow::Result<Diagram>),
}

/// All diagrams of the guide.
pub(crate) const ALL: &[Picture] = &[
    Picture {
        name: "bully-textbook-election",
        title: "The leader crashes: the lower node receives an answer and waits, and the higher node becomes leader",
        make: Make::Script(bully_textbook_election),
    },
    Picture {
        name: "bully-textbook-partition",
        title: "Split brain: the textbook algorithm's leader is partitioned, and the other nodes elect a second leader",
        make: Make::Script(bully_textbook_partition),
    },
    Picture {
        name: "bully-leader-crash",
        title: "The leader crashes: the next highest node obtains a majority before it becomes leader",
        make: Make::Script(bully_leader_crash),
    },
    Picture {
        name: "bully-partition",
        title: "The leader is partitioned: its lease expires before the other nodes elect a new leader",
        make: Make::Script(bully_partition),
    },
    Picture {
        name: "raft-write",
        title: "A write takes one round trip from the leader",
        make: Make::Script(raft_write),
    },
    Picture {
        name: "raft-leader-crash",
        title: "The leader crashes: a follower is elected and accepts the next write",
        make: Make::Script(raft_leader_crash),
    },
    Picture {
        name: "raft-partition",
        title: "The leader is partitioned: it cannot commit writes, and the majority continues",
        make: Make::Script(raft_partition),
    },
    Picture {
        name: "raft-catch-up",
        title: "A follower restarts and receives the entries that it missed",
        make: Make::Script(raft_catch_up),
    },
    Picture {
        name: "raft-majority-lost",
        title: "Two of three nodes are down: the remaining node cannot commit a write",
        make: Make::Script(raft_majority_lost),
    },
    Picture {
        name: "dlock-lock",
        title: "Ann holds the lock; Bob waits in the queue and acquires the lock when Ann releases it",
        make: Make::Script(dlock_lock),
    },
    Picture {
        name: "dlock-holder-crash",
        title: "Ann crashes while holding the lock: her lease expires, and Bob acquires the lock",
        make: Make::Script(dlock_holder_crash),
    },
    Picture {
        name: "dlock-fencing",
        title: "Ann is paused beyond her lease: the resource rejects her late write because Bob's token is higher",
        make: Make::Suite(fencing::diagram),
    },
    Picture {
        name: "quorum-write-read",
        title: "A write queries the highest tag and then stores the value; a read takes one round trip",
        make: Make::Script(quorum_write_read),
    },
    Picture {
        name: "quorum-concurrent",
        title: "Two concurrent writes: both are acknowledged, and every read returns the value with the higher tag",
        make: Make::Script(quorum_concurrent),
    },
    Picture {
        name: "quorum-replica-down",
        title: "One replica is down: writes continue, and hinted handoff delivers the missed writes",
        make: Make::Script(quorum_replica_down),
    },
    Picture {
        name: "quorum-unreachable",
        title: "Two of three replicas are down: requests fail immediately until one replica restarts",
        make: Make::Script(quorum_unreachable),
    },
];

impl Picture {
    /// Returns the picture called `name`.
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|picture| picture.name == name)
    }

    /// Runs the script and returns the diagram of the run.
    ///
    /// # Errors
    ///
    /// Fails if the run does not go as the script expects.
    pub(crate) fn diagram(&self) -> anyhow::Result<Diagram> {
        let diagram = match self.make {
            Make::Script(script) => script().map(|run| Diagram::of(&run.finish())),
            Make::Suite(find) => find(),
        };
        diagram.with_context(|| format!("the run `{}`", self.name))
    }
}

const NODES: usize = 3;
const SEED: u64 = 1;
/// A duration longer than any undisturbed election.
const ELECTION: Duration = Duration::from_millis(700);
/// The time to wait after a reply for the request's remaining messages and syncs.
const AFTER: Duration = Duration::from_millis(6);

fn write(value: u64) -> Op {
    Op::Write { key: 1, value, ticket: None }
}

/// Cuts `node` off from all others.
fn cut_off(run: &mut Run, node: NodeId) -> anyhow::Result<()> {
    let groups = vec![vec![node], run.others(node)];
    run.inject(&Fault::Partition { groups })?;
    run.pass(MESSAGE);
    Ok(())
}

fn bully_textbook_election() -> anyhow::Result<Run> {
    let mut run = Run::start(&bully::textbook(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    run.inject(&Fault::Crash { node: leader })?;
    let others = run.others(leader);
    run.leader_among(&others)?;
    run.pass(AFTER);
    Ok(run)
}

fn bully_textbook_partition() -> anyhow::Result<Run> {
    let mut run = Run::start(&bully::textbook(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    cut_off(&mut run, leader)?;
    run.pass(ELECTION);
    let others = run.others(leader);
    let second = run.leader_among(&others)?;
    run.call("client A", leader, Op::Lead)?;
    run.call("client B", second, Op::Lead)?;
    Ok(run)
}

fn bully_leader_crash() -> anyhow::Result<Run> {
    let mut run = Run::start(&bully::guarded(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    run.inject(&Fault::Crash { node: leader })?;
    let others = run.others(leader);
    let second = run.leader_among(&others)?;
    run.pass(AFTER);
    run.call("client", second, Op::Lead)?;
    Ok(run)
}

fn bully_partition() -> anyhow::Result<Run> {
    let mut run = Run::start(&bully::guarded(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    cut_off(&mut run, leader)?;
    let others = run.others(leader);
    let second = run.leader_among(&others)?;
    run.pass(AFTER);
    let refused = run.ask("client A", leader, Op::Lead);
    run.wait_for(refused)?;
    run.call("client B", second, Op::Lead)?;
    Ok(run)
}

fn raft_write() -> anyhow::Result<Run> {
    let mut run = Run::start(&raft::raft(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    run.call("client", leader, write(7))?;
    run.pass(AFTER);
    Ok(run)
}

fn raft_leader_crash() -> anyhow::Result<Run> {
    let mut run = Run::start(&raft::raft(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    run.inject(&Fault::Crash { node: leader })?;
    let others = run.others(leader);
    let second = run.leader_among(&others)?;
    run.pass(AFTER);
    run.call("client", second, write(7))?;
    Ok(run)
}

fn raft_partition() -> anyhow::Result<Run> {
    let mut run = Run::start(&raft::raft(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    cut_off(&mut run, leader)?;
    run.ask("client A", leader, write(1));
    let others = run.others(leader);
    let second = run.leader_among(&others)?;
    run.pass(AFTER);
    run.call("client B", second, write(2))?;
    run.pass(ELECTION);
    run.inject(&Fault::Heal)?;
    run.pass(ELECTION);
    run.call("client B", second, Op::read(1))?;
    Ok(run)
}

fn raft_catch_up() -> anyhow::Result<Run> {
    let mut run = Run::start(&raft::raft(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    let follower = run.others(leader)[0];
    run.inject(&Fault::Crash { node: follower })?;
    run.begin()?;
    run.call("client", leader, write(7))?;
    run.pass(Duration::from_millis(100));
    run.inject(&Fault::Restart { node: follower })?;
    run.pass(Duration::from_millis(200));
    Ok(run)
}

fn raft_majority_lost() -> anyhow::Result<Run> {
    let mut run = Run::start(&raft::raft(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    for node in run.others(leader) {
        run.inject(&Fault::Crash { node })?;
    }
    let call = run.ask("client", leader, write(7));
    run.wait_for(call)?;
    let call = run.ask("client", leader, write(8));
    run.wait_for(call)?;
    Ok(run)
}

fn lock(attempt: u64, owner: u32, wait: Duration) -> Op {
    let ttl = Duration::from_millis(300);
    Op::Acquire { lock: 1, owner, attempt, ttl, wait }
}

const ANN: u32 = 1;
const BOB: u32 = 2;
const PATIENT: Duration = Duration::from_secs(5);

fn token(outcome: &Outcome) -> anyhow::Result<u64> {
    match outcome {
        Outcome::Acquired { token, .. } => Ok(*token),
        other => anyhow::bail!("expected a lock, got {other:?}"),
    }
}

fn dlock_lock() -> anyhow::Result<Run> {
    let mut run = Run::start(&dlock::dlock(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    let held = run.call("Ann", leader, lock(1, ANN, Duration::ZERO))?;
    run.pass(AFTER);
    let waiting = run.ask("Bob", leader, lock(1, BOB, PATIENT));
    run.pass(AFTER);
    run.call("Ann", leader, Op::Release { lock: 1, owner: ANN, token: token(&held)? })?;
    run.wait_for(waiting)?;
    Ok(run)
}

fn dlock_holder_crash() -> anyhow::Result<Run> {
    let mut run = Run::start(&dlock::dlock(), NODES, SEED)?;
    let leader = run.settled_leader()?;
    run.begin()?;
    run.call("Ann", leader, lock(1, ANN, Duration::ZERO))?;
    run.stop("Ann");
    run.pass(AFTER);
    let waiting = run.ask("Bob", leader, lock(1, BOB, PATIENT));
    run.wait_for(waiting)?;
    Ok(run)
}

fn quorum_write_read() -> anyhow::Result<Run> {
    let mut run = Run::start(&quorum::tagged(), NODES, SEED)?;
    run.pass(Duration::from_secs(2));
    run.begin()?;
    let [first, .., last] = run.nodes()[..] else { anyhow::bail!("expected several nodes") };
    run.call("client A", first, write(7))?;
    run.pass(AFTER);
    run.call("client B", last, Op::read(1))?;
    run.pass(AFTER);
    Ok(run)
}

fn quorum_concurrent() -> anyhow::Result<Run> {
    let mut run = Run::start(&quorum::tagged(), NODES, SEED)?;
    run.pass(Duration::from_secs(2));
    run.begin()?;
    let [first, .., last] = run.nodes()[..] else { anyhow::bail!("expected several nodes") };
    let one = run.ask("client A", first, write(1));
    // Start the second write before any message of the first has arrived.
    run.pass(MESSAGE / 2);
    let other = run.ask("client B", last, write(2));
    run.wait_for(one)?;
    run.wait_for(other)?;
    run.pass(AFTER);
    run.call("client A", first, Op::read(1))?;
    Ok(run)
}

fn quorum_replica_down() -> anyhow::Result<Run> {
    let mut run = Run::start(&quorum::tagged(), NODES, SEED)?;
    run.pass(Duration::from_secs(2));
    let [first, .., last] = run.nodes()[..] else { anyhow::bail!("expected several nodes") };
    run.inject(&Fault::Crash { node: last })?;
    run.pass(Duration::from_secs(1));
    run.begin()?;
    run.call("client", first, write(7))?;
    run.pass(Duration::from_secs(1));
    run.inject(&Fault::Restart { node: last })?;
    run.pass(Duration::from_secs(1));
    Ok(run)
}

fn quorum_unreachable() -> anyhow::Result<Run> {
    let mut run = Run::start(&quorum::tagged(), NODES, SEED)?;
    run.pass(Duration::from_secs(2));
    run.begin()?;
    let first = run.nodes()[0];
    let others = run.others(first);
    for &node in &others {
        run.inject(&Fault::Crash { node })?;
    }
    run.pass(Duration::from_secs(1));
    let refused = run.ask("client", first, write(7));
    run.wait_for(refused)?;
    run.inject(&Fault::Restart { node: others[0] })?;
    run.pass(Duration::from_secs(1));
    run.call("client", first, write(8))?;
    Ok(run)
}
