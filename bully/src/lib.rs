//! Leader election with the Bully algorithm, extended with epochs, majority votes and leases.
//!
//! [`Candidate::builder`] starts the nodes, and returns a [`Candidate`]. The candidate runs your work while it is the
//! leader, and cancels the work if the leadership is lost:
//!
//! ```
//! use bully::{Candidate, Config};
//!
//! # pollster::block_on(async {
//! let (candidate, _nodes) = Candidate::builder("workers", Config::default()).start(3)?;
//! candidate.run(|leadership| async move {
//!     println!("working under fencing token {}", leadership.token());
//! }).await?;
//! # Ok::<_, Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```
//!
//! The example runs three nodes in one process. With the `net` feature, the `serve` method of the
//! [builder](cluster::embed::Builder) runs one node per process, as in the README.
//!
//! # Intuition
//! Imagine a room in which the tallest person leads. Anyone who loses contact with the leader calls out to everyone
//! taller. If a taller person replies, that person takes over the election. If there is no reply, the caller must be
//! the tallest person left, and announces that. When a taller person enters the room, the leadership changes. This is
//! the Bully algorithm (Garcia-Molina 1982), in which "taller" means a higher node id. [`Mode::Textbook`] implements
//! exactly this.
//!
//! The textbook algorithm assumes that an unresponsive node is dead, so each side of a network partition elects its own
//! leader. The default, [`Mode::Guarded`], prevents this. A leader needs the support of a majority, the support expires
//! after a short time, and the leader then steps down by itself. Any two majorities share a member, and no member
//! supports two leaders at once.
//!
//! # Mechanism
//! ```text
//!          silence for a timeout             a higher node answers
//!   ┌────────┐ ─────────────▶ ┌───────────┐ ───────────▶ waits for its Coordinator ──┐
//!   │follower│                │ candidate │ ◀──────────── none came ─────────────────┘
//!   └────────┘ ◀───────────── └───────────┘
//!     ▲    ▲    Coordinator        │ no higher node answers
//!     │    │                       │ guarded: and a majority would vote (Canvass),
//!     │    │ lease ends,           │          and does (Ballot → Grant, on disk)
//!     │    │ higher epoch seen,    ▼
//!     │    └─ a higher node ── ┌────────┐
//!     │       challenges       │ leader │ ── Heartbeat ─▶ followers
//!     └─────────────────────── └────────┘ ◀──── Ack ───── (guarded: renews the lease)
//! ```
//! - **Epochs.** A new leader takes an epoch above every epoch that it knows, and every message carries an epoch. A
//!   node rejects a `Coordinator` message from an earlier epoch and notifies the sender. The epoch is the fencing
//!   token: the leader attaches it to every action, and a resource rejects the action if it has seen a higher epoch.
//! - **Promises** (guarded). A voter grants each epoch to at most one candidate, and persists this *promise* before
//!   replying. A candidate needs grants from a majority.
//! - **Bonds** (guarded). After granting an epoch or acknowledging a heartbeat, a voter is *bound*: it votes for no
//!   other node for one timeout. The bond is not persisted, so a restarted voter does not vote at all for one timeout.
//! - **Leases** (guarded). A leader may act while a majority has acknowledged a message that was sent less than one
//!   [lease](Config::lease) ago. Each acknowledgement carries the round number of the message that it acknowledges.
//! - **Pre-votes** (guarded). Before taking a new epoch, a candidate checks that a majority would vote for it. A node
//!   that cannot win therefore does not disrupt a healthy leader by raising the epoch.
//! - **Leads** (guarded). On [request](Request::Lead), the leader grants a client a *lead*: the right to act for the
//!   rest of the lease. The client measures the lead on its own clock, from the moment it sent the request.
//! - **Stepping down** (guarded). A leader steps down when it resigns or shuts down gracefully, when a higher node
//!   challenges it, or when a voter has moved to a later epoch. It remains leader until every granted lead has expired,
//!   and grants no lead that would expire later. It then sends a release, which ends the voters' bonds immediately.
//! - **Challenges** (guarded). A node that finds a lower leader follows that leader for a while, and then
//!   starts a pre-vote. If a majority and the leader itself reply, the node requests that the leader step down. It
//!   forwards the leader's release to the voters. [`Config::with_preemption`] disables challenges.
//! - **Priorities.** Nodes are ordered by [priority](Config::with_priorities), and then by id. Only progress depends on
//!   this order, so nodes that disagree about it remain safe.
//!
//! # Guarantees
//! | | guarded | textbook |
//! |---|---|---|
//! | each epoch has at most one leader | yes | no |
//! | at most one node acts as leader at any instant of real time | yes, see below | no |
//! | clients hold valid [`Lead`]s from at most one node at any instant of real time | yes, see below | none are granted |
//! | each leader has a higher epoch than its predecessor | yes | only among nodes that can communicate |
//! | after faults stop, all nodes follow the highest live node | within 10 timeouts, if a majority is up and preemption is on | within 10 timeouts |
//! | a leader is elected when only a minority is alive | no | yes |
//!
//! The guarantees hold under message loss, delay, duplication and reordering, arbitrary partitions (including one-way
//! partitions), pauses, crashes, restarts and power loss. Wall clocks are never read, so they may be wrong or jump.
//!
//! The bound of 10 timeouts is measured, not proved. It held over tens of thousands of random schedules in the
//! simulator, with round trips and disk writes that fit into [`answer_wait`](Config::with_answer_wait). Random backoff
//! resolves collisions between candidates.
//!
//! The second and third guarantees assume that the monotonic clocks of nodes and clients drift by at most
//! [`drift_ppm_max`](Config::with_drift_ppm_max), even while a machine is suspended. If a clock stops during
//! suspension, a leader on that machine may briefly consider its lease valid after resuming. A node can also be delayed
//! at any instruction, so an action that it started under a valid lease may take effect after the lease has expired.
//! The first guarantee does not depend on clocks. If two actors must never both succeed, check the epoch at the
//! resource.
//!
//! Nothing is guaranteed if a disk loses part of its synced data, if a node is Byzantine, or if the membership changes
//! other than through a [`Reconfigurable`] node or as described under *Replacing a machine* below.
//!
//! # Why the guard holds
//! *One leader per epoch.* A leader of epoch e has grants for e from a majority. If there were two such leaders, some
//! voter would have granted e to both. But a voter grants an epoch to only one candidate, and persists the grant before
//! replying. The candidate's own grant also counts only once it is durable.
//!
//! *One leader at a time.* Suppose that at time t, A acts in epoch a and B acts in a later epoch b. A majority granted
//! b before t. A majority also acknowledged a message that A sent at time s, and the lease that started at s has not
//! expired. Some voter v is in both majorities: v acknowledged A after s, and granted b before t. There are two cases:
//! - The grant came first. Then v had promised b when it received A's message. Since v rejects all epochs below b, even
//!   after a crash, it would not have acknowledged the message.
//! - The acknowledgement came first. Then v was bound for one timeout on its own clock, starting after s. By the
//!   definition of the [lease](Config::lease), no clock within the drift bound ends that bond before A's lease expires.
//!   So either v was still bound at t, or v had crashed and was bound for a full timeout after restarting, or A had
//!   released v. But a leader sends a release only after it has permanently stopped acting in that epoch.
//!
//! *One lead at a time.* Suppose that a client acts under A's lead at time t, while B is leader. When A granted the
//! lead, a duration r of the lease remained on A's clock. The client measures r on its own clock, starting no later
//! than that moment. So at most one lease has elapsed since s, measured partly on A's clock and partly on the client's.
//! Neither clock is slower than the drift bound allows, so by the definition of the lease no voter's bond has expired.
//! A has not released the voters either: A waits out r as if its own clock were the fastest and the client's the
//! slowest, and only then sends the release. A leader that crashes sends no release.
//! A candidate's term is a lead with a single holder, so A stops waiting for it as soon as that holder resigns.
//!
//! A message from a later leader ends a bond early. This is safe: the later leader was elected, so by the argument
//! above the earlier leader has stopped acting.
//!
//! *Replacing a machine.* The runtime [notifies](cluster::Node::on_disk_replaced) a node that restarts on an empty
//! disk. Every epoch that the node had granted was first persisted by the candidate. The node therefore requests the
//! highest epoch from all other nodes, promises that epoch to itself, and stays bound for one timeout, as after any
//! restart. It does not participate until all other nodes have replied. The member list may change by one node at a
//! time while all nodes are stopped, because every majority of the old list then shares a voter with every majority of
//! the new list. Once the new members have elected a leader, the old list is irrelevant.
//!
//! *Progress.* The highest live node replies to the other candidates, so they defer to it. If that node cannot win, for
//! example because it can reach only some nodes, the others wait one timeout and then proceed without it. When
//! candidates collide, the lower yields to the higher, or they retry after a random delay.
//!
//! # Use
//! The cluster in the first example stores its state in memory, so it restarts from the first epoch. A fenced resource
//! that outlives the cluster would then reject the new leaders. To keep the epoch across restarts, give the builder
//! a [`directory`](cluster::embed::Builder::directory).
//!
//! A cluster of plain [`Bully`] nodes elects one of its nodes without a candidate. An [`Election`] finds that node. Its
//! [`Event`]s may arrive late, so request a [`Lead`] before each action that requires leadership.
//!
//! The same nodes also run in the deterministic simulator, in virtual time:
//!
//! ```
//! use bully::cluster::sim::{Options, Sim};
//! use bully::cluster::{Cluster, Fault, Members, NodeId, Timestamp};
//! use bully::{Config, protocol::Bully};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut sim = Sim::<Bully>::new(Config::default(), Members::first(5)?, Options::seeded(1))?;
//! sim.poll(Timestamp::from_millis(1_000));
//! assert!(sim.state(NodeId::new(5)).leads());
//!
//! sim.inject(&Fault::Crash { node: NodeId::new(5) })?;
//! sim.poll(Timestamp::from_millis(4_000));
//! assert!(sim.state(NodeId::new(4)).leads());
//! # Ok(())
//! # }
//! ```

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(cluster_no_simulator, allow(dead_code, reason = "used by the omitted modules"))]

