//! The protocol interface: a state machine that takes inputs and returns an ordered list of effects.

use std::fmt::Debug;
use std::hash::Hash;
use std::task::Waker;
use std::time::Duration;

use serde::Serialize;

use crate::{
    Access, Effect, Effects, Epoch, InvalidConfig, Members, NodeId, Now, PersistCount, RequestId,
    Role, Settings, Timestamp,
};

/// The name of the gauge that is non-zero if a node restarted on a different disk than the cluster has on record.
///
/// While the gauge is non-zero, the node does not count towards a majority and is not ready.
pub const DISK_REPLACED: &str = "disk replaced";

/// The name of the gauge with the index of the last entry in a node's log.
pub const LAST_INDEX: &str = "log entries";

/// The name of the gauge with the term of the last entry in a node's log. It is 0 if the log has no commands, as on a
/// witness. A server uses it to refuse a recovery that has run on a survivor with an older log.
pub const LAST_TERM: &str = "last term";

/// The name of the gauge with the index of the last entry that a node knows to be committed.
#[doc(hidden)]
pub const COMMITTED: &str = "committed";

/// The name of the gauge that is non-zero if a node's own configuration gives it no vote.
#[doc(hidden)]
pub const NON_VOTER: &str = "non voter";

/// The name of the setting that lists the [configured voters](Node::configured_voters).
#[doc(hidden)]
pub const NODES_SETTING: &str = "nodes";

/// The name of the gauge with the number of voters in a node's configuration.
#[doc(hidden)]
pub const VOTERS: &str = "voters";

/// The name of the gauge with the number of nodes that are in the protocol's configuration, but not in the roster.
pub const UNLISTED_NODES: &str = "unlisted nodes";

/// The name of the gauge that is non-zero while a node has not caught up with its leader since it started.
///
/// While the gauge is non-zero, the node is not ready.
pub const CATCHING_UP: &str = "catching up";

/// The name of the gauge that is non-zero while a node's state differs from the one on which a majority agrees.
///
/// While the gauge is non-zero, the node is not ready.
pub const DIVERGED: &str = "diverged";

/// The name of the gauge that is non-zero while a node has no use for a leader, because no client asks it for one.
///
/// While the gauge is non-zero, a node without a leader is ready if it reaches a majority.
pub const NEEDS_NO_LEADER: &str = "needs no leader";

/// The name of the gauge for the percentage of requests (0 to 100) that a node of a leaderless protocol can serve.
///
/// The node is ready while the value is at least 50.
pub const AVAILABLE_PERCENT: &str = "available percent";

