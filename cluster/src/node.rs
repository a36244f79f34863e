//! What a protocol is: a state machine that takes inputs and returns an ordered list of effects.

use std::fmt::Debug;
use std::hash::Hash;

use serde::Serialize;

use crate::{
    Effect, Effects, Epoch, InvalidConfig, Members, NodeId, Now, PersistCount, RequestId, Role,
    Settings, Timestamp,
};

/// The gauge of a node that came back on another disk than its cluster knows: while it is not 0, the node does not
/// count towards a majority, and is not ready.
pub const DISK_REPLACED: &str = "disk replaced";

/// The gauge of a pattern without a leader that says what share of its requests a node can serve, from 0 to 100. The node
/// is ready while it is at least 50.
pub const AVAILABLE_PERCENT: &str = "available percent";

/// One node of a protocol, as a pure state machine.
///
/// **The owner of a node calls, for each batch of inputs: [`handle`](Node::handle) once for every input,
/// [`flush`](Node::flush) once, then carries out the effects in their order, then asks for the next
/// [`deadline`](Node::deadline).** A node reads no clock (but see [`Effects::patience`]), draws no randomness of its
/// own (its seed comes with [`Boot`]), spawns nothing, locks nothing and does no I/O: everything it knows came in,
/// everything it wants goes out. Nor may anything depend on the order of a `HashMap`, which differs in every run: with
/// a `BTreeMap` the same seed gives the same run.
pub trait Node: Sized + Send + 'static {
    /// What the pattern is called where it meets others: a node that is a process refuses connections of another
    /// pattern, and the directory of one that has a name. Only [`Many`](crate::many::Many) is called alike over
    /// whatever pattern.
    const PATTERN: &'static str = "";

    /// Whether the protocol itself records which disk each vote came from.
    ///
    /// If it does, a node may return to its own disk after it has run on another one. Otherwise a server refuses the
    /// earlier disk, because it lacks the promises that the node made in between.
    const TRACKS_DISKS: bool = false;

    /// What all nodes of one cluster are configured with alike.
    type Config: Clone + Debug + Send + 'static;
    /// What clients ask.
    type Request: Clone + Debug + Hash + Send + 'static;
    /// What clients are answered.
    type Response: Clone + Debug + Send + 'static;
    /// What nodes tell each other.
    type Message: Clone + Debug + Hash + Send + 'static;
    /// What a node writes to its disk, one appended record at a time.
    type Record: Clone + Debug + Hash + Send + 'static;
    /// What an application that embeds the node is told of as it happens.
    type Event: Clone + Debug + Send + 'static;

    /// Whether `config` makes sense for a cluster of `members`; worlds ask before they start.
    ///
    /// # Errors
    /// Names the field, what it held and what was expected.
    fn validate(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig>;

    /// Returns the settings that must be equal on all nodes. By default there are none.
    fn settings(_config: &Self::Config, _members: &Members) -> Settings {
        Settings::new()
    }

    /// The node as it comes up, for the first time or after a crash, from what its disk held.
    ///
    /// # Errors
    /// When the records contradict each other: the node stays down rather than guess.
    fn boot(
        config: &Self::Config,
        boot: Boot<Self::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords>;

    /// Takes one input. Effects are appended to `out`. `now` is no earlier than its arrival: leases may count from
    /// there.
    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>);

    /// Tells the node that it once ran on a disk that is now lost, so it may have made promises that it does not remember.
    ///
    /// It is called like [`handle`](Node::handle), before any message from a peer that knew the lost disk. It may be called
    /// repeatedly, and again after each later boot. By default it does nothing.
    fn on_disk_replaced(&mut self, _now: Now, _out: &mut EffectsOf<Self>) {}

    /// Ends a batch of inputs: emits what was held back to be sent together. `now` is no earlier than
    /// the arrival of any of them. Also called once after
    /// boot, and once after each [`Input::Durable`].
    fn flush(&mut self, _now: Now, _out: &mut EffectsOf<Self>) {}

    /// When to hand in [`Input::Timer`] next, on the node's own monotonic clock.
    ///
    /// The node may be called earlier and later than that; it decides by `now` alone. None, or
    /// [`Timestamp::MAX`], is never. One that has passed means as soon as may be, again and again until the node
    /// moves it.
    fn deadline(&self) -> Option<Timestamp>;

    /// How the node sees itself at `now`. Cheap: worlds may ask after every step.
    fn standing(&self, now: Now) -> Standing;

    /// Figures for people, by name: entries, keys, hints, what this pattern counts. [`DISK_REPLACED`] also decides
    /// whether a node is ready.
    fn gauges(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Describes a condition that keeps the node from taking part and that may need an operator. Programs log it.
    fn problem(&self) -> Option<String> {
        None
    }

    /// About how many bytes `message` takes on a wire, for worlds that put several into one frame and limit its size.
    /// By default the size of the value without what it points to: messages that own memory should count that.
    fn message_size(message: &Self::Message) -> usize {
        size_of_val(message)
    }

    /// How large, in bytes, the messages of a node with this configuration may become, as far as settings bound them.
    /// Worlds with a limit refuse to start a node that might exceed it. By default 0: no larger than any limit.
    fn message_max(_config: &Self::Config) -> usize {
        0
    }

    /// If `response` says "not here, and nothing was done", where to try instead.
    fn redirect(_response: &Self::Response) -> Option<Redirect> {
        None
    }
}

/// The inputs of a node type.
pub type InputOf<N> = Input<<N as Node>::Message, <N as Node>::Request>;
/// The effect list of a node type.
pub type EffectsOf<N> =
    Effects<<N as Node>::Message, <N as Node>::Record, <N as Node>::Response, <N as Node>::Event>;
/// One effect of a node type.
pub type EffectOf<N> =
    Effect<<N as Node>::Message, <N as Node>::Record, <N as Node>::Response, <N as Node>::Event>;

/// What a node is born with.
#[derive(Clone, Debug)]
pub struct Boot<R> {
    /// Its name, one of `members`.
    pub id: NodeId,
    /// The cluster.
    pub members: Members,
    /// The clocks at birth. The monotonic one starts anywhere.
    pub now: Now,
    /// All the randomness it gets; another one at each boot.
    pub seed: u64,
    /// What its disk kept, in the order of writing: all that was durable, and perhaps some that was
    /// not yet; less a first part, if the node let it go ([`Effect::Forget`]). Empty on the first
    /// boot.
    pub records: Vec<R>,
}

/// One thing that happens to a node.
#[derive(Clone, Debug, Hash)]
pub enum Input<M, Q> {
    /// A client asks. The node owes one [`Effect::Respond`] with this `id`, now or later.
    Request {
        /// To be named in the response.
        id: RequestId,
        /// What is asked.
        body: Q,
    },
    /// Another node speaks. It may arrive late, twice, out of order, or from before a restart.
    Message {
        /// The sender.
        from: NodeId,
        /// What it said.
        body: M,
    },
    /// The [`deadline`](Node::deadline) has come, or passed.
    Timer,
    /// The first so many records persisted since boot will survive any crash. To persist more in
    /// answer to every one of these never ends, where a disk needs no time.
    Durable(PersistCount),
    /// The process of this node has ended, as its machine tells: the port is closed. A hint, for patterns that want to
    /// be quicker than timeouts: it may come late, when the node is back already, and where a machine or its network
    /// fails, it never comes.
    Ended {
        /// Which.
        node: NodeId,
    },
}

/// How a node sees itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Standing {
    /// Its part. [`Role::Leader`] only while it would act as one at this very moment.
    pub role: Role,
    /// The epoch (term, ballot) it is in; zero where the pattern has none.
    pub epoch: Epoch,
    /// The leader of that epoch, as far as the node knows.
    pub leader: Option<NodeId>,
}

/// "Not here": nothing was done, and the request may be sent elsewhere without risk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Redirect {
    /// Where to go, if the node knows.
    pub to: Option<NodeId>,
}

/// Records that no run of this node can have written in this order.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record {position} on the disk of {node}: {problem}")]
pub struct CorruptRecords {
    /// The node that has the disk.
    pub node: NodeId,
    /// Which record, counted from zero.
    pub position: usize,
    /// What is wrong with it, and what was expected.
    pub problem: String,
}