mod candidate;
mod compat;
mod config;
mod election;
mod elector;
mod embed;
mod error;
mod message;
mod node;
pub mod protocol;
mod reconfigurable;
#[cfg(feature = "net")]
mod remote;
mod voters;

mod campaign;
mod lease;
mod promise;

#[cfg(not(cluster_no_simulator))]
pub mod invariants;
mod mutants;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod program;
// The program uses the library by its name, as any application does.
#[cfg(feature = "cli")]
extern crate self as bully;

pub use candidate::{Candidate, CandidateError, Guard, Leadership, Watch};
/// The node interface and its runtimes, re-exported so that users need no separate dependency on `cluster`.
pub use cluster;
pub use config::{Config, Mode};
pub use election::{Belief, Call, Election, ElectionError, Lead, Leader};
pub use elector::protocol::VALUE_MAX;
#[cfg(not(cluster_no_simulator))]
#[doc(hidden)]
pub use invariants::{Monitor, Violation};
pub use message::Event;
#[cfg(not(feature = "mutants"))]
pub(crate) use mutants::Mutant;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use mutants::{Bug, Mutant};

// The paths of earlier releases.
#[cfg(feature = "net")]
#[doc(hidden)]
#[allow(deprecated, reason = "keeps existing programs compiling")]
pub use compat::net::hand_over;
#[doc(hidden)]
pub use protocol::{
    Answer, Bully, CANDIDATES_MAX, CandidateReply, CandidateRequest, Elector, Error, Message,
    REST_TIMEOUTS, Reconfigurable, ReconfigurableConfig, Record, Request, Response, Round, View,
    VoterMessage, VoterRecord, VoterReply, VoterRequest,
};

/// Runs the README's examples as doctests.
#[cfg(all(doctest, feature = "net"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs the manual's examples as doctests.
#[cfg(all(doctest, feature = "net"))]
#[doc = include_str!("../../docs/bully.md")]
struct Manual;
