//! The actions ("moves") of a scenario. Moves name their targets by role, such as "the leader" instead of "n3", so that
//! they apply to every implementation.

use std::time::Duration;

use cluster::{ClockFault, Damage, DiskFault, LinkFault, NodeId};

/// A move and the time at which it is executed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The time since the start of the fault phase.
    pub at: Duration,
    /// The move to execute.
    pub what: Move,
}

/// The nodes that a move affects. They are selected when the move is executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Targets {
    /// The current leader, or any running node if there is no leader.
    Leader,
    /// The given number of running nodes, chosen at random.
    Any(usize),
    /// All running nodes except the leader.
    Followers,
    /// Every node.
    All,
    /// The given node.
    Node(NodeId),
}

impl Targets {
    /// Returns the maximum number of targets in a cluster of `nodes` nodes.
    fn count(self, nodes: usize) -> usize {
        match self {
            Self::Leader | Self::Node(_) => 1,
            Self::Any(count) => count.min(nodes),
            Self::Followers => nodes - 1,
            Self::All => nodes,
        }
    }
}

/// The shape of a network partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Split {
    /// The leader and the given number of other nodes are cut off from the rest.
    LeaderAnd(usize),
    /// The given number of followers are cut off from the rest.
    Followers(usize),
    /// The nodes are split at random into two nearly equal halves.
    Halves,
    /// Each node reaches only its neighbours on a ring, and forms a majority with them. No two nodes reach the same
    /// majority.
    Ring,
    /// The nodes are split into two halves, except for one node that reaches both.
    Bridge,
    /// The nodes form a line in which each node reaches only its two neighbours.
    Chain,
    /// Two followers cannot reach each other.
    Pair,
    /// The leader can send messages but cannot receive any.
    LeaderDeaf,
    /// The leader can receive messages but cannot send any.
    LeaderMute,
    /// The nodes are split into the given groups.
    Groups(Vec<Vec<NodeId>>),
    /// All messages from the nodes in `from` to the nodes in `to` are dropped. The opposite direction is unaffected.
    OneWay {
        /// Senders.
        from: Vec<NodeId>,
        /// Receivers.
        to: Vec<NodeId>,
    },
}

impl Split {
    /// Returns the smallest cluster size at which this partition cuts any link.
    fn nodes_min(&self) -> usize {
        match self {
            Self::Ring => 4,
            Self::Bridge | Self::Chain | Self::Pair => 3,
            Self::LeaderAnd(mates) => mates + 2,
            _ => 2,
        }
    }
}

/// An action of a scenario, which injects or repairs a fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Move {
    /// Kills the nodes, as with `kill -9`.
    Crash(Targets),
    /// Shuts the nodes down gracefully, as with SIGTERM. Each node hands over its responsibilities and answers its
    /// pending requests before it exits. Only real processes support this move.
    Retire(Targets),
    /// Crashes the nodes after they have executed a number of further effects. The crash can therefore fall between a
    /// write and a message.
    CrashAfter {
        /// The nodes to crash.
        whom: Targets,
        /// The number of effects to execute before the crash.
        effects: u32,
    },
    /// Restarts the target nodes that are down.
    Restart(Targets),
    /// Suspends the nodes, as with SIGSTOP.
    Pause(Targets),
    /// Resumes the target nodes that are paused.
    Resume(Targets),
    /// Crashes all nodes at once and discards their unsynced writes.
    PowerLoss,
    /// Partitions the network, in addition to any existing partitions.
    Split(Split),
    /// Heals all partitions.
    Heal,
    /// Sets the fault for all links between nodes.
    Links(LinkFault),
    /// Sets the clock fault of the nodes.
    Clock {
        /// The affected nodes.
        whom: Targets,
        /// The clock fault.
        clock: ClockFault,
    },
    /// Gives every node a random clock drift and a random wall clock jump.
    SkewClocks {
        /// The maximum drift in either direction, in parts per million.
        drift_ppm_max: u32,
        /// The maximum jump in either direction.
        jump_max: Duration,
    },
    /// Sets the disk fault of the nodes.
    Disk {
        /// The affected nodes.
        whom: Targets,
        /// The disk fault.
        disk: DiskFault,
    },
    /// Corrupts one durable record on each of the nodes.
    Rot {
        /// The affected nodes.
        whom: Targets,
        /// The position of the record, from 0 for the first record to 1,000,000 for the last.
        at_ppm: u32,
        /// The kind of corruption.
        damage: Damage,
    },
    /// Erases the disks of the nodes, and crashes any of them that are running.
    Wipe(Targets),
    /// Repairs and reconnects just enough nodes to serve requests. The other nodes keep their faults and are cut off.
    HealCore,
    /// Crashes a client during a call, or while it holds a lock.
    CrashClient {
        /// Whether the client must hold a lock, rather than have a call in progress.
        holding: bool,
    },
    /// Pauses a client, which later resumes without noticing the pause.
    PauseClient {
        /// Whether the client must hold a lock, rather than have a call in progress.
        holding: bool,
        /// The duration of the pause.
        pause: Duration,
    },
}

impl Move {
    /// Clamps the node counts of this move to a cluster of `nodes` nodes.
    pub(crate) fn within(mut self, nodes: usize) -> Self {
        match &mut self {
            Self::Crash(targets)
            | Self::Retire(targets)
            | Self::CrashAfter { whom: targets, .. }
            | Self::Restart(targets)
            | Self::Pause(targets)
            | Self::Resume(targets)
            | Self::Clock { whom: targets, .. }
            | Self::Disk { whom: targets, .. }
            | Self::Rot { whom: targets, .. }
            | Self::Wipe(targets) => {
                if let Targets::Any(count) = targets {
                    *count = nodes.min(*count);
                }
            }
            Self::Split(Split::LeaderAnd(mates)) => *mates = (nodes - 1).min(*mates),
            Self::Split(Split::Followers(count)) => *count = nodes.min(*count),
            _ => {}
        }
        self
    }

    /// Returns `true` if this move makes a disk full.
    pub fn fills_disks(&self) -> bool {
        matches!(self, Self::Disk { disk: DiskFault { full: true, .. }, .. })
    }

    /// Returns the maximum number of faults that this move injects into a cluster of `nodes` nodes. Returns zero for a
    /// repair.
    pub fn harm(&self, nodes: usize) -> usize {
        match self {
            Self::Restart(_) | Self::Resume(_) | Self::Heal | Self::HealCore => 0,
            Self::Crash(targets)
            | Self::Retire(targets)
            | Self::CrashAfter { whom: targets, .. }
            | Self::Pause(targets)
            | Self::Clock { whom: targets, .. }
            | Self::Rot { whom: targets, .. }
            | Self::Wipe(targets) => targets.count(nodes),
            Self::Disk { whom: targets, disk } if *disk != DiskFault::default() => {
                targets.count(nodes)
            }
            Self::Links(links) if *links != LinkFault::default() => 1,
            Self::Disk { .. } | Self::Links(_) => 0,
            Self::Split(split) => usize::from(nodes >= split.nodes_min()),
            Self::SkewClocks { .. } | Self::PowerLoss => nodes,
            Self::CrashClient { .. } | Self::PauseClient { .. } => 1,
        }
    }
}
