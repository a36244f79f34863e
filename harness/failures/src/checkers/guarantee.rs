//! The guarantees that an implementation can claim and that the harness tries to violate.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A property that must hold in every run, under all faults of the scenario.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// Each epoch (term) has at most one leader.
    ElectionSafety,
    /// At most one node acts as leader at any moment, measured in true time.
    NoSplitBrain,
    /// Once faults stop, all live nodes report the same leader within a bounded time.
    LeaderAgreement,
    /// Once faults stop, all nodes agree within a bounded time that the node with the highest id is the leader.
    HighestLeads,
    /// Raft, figure 3: logs that agree at an index agree up to it, and a leader only appends.
    LogMatching,
    /// Raft, figure 3: a committed entry is in the log of every later leader.
    LeaderCompleteness,
    /// Raft, figure 3: no two nodes apply different commands at one index.
    StateMachineSafety,
    /// Each key behaves like a single register on which every operation takes effect atomically between its invocation
    /// and its response (Herlihy and Wing 1990).
    Linearizability,
    /// A read returns a value that was written and was not definitely overwritten before the read was invoked. See
    /// [`Promise::Regular`](linearizability::ordered::Promise::Regular).
    RegularReads,
    /// After a client has read a value, it never reads an older value (Terry et al. 1994).
    MonotonicReads,
    /// A client never reads a value older than its own last write (Terry et al. 1994).
    ReadYourWrites,
    /// Acknowledged writes survive every fault of the scenario.
    Durability,
    /// All replicas of a key hold the same version once faults have stopped, in-flight messages have been delivered,
    /// and every key has then been read.
    Convergence,
    /// Each version (tag) identifies a single value, and no replica reverts to a lower version.
    VersionSafety,
    /// At most one client believes that it holds a lock at any moment in true time, even if clients are paused for
    /// arbitrarily long.
    MutualExclusion,
    /// Leases never overlap in true time, provided that clock rates differ by at most 10 %.
    ///
    /// At most one client holds an unexpired lease on a lock, clients hold unexpired leadership leases from at most one
    /// node, and at most one leader holds a read lease.
    LeaseExclusion,
    /// A resource that checks fencing tokens never accepts a holder after accepting a later holder, and never rejects a
    /// holder with a valid lease.
    FencedMutualExclusion,
    /// A retried request takes effect only once. A client that acquires a lock once and releases it once does not hold
    /// the lock afterwards.
    ExactlyOnce,
    /// The lock of a dead holder becomes free. After all faults are healed, every lock can be acquired within five
    /// seconds (thirty in real time), even if its holder crashed. Leases last at most 0.6 s.
    DeadlockFreedom,
    /// Waiters are granted the lock in the order of arrival that the cluster reports.
    FirstComeFirstServed,
    /// Requests succeed after all faults are healed. In simulation, they must also succeed while enough nodes are up
    /// and connected, the other nodes are completely isolated, and a grace period has passed since the last fault.
    Availability,
}

impl Guarantee {
    /// All guarantees, in the order in which reports list them.
    pub const ALL: [Self; 21] = [
        Self::ElectionSafety,
        Self::NoSplitBrain,
        Self::LeaderAgreement,
        Self::HighestLeads,
        Self::LogMatching,
        Self::LeaderCompleteness,
        Self::StateMachineSafety,
        Self::Linearizability,
        Self::RegularReads,
        Self::MonotonicReads,
        Self::ReadYourWrites,
        Self::Durability,
        Self::Convergence,
        Self::VersionSafety,
        Self::MutualExclusion,
        Self::LeaseExclusion,
        Self::FencedMutualExclusion,
        Self::ExactlyOnce,
        Self::DeadlockFreedom,
        Self::FirstComeFirstServed,
        Self::Availability,
    ];

    /// Returns the name used in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ElectionSafety => "election safety",
            Self::NoSplitBrain => "no split brain",
            Self::LeaderAgreement => "leader agreement",
            Self::HighestLeads => "highest leads",
            Self::LogMatching => "log matching",
            Self::LeaderCompleteness => "leader completeness",
            Self::StateMachineSafety => "state-machine safety",
            Self::Linearizability => "linearizability",
            Self::RegularReads => "regular reads",
            Self::MonotonicReads => "monotonic reads",
            Self::ReadYourWrites => "read your writes",
            Self::Durability => "durability",
            Self::Convergence => "convergence",
            Self::VersionSafety => "version safety",
            Self::MutualExclusion => "mutual exclusion",
            Self::LeaseExclusion => "lease exclusion",
            Self::FencedMutualExclusion => "fenced mutual exclusion",
            Self::ExactlyOnce => "exactly once",
            Self::DeadlockFreedom => "deadlock freedom",
            Self::FirstComeFirstServed => "first come, first served",
            Self::Availability => "availability",
        }
    }

    /// Returns the guarantee with the given name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|guarantee| guarantee.name() == name)
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A guarantee that was violated in a run, with the evidence.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Violation {
    /// The violated guarantee.
    pub guarantee: Guarantee,
    /// A description of the evidence, in a sentence or a few lines.
    pub what: String,
}

impl Violation {
    /// Creates a violation of `guarantee` with the given description.
    pub fn new(guarantee: Guarantee, what: impl Into<String>) -> Self {
        Self { guarantee, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)
    }
}