/// A node of a protocol, implemented as a pure state machine.
///
/// **For each batch of inputs, the runtime calls [`handle`](Node::handle) once per input, calls [`flush`](Node::flush)
/// once, executes the effects in order, and then reads the next [`deadline`](Node::deadline).**
///
/// A node must not read a clock (but see [`Effects::patience`]), spawn threads, take locks or perform I/O. All
/// randomness must derive from the seed in [`Boot`]. A node interacts with the outside only through inputs and effects.
///
/// Behaviour must not depend on the iteration order of a `HashMap`, which differs between runs. Use a `BTreeMap`, so
/// that the same seed produces the same run.
pub trait Node: Sized + Send + 'static {
    /// The name that identifies the protocol to other processes.
    ///
    /// A server refuses connections from a different protocol, and refuses a data directory that belongs to a different
    /// named protocol. Only [`Many`](crate::many::Many) uses the same name for every protocol that it wraps.
    const PATTERN: &'static str = "";

    /// Whether the protocol itself records which disk each vote came from.
    ///
    /// If it does, a node may return to its own disk after it has run on another one. Otherwise a server refuses the
    /// earlier disk, because it lacks the promises that the node made in between.
    const TRACKS_DISKS: bool = false;

    /// Whether the protocol implements [`on_members_changed`](Node::on_members_changed). Otherwise, a node keeps the
    /// member list with which it booted.
    const CHANGES_MEMBERS: bool = false;

    /// Whether the protocol sends equal messages only to repeat one that may have been lost.
    ///
    /// If it does, a server drops a large message while an equal one may still be in transit to the same peer. Resends
    /// then do not congest a slow link.
    const IGNORES_DUPLICATES: bool = false;

    /// The configuration, which is the same on all nodes of a cluster.
    type Config: Clone + Debug + Send + 'static;
    /// A request from a client.
    type Request: Clone + Debug + Hash + Send + 'static;
    /// A response to a client.
    type Response: Clone + Debug + Send + 'static;
    /// A message between nodes.
    type Message: Clone + Debug + Hash + Send + 'static;
    /// A record that the node appends to its disk.
    type Record: Clone + Debug + Hash + Send + 'static;
    /// A notification for the application that embeds the node.
    type Event: Clone + Debug + Send + 'static;

    /// Checks that `config` is valid for a cluster of `members`. Runtimes call this before starting any node.
    ///
    /// # Errors
    /// Returns an error with the invalid field, its value and the expected value.
    fn validate(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig>;

    /// Returns the settings that must be equal on all nodes. By default there are none.
    fn settings(_config: &Self::Config, _members: &Members) -> Settings {
        Settings::new()
    }

    /// Returns the voters if the options of a start determine them, instead of the node's records. The default is `None`.
    ///
    /// A server with a directory compares the result with the voters that it has recorded, until the node
    /// [has stored its voters](Node::has_stored_voters). The result may add or omit one node, or correct ids that the server
    /// has never met. The server refuses to start with any other change, without its last peer, or with an edit whose
    /// majority need not overlap that of a running peer. It records an edit once it has known a leader for a second.
    fn configured_voters(_config: &Self::Config, _members: &Members) -> Option<Members> {
        None
    }

    /// Returns `true` if the node's records override the [configured voters](Node::configured_voters) for good, and its
    /// messages pass them on to its peers. The default is `false`.
    ///
    /// Once those records are durable, a server compares the setting `nodes` only with empty peers.
    fn has_stored_voters(&self) -> bool {
        false
    }

    /// Returns `true` while a node of a leaderless protocol may yet found a cluster with its members. The default is
    /// `false`.
    ///
    /// A server lists no further node during this time, because that node would pass for a founder.
    fn is_founding(&self) -> bool {
        false
    }

    /// Returns the nodes that found a cluster among themselves, without consulting the other members. The default is `None`.
    ///
    /// Before a server boots one of them in an empty directory, it asks the other members for the gauge [`LAST_INDEX`].
    /// If one has a log, this and all later boots use the [`joining`](Node::joining) configuration.
    fn founders(_config: &Self::Config) -> Option<Members> {
        None
    }

    /// Returns `true` if no peer has a copy of a node's data. The default is `false`.
    ///
    /// A server then refuses a directory that has a lineage but no journal, instead of booting the node without records.
    fn holds_only_copies(_config: &Self::Config) -> bool {
        false
    }

    /// Creates the node from the records on its disk, either at the first start or after a crash.
    ///
    /// # Errors
    /// Returns an error if the records are inconsistent. The node then stays down instead of guessing its state.
    fn boot(
        config: &Self::Config,
        boot: Boot<Self::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords>;

    /// Handles an input and appends the resulting effects to `out`.
    ///
    /// `now` is no earlier than the arrival of the input, so leases may be measured from `now`.
    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>);

    /// Notifies the node that it previously ran on a disk that has been lost, and may therefore have forgotten
    /// promises.
    ///
    /// This method is called like [`handle`](Node::handle), before any message from a peer that knew the lost disk. It
    /// may be called repeatedly, and again after each later boot. The default implementation does nothing.
    fn on_disk_replaced(&mut self, _now: Now, _out: &mut EffectsOf<Self>) {}

    /// Notifies the node that `peer`, of a cluster with this name, has refused it and has not accepted it since.
    ///
    /// An empty node must not take that peer's silence for a failure, and found a cluster without it. A server calls this
    /// method like [`handle`](Node::handle), after each failed connection to that peer. `is_excluded` is `true` if the peer
    /// has just replied that it does not know this process as a member, or that their settings differ. The default
    /// implementation does nothing.
    fn on_refused(
        &mut self,
        _now: Now,
        _peer: NodeId,
        _is_excluded: bool,
        _out: &mut EffectsOf<Self>,
    ) {
    }

    /// Notifies the node that a long message from `peer` is still arriving. Later messages of that peer wait behind it, so
    /// its silence is no sign of a failure.
    ///
    /// A server calls this method like [`handle`](Node::handle), at most every 10 ms and once per 16 KiB. The default
    /// implementation does nothing.
    fn on_receiving(&mut self, _now: Now, _peer: NodeId, _out: &mut EffectsOf<Self>) {}

    /// Replaces the list of nodes that this node can address. The list always contains this node, and later boots
    /// receive it too.
    ///
    /// Nodes learn of a change at different times, so the list must not change a quorum by itself. This method is
    /// called like [`handle`](Node::handle), and only if [`CHANGES_MEMBERS`](Node::CHANGES_MEMBERS) is set.
    fn on_members_changed(&mut self, _now: Now, _members: &Members, _out: &mut EffectsOf<Self>) {}

    /// Like [`validate`](Node::validate), but for a list that has changed since the cluster was configured. The
    /// configuration may then name removed nodes, or lack added nodes.
    ///
    /// # Errors
    /// Returns an error that names the setting with which the node cannot run.
    fn validate_changed(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        Self::validate(config, members)
    }

    /// Adapts the configuration for a node that joins a running cluster. With the result, a node whose disk is empty
    /// must wait for the other nodes instead of founding a cluster. The default implementation returns `config`.
    fn joining(config: Self::Config) -> Self::Config {
        config
    }

    /// Gives the node a waker that schedules a [`flush`](Node::flush) from any thread.
    ///
    /// Runtimes that run in real time call this method once, between the boot and the first flush. A node that receives
    /// a waker may move slow work to a thread. A node that receives none is simulated, and must do that work itself.
    fn set_waker(&mut self, _waker: Waker) {}

    /// Ends a batch of inputs and appends the effects that were deferred for batching.
    ///
    /// `now` is no earlier than the arrival of any input in the batch. This method is also called once after boot, and
    /// once after each [`Input::Durable`].
    fn flush(&mut self, _now: Now, _out: &mut EffectsOf<Self>) {}

    /// Returns the time at which the node needs the next [`Input::Timer`], on the node's monotonic clock.
    ///
    /// The timer may fire early or late, so the node must base decisions on `now` alone. `None` and [`Timestamp::MAX`]
    /// disable the timer. A deadline in the past fires as soon as possible, and keeps firing until the node changes the
    /// deadline.
    fn deadline(&self) -> Option<Timestamp>;

    /// Returns the node's role, epoch and known leader at `now`. Must be cheap: runtimes may call it after every step.
    fn standing(&self, now: Now) -> Standing;

    /// Returns the protocol's metrics by name, such as the number of entries, keys or hints.
    ///
    /// [`DISK_REPLACED`] and [`CATCHING_UP`] also determine whether the node is ready.
    fn gauges(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Describes a condition that prevents the node from participating and may need an operator.
    ///
    /// Programs log the text. Meanwhile, threads and servers add the gauge `needs attention`, and `status` warns.
    fn problem(&self) -> Option<String> {
        None
    }

    /// Returns the approximate encoded size of `message`, in bytes.
    ///
    /// Runtimes use this to limit the size of frames that contain several messages. The default is the shallow size of
    /// the value, so override this method if messages own heap memory.
    fn message_size(message: &Self::Message) -> usize {
        size_of_val(message)
    }

    /// Returns the maximum message size in bytes, to the extent that `config` bounds it.
    ///
    /// A runtime with a size limit refuses to start a node that might exceed the limit. The default is 0, which passes
    /// every limit.
    fn message_max(_config: &Self::Config) -> usize {
        0
    }

    /// Returns the role that a client needs for `request`, if the server restricts access. The default is
    /// [`Access::Admin`].
    fn access(_request: &Self::Request) -> Access {
        Access::Admin
    }

    /// Returns the request that makes a leader give up its leadership before a graceful shutdown, and the timeout for
    /// that request. By default there is none.
    fn handover_request() -> Option<(Self::Request, Duration)> {
        None
    }

    /// Returns a redirect if `response` means that the request was not executed and should be sent to another node.
    fn redirect(_response: &Self::Response) -> Option<Redirect> {
        None
    }
}

/// The inputs of a node type.
pub type InputOf<N> = Input<<N as Node>::Message, <N as Node>::Request>;
/// The effect list of a node type.
pub type EffectsOf<N> =
    Effects<<N as Node>::Message, <N as Node>::Record, <N as Node>::Response, <N as Node>::Event>;
/// A single effect of a node type.
pub type EffectOf<N> =
    Effect<<N as Node>::Message, <N as Node>::Record, <N as Node>::Response, <N as Node>::Event>;

/// The data that a node receives at boot.
#[derive(Clone, Debug)]
pub struct Boot<R> {
    /// The node's id, which is contained in `members`.
    pub id: NodeId,
    /// The members of the cluster.
    pub members: Members,
    /// The clock readings at boot. The monotonic clock starts at an arbitrary value.
    pub now: Now,
    /// The node's only source of randomness. Each boot gets a different seed.
    pub seed: u64,
    /// The records on the disk, in the order in which they were written. Empty at the first boot.
    ///
    /// Contains every durable record, and possibly some that were not yet durable. A prefix may be missing if the node
    /// discarded it with [`Effect::Forget`].
    pub records: Vec<R>,
}

/// An input to a node.
#[derive(Clone, Debug, Hash)]
pub enum Input<M, Q> {
    /// A client request. The node must produce exactly one [`Effect::Respond`] with this `id`, immediately or later.
    Request {
        /// The id that the response must carry.
        id: RequestId,
        /// The request.
        body: Q,
    },
    /// A message from another node. Messages may be delayed, duplicated or reordered, and may predate a restart.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        body: M,
    },
    /// The [`deadline`](Node::deadline) has been reached.
    Timer,
    /// The given number of records, counted from boot, are durable and will survive any crash.
    ///
    /// A node that persists a record in response to every such input loops forever if syncs are instantaneous.
    Durable(PersistCount),
    /// A peer's process has exited: the peer's machine reports that the port is closed.
    ///
    /// This is only a hint that lets a protocol react before a timeout. It may arrive after the peer has already
    /// restarted, and it never arrives if the peer's machine or network fails.
    Ended {
        /// The peer whose process exited.
        node: NodeId,
    },
}

