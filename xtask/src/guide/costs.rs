//! Measures the cost of each operation, in messages and syncs, on an otherwise idle cluster.

use std::fmt::{self, Write as _};
use std::time::Duration;

use anyhow::bail;
use cluster::{Fault, NodeId, Timestamp};
use failures::implementation::{Implementation, majority};
use failures::implementations::{bully, dlock, quorum, raft};
use failures::operations::{Op, Outcome, ReadPath};

use super::run::{MESSAGE, Run, SYNC};

/// The cluster sizes that are measured.
const SIZES: [usize; 3] = [3, 5, 7];
/// The number of attempts per operation. Most attempts overlap with a heartbeat, so the cheapest is reported.
const TRIES: u64 = 8;
/// The time to wait after the reply for an operation's remaining messages and syncs.
const AFTER: Duration = Duration::from_millis(6);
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

/// A row of the table.
struct Row {
    pattern: &'static str,
    operation: &'static str,
    /// Creates the implementation for a given number of nodes.
    of: fn(usize) -> Implementation,
    what: What,
}

enum What {
    /// A client call. The function prepares the run and returns the target node and the operation.
    Call(fn(&mut Run, u64) -> anyhow::Result<(NodeId, Op)>),
    /// The leader crashes and a new leader is elected.
    Election,
}

const ROWS: &[Row] = &[
    Row {
        pattern: "bully",
        operation: "confirm leadership at the leader",
        of: |_| bully::guarded(),
        what: What::Call(|run, _| Ok((run.settled_leader()?, Op::Lead))),
    },
    Row {
        pattern: "bully",
        operation: "elect a leader after a crash",
        of: |_| bully::guarded(),
        what: What::Election,
    },
    Row {
        pattern: "raft",
        operation: "write",
        of: |_| raft::raft(),
        what: What::Call(|run, turn| Ok((run.settled_leader()?, write(turn)))),
    },
    Row {
        pattern: "raft",
        operation: "linearizable read at the leader",
        of: |_| raft::raft(),
        what: What::Call(|run, _| Ok((run.settled_leader()?, Op::read(1)))),
    },
    Row {
        pattern: "raft",
        operation: "linearizable read at the leader, with a lease",
        of: |_| raft::raft(),
        what: What::Call(|run, _| Ok((run.settled_leader()?, read_by(ReadPath::Lease)))),
    },
    Row {
        pattern: "raft",
        operation: "linearizable read at a follower",
        of: |_| raft::raft(),
        what: What::Call(|run, _| {
            let leader = run.settled_leader()?;
            Ok((run.others(leader)[0], read_by(ReadPath::Follower)))
        }),
    },
    Row {
        pattern: "raft",
        operation: "elect a leader after a crash",
        of: |_| raft::raft(),
        what: What::Election,
    },
    Row {
        pattern: "dlock",
        operation: "acquire a free lock",
        of: |_| dlock::dlock(),
        what: What::Call(|run, turn| Ok((run.settled_leader()?, acquire(turn)))),
    },
    Row {
        pattern: "dlock",
        operation: "renew",
        of: |_| dlock::dlock(),
        what: What::Call(|run, turn| {
            let (leader, lock, token) = locked(run, turn)?;
            Ok((leader, Op::Renew { lock, owner: 1, token, ttl: TTL }))
        }),
    },
    Row {
        pattern: "dlock",
        operation: "release",
        of: |_| dlock::dlock(),
        what: What::Call(|run, turn| {
            let (leader, lock, token) = locked(run, turn)?;
            Ok((leader, Op::Release { lock, owner: 1, token }))
        }),
    },
    Row {
        pattern: "quorum",
        operation: "write, with majority quorums of N replicas",
        of: majorities,
        what: What::Call(|run, turn| Ok((run.nodes()[0], write(turn)))),
    },
    Row {
        pattern: "quorum",
        operation: "read, with all replicas in sync",
        of: majorities,
        what: What::Call(|run, _| Ok((run.nodes()[0], Op::read(1)))),
    },
    Row {
        pattern: "quorum",
        operation: "write, R = W = 1",
        of: ones,
        what: What::Call(|run, turn| Ok((run.nodes()[0], write(turn)))),
    },
    Row {
        pattern: "quorum",
        operation: "read, R = W = 1",
        of: ones,
        what: What::Call(|run, _| Ok((run.nodes()[0], Op::read(1)))),
    },
];

