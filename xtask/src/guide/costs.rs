//! Measures the cost of each operation, in messages and syncs, on an otherwise idle cluster.

use std::fmt::{self, Write as _};
use std::time::Duration;

use anyhow::{Context, bail};
use cluster::{Fault, NodeId, Timestamp};
use failures::implementation::{Implementation, majority};
use failures::implementations::{bully, dlock::dlock, quorum, raft::raft};
use failures::operations::{Op, ReadPath};

use super::run::{AFTER, MESSAGE, Run, SYNC, token, write};

/// The cluster sizes that are measured.
const SIZES: [usize; 3] = [3, 5, 7];
/// The number of attempts per operation. Most attempts overlap with a heartbeat, so the cheapest is reported.
const TRIES: u64 = 8;
/// A gap between messages that exceeds this duration is counted as a timeout.
const TIMEOUT: Duration = Duration::from_millis(20);

/// The cost of an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Cost {
    /// The number of messages between nodes.
    messages: u64,
    /// The number of disk syncs.
    syncs: u64,
    waits: Waits,
}

/// The sequential delays on the critical path from the request to the reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Waits {
    timeouts: u64,
    messages: u64,
    syncs: u64,
}

#[derive(Clone, Copy)]
enum Operation {
    /// The leader crashes and a new leader is elected.
    Election,
    Lead,
    Write,
    Read,
    LeaseRead,
    FollowerRead,
    Acquire,
    Renew,
    Release,
    QuorumWrite,
    QuorumRead,
}

/// Creates an implementation for the given number of nodes.
type Configure = fn(usize) -> Implementation;

/// The pattern, the description, the implementation and the operation of each row.
const ROWS: &[(&str, &str, Configure, Operation)] = &[
    ("bully", "confirm leadership at the leader", |_| bully::guarded(), Operation::Lead),
    ("bully", "elect a leader after a crash", |_| bully::guarded(), Operation::Election),
    ("raft", "write", |_| raft(), Operation::Write),
    ("raft", "linearizable read at the leader", |_| raft(), Operation::Read),
    ("raft", "linearizable read at the leader, with a lease", |_| raft(), Operation::LeaseRead),
    ("raft", "linearizable read at a follower", |_| raft(), Operation::FollowerRead),
    ("raft", "elect a leader after a crash", |_| raft(), Operation::Election),
    ("dlock", "acquire a free lock", |_| dlock(), Operation::Acquire),
    ("dlock", "renew", |_| dlock(), Operation::Renew),
    ("dlock", "release", |_| dlock(), Operation::Release),
    ("quorum", "write, with majority quorums of N replicas", majorities, Operation::QuorumWrite),
    ("quorum", "read, with all replicas in sync", majorities, Operation::QuorumRead),
    ("quorum", "write, R = W = 1", ones, Operation::QuorumWrite),
    ("quorum", "read, R = W = 1", ones, Operation::QuorumRead),
];

const TTL: Duration = Duration::from_secs(30);

fn majorities(nodes: usize) -> Implementation {
    let enough = majority(nodes);
    quorum::with(quorum::config().with_quorums(nodes, enough, enough))
}

/// Returns `true` if the table has rows for `pattern`.
pub(crate) fn knows(pattern: &str) -> bool {
    ROWS.iter().any(|&(name, ..)| name == pattern)
}

fn ones(nodes: usize) -> Implementation {
    quorum::with(quorum::config().with_quorums(nodes, 1, 1))
}

/// Returns a Markdown table with the rows for `pattern`, or with all rows.
pub(crate) fn table(pattern: Option<&str>) -> anyhow::Result<String> {
    let mut text = String::new();
    let first = if pattern.is_none() { "| pattern " } else { "" };
    let dashes = if pattern.is_none() { "|---" } else { "" };
    let sizes = SIZES.map(|size| size.to_string()).join(", ");
    writeln!(text, "{first}| operation | messages, N = {sizes} | formula | syncs | waits for |")?;
    writeln!(text, "{dashes}|---|---|---|---|---|")?;
    let rows = ROWS.iter().filter(|(name, ..)| pattern.is_none_or(|pattern| *name == pattern));
    for (name, description, configure, operation) in rows {
        let mut costs = Vec::new();
        for nodes in SIZES {
            costs.push(operation.measure(&configure(nodes), nodes)?);
        }
        if pattern.is_none() {
            write!(text, "| `{name}` ")?;
        }
        let messages: Vec<u64> = costs.iter().map(|cost| cost.messages).collect();
        let syncs: Vec<u64> = costs.iter().map(|cost| cost.syncs).collect();
        let waits: Vec<String> = costs.iter().map(|cost| cost.waits.to_string()).collect();
        let waits = if waits.array_windows().all(|[first, next]| first == next) {
            &waits[..1]
        } else {
            &waits
        };
        let cells = [listed(&messages), formula(&messages), formula(&syncs), waits.join("; ")];
        writeln!(text, "| {description} | {} |", cells.join(" | "))?;
    }
    Ok(text)
}