/// A node's own view of its role, its epoch and the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Standing {
    /// The node's role. This is [`Role::Leader`] only if the node would act as the leader at this instant.
    pub role: Role,
    /// The node's current epoch (term, ballot), or zero if the protocol has no epochs.
    pub epoch: Epoch,
    /// The leader of that epoch, as far as the node knows.
    pub leader: Option<NodeId>,
}

/// Indicates that a request was not executed and can safely be sent to another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Redirect {
    /// The node to try next, if known.
    pub to: Option<NodeId>,
}

/// The error for a sequence of records that no run of the node could have written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.describe())]
pub struct CorruptRecords {
    /// The node that owns the disk.
    pub node: NodeId,
    /// The zero-based index of the offending record.
    pub position: usize,
    /// A description of the problem, including the expected content.
    pub problem: String,
}

impl CorruptRecords {
    /// The end of the `problem` of intact records. This type is exhaustive, so it cannot gain a field for that case.
    const UNFIT: &str = " (the stored data is intact)";

    /// Returns the error for intact records that conflict with the node's configuration, from `position` onwards.
    #[doc(hidden)]
    pub fn unfit(node: NodeId, position: usize, problem: &str) -> Self {
        Self { node, position, problem: [problem, Self::UNFIT].concat() }
    }

    /// Returns `true` if the records are intact, but conflict with the node's configuration.
    pub(crate) fn is_unfit(&self) -> bool {
        self.problem.ends_with(Self::UNFIT)
    }

    fn describe(&self) -> String {
        let Self { node, position, problem } = self;
        match self.is_unfit() {
            true => format!("{node}: {problem}"),
            false => format!("record {position} on the disk of {node}: {problem}"),
        }
    }
}