const TTL: Duration = Duration::from_secs(30);

fn write(turn: u64) -> Op {
    Op::Write { key: 1, value: turn, ticket: None }
}

fn read_by(path: ReadPath) -> Op {
    Op::Read { key: 1, path }
}

fn acquire(turn: u64) -> Op {
    let lock = turn as u32;
    Op::Acquire { lock, owner: 1, attempt: turn, ttl: TTL, wait: Duration::ZERO }
}

/// Acquires a lock that is unique to `turn`. Returns the leader, the lock and the fencing token.
fn locked(run: &mut Run, turn: u64) -> anyhow::Result<(NodeId, u32, u64)> {
    let leader = run.settled_leader()?;
    match run.call("client", leader, acquire(turn))? {
        Outcome::Acquired { token, .. } => Ok((leader, turn as u32, token)),
        other => bail!("expected a lock, got {other:?}"),
    }
}

fn majorities(nodes: usize) -> Implementation {
    let enough = majority(nodes);
    quorum::with(quorum::config().with_quorums(nodes, enough, enough))
}

/// Returns `true` if the table has rows for `pattern`.
pub(crate) fn knows(pattern: &str) -> bool {
    ROWS.iter().any(|row| row.pattern == pattern)
}

fn ones(nodes: usize) -> Implementation {
    quorum::with(quorum::config().with_quorums(nodes, 1, 1))
}

/// Returns a Markdown table with the rows for `pattern`, or with all rows.
///
/// # Errors
///
/// Fails if an operation does not succeed.
pub(crate) fn table(pattern: Option<&str>) -> anyhow::Result<String> {
    let mut text = String::new();
    let first = if pattern.is_none() { "| pattern " } else { "" };
    let dashes = if pattern.is_none() { "|---" } else { "" };
    let sizes = SIZES.map(|size| size.to_string()).join(", ");
    writeln!(text, "{first}| operation | messages, N = {sizes} | formula | syncs | waits for |")?;
    writeln!(text, "{dashes}|---|---|---|---|---|")?;
    for row in ROWS.iter().filter(|row| pattern.is_none_or(|pattern| row.pattern == pattern)) {
        let mut costs = Vec::new();
        for nodes in SIZES {
            costs.push(row.measure(nodes)?);
        }
        if pattern.is_none() {
            write!(text, "| `{}` ", row.pattern)?;
        }
        let messages: Vec<u64> = costs.iter().map(|cost| cost.messages).collect();
        let syncs: Vec<u64> = costs.iter().map(|cost| cost.syncs).collect();
        let waits: Vec<String> = costs.iter().map(|cost| cost.waits.to_string()).collect();
        let waits =
            if waits.windows(2).all(|pair| pair[0] == pair[1]) { &waits[..1] } else { &waits };
        writeln!(
            text,
            "| {} | {} | {} | {} | {} |",
            row.operation,
            listed(&messages),
            formula(&messages),
            formula(&syncs),
            waits.join("; ")
        )?;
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

impl Row {
    /// Returns the lowest cost of several attempts.
    fn measure(&self, nodes: usize) -> anyhow::Result<Cost> {
        let implementation = (self.of)(nodes);
        let mut least: Option<Cost> = None;
        match &self.what {
            What::Call(prepare) => {
                let mut run = Run::start(&implementation, nodes, 1)?;
                run.pass(Duration::from_secs(2));
                for turn in 1..=TRIES {
                    let (node, op) = prepare(&mut run, turn)?;
                    let cost = call(&mut run, node, op)?;
                    least = Some(least.map_or(cost, |least| least.min(cost)));
                }
            }
            What::Election => {
                for seed in 1..=TRIES {
                    let cost = election(Run::start(&implementation, nodes, seed)?)?;
                    least = Some(least.map_or(cost, |least| least.min(cost)));
                }
            }
        }
        match least {
            Some(least) => Ok(least),
            None => bail!("{}: no operation was run", self.operation),
        }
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
    let others = run.others(leader);
    let next = run.leader_among(&others)?;
    let Some(elected) = run.leads_since(next) else {
        bail!("{next} leads, but its election is not in the trace")
    };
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