fn listed(numbers: &[u64]) -> String {
    numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Fits a formula to `numbers`, which were measured at [`SIZES`]. The formula is linear in N − 1 if that fits exactly,
/// and an approximate quadratic otherwise.
fn formula(numbers: &[u64]) -> String {
    let others = SIZES.map(|size| size as i64 - 1);
    let numbers: Vec<i64> = numbers.iter().map(|&number| number as i64).collect();
    let (run, rise) = (others[1] - others[0], numbers[1] - numbers[0]);
    let slope = rise / run;
    let constant = numbers[0] - slope * others[0];
    let fits =
        others.iter().zip(&numbers).all(|(other, number)| slope * other + constant == *number);
    // The second difference of aN² is 2a times the square of the step size.
    let square = (numbers[2] - 2 * numbers[1] + numbers[0]) / (2 * run * run);
    match (fits, slope, constant) {
        (false, ..) if square == 1 => "about N²".to_owned(),
        (false, ..) => format!("about {square}N²"),
        (_, 0, _) => constant.to_string(),
        (_, 1, 1) => "N".to_owned(),
        (_, 1, 0) => "N − 1".to_owned(),
        (_, _, 0) => format!("{slope}(N − 1)"),
        (_, _, 1..) => format!("{slope}(N − 1) + {constant}"),
        (..) => format!("{slope}(N − 1) − {}", -constant),
    }
}

impl Operation {
    /// Returns the lowest cost of several attempts.
    fn measure(self, implementation: &Implementation, nodes: usize) -> anyhow::Result<Cost> {
        let mut run = Run::start(implementation, nodes, 1)?;
        run.pass(Duration::from_secs(2));
        let attempt = |turn| {
            let node = match self {
                Self::Election => return election(Run::start(implementation, nodes, turn)?),
                Self::QuorumWrite | Self::QuorumRead => run.nodes()[0],
                Self::FollowerRead => run.settled_leader().map(|leader| run.others(leader)[0])?,
                _ => run.settled_leader()?,
            };
            let op = self.prepare(&mut run, node, turn)?;
            call(&mut run, node, op)
        };
        let costs = (1..=TRIES).map(attempt).collect::<anyhow::Result<Vec<_>>>()?;
        costs.into_iter().min().context("no operation was run")
    }

    /// Returns the request for attempt number `turn`. Acquires a new lock first if the request needs one.
    fn prepare(self, run: &mut Run, node: NodeId, turn: u64) -> anyhow::Result<Op> {
        let (lock, owner) = (turn as u32, 1);
        let acquire = Op::Acquire { lock, owner, attempt: turn, ttl: TTL, wait: Duration::ZERO };
        let mut acquired = || token(&run.call("client", node, acquire.clone())?);
        Ok(match self {
            Self::Election => bail!("an election has no request"),
            Self::Lead => Op::Lead,
            Self::Write | Self::QuorumWrite => write(turn),
            Self::Read | Self::QuorumRead => Op::read(1),
            Self::LeaseRead => Op::Read { key: 1, path: ReadPath::Lease },
            Self::FollowerRead => Op::Read { key: 1, path: ReadPath::Follower },
            Self::Acquire => acquire,
            Self::Renew => Op::Renew { lock, owner, token: acquired()?, ttl: TTL },
            Self::Release => Op::Release { lock, owner, token: acquired()? },
        })
    }
}

fn call(run: &mut Run, node: NodeId, op: Op) -> anyhow::Result<Cost> {
    run.begin()?;
    let asked = run.now();
    run.call("client", node, op)?;
    let answered = run.answered_at().unwrap_or(asked);
    run.pass(AFTER);
    let (messages, syncs) = run.counts(Timestamp::MAX);
    Ok(Cost { messages, syncs, waits: Waits::within(answered.since(asked), 0) })
}

fn election(mut run: Run) -> anyhow::Result<Cost> {
    let leader = run.settled_leader()?;
    run.begin()?;
    run.inject(&Fault::Crash { node: leader })?;
    let next = run.successor(leader)?;
    let elected = run.leads_since(next).context("the election is not in the trace")?;
    let (messages, syncs) = run.counts(elected);
    // Count the long gaps as timeouts, and sum the remaining time.
    let mut moments = run.moments(elected).into_iter();
    let mut last = moments.next().unwrap_or(elected);
    let (mut timeouts, mut busy) = (0, Duration::ZERO);
    for moment in moments {
        match moment.since(last) {
            passed if passed > TIMEOUT => timeouts += 1,
            passed => busy += passed,
        }
        last = moment;
    }
    Ok(Cost { messages, syncs, waits: Waits::within(busy, timeouts) })
}

impl Waits {
    /// Decomposes `span` into message delays and syncs. See [`MESSAGE`].
    fn within(span: Duration, timeouts: u64) -> Self {
        let nanos = span.as_nanos() as u64;
        let (message, sync) = (MESSAGE.as_nanos() as u64, SYNC.as_nanos() as u64);
        Self { timeouts, messages: nanos / message, syncs: nanos % message / sync }
    }
}

impl fmt::Display for Waits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = |count: u64, name: &str| match count {
            0 => None,
            1 => Some(format!("1 {name}")),
            _ => Some(format!("{count} {name}s")),
        };
        let Self { timeouts, messages, syncs } = *self;
        let parts =
            [counted(timeouts, "timeout"), counted(messages, "message"), counted(syncs, "sync")];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        f.write_str(if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }.as_str())
    }
}
