//! Leader election by the Bully algorithm, with epochs and a majority guard.
//!
//! # Intuition
//! Among people in a room, the tallest one leads. A person who misses the leader's voice asks everyone taller: "are you
//! there?" If one of them answers, that one sees to it; if none does, the asker must be the tallest left, and says so.
//! When a taller person walks in, the lead changes hands. That is the Bully algorithm (Garcia-Molina 1982), and
//! [`Mode::Textbook`] is no more than that.
//!
//! It takes silence for death. Put a wall through the room and each side has a leader. So the
//! default, [`Mode::Guarded`], adds what the room lacks: a leader needs the word of a majority, the
//! word is good for a short time, and the leader stops by itself when it has run out. Two
//! majorities share a member, and no member gives its word to two.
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
//! - **Epochs.** Each leader leads an epoch higher than all it knows of; every message carries one.
//!   A Coordinator of a past epoch is refused, and its sender told. The epoch is the fencing token:
//!   it goes with whatever the leader does, and a resource that has seen a higher one refuses it.
//! - **Promises** (guarded). A voter grants an epoch to one candidate, ever, and writes that down
//!   before it says so. An epoch needs a majority of grants.
//! - **Bonds** (guarded). A voter that grants an epoch, or acknowledges a heartbeat, votes for
//!   no other node for a timeout from then. A crash makes it forget to which node it was bound, so it
//!   votes for none until a timeout after its boot.
//! - **Leases** (guarded). A leader acts as long as it has a majority's word for something sent
//!   less than a [lease](Config::lease) ago, counted from the sending. Each acknowledgement names
//!   the sending that it is for.
//! - **Pre-votes** (guarded). Before it takes an epoch, a candidate asks who would vote for it, so
//!   a node that cannot win does not push the epoch up under a leader that works.
//! - **Leads** (guarded). A leader grants each client that [asks](Request::Lead) the right to act for what is left
//!   of the lease. The client counts it from the moment it asked, on a clock of its own.
//! - **Giving way** (guarded). A leader gives way when it resigns or retires, when a higher node challenges it, or when
//!   a voter has gone on to a later epoch. It leads on until every lead that it granted has ended, and grants none
//!   that lasts longer. Then it sends its release, which ends the bonds at once.
//! - **Challenges** (guarded). A node that finds a lower one leading watches it for a while, then
//!   canvasses, and only with a majority and the leader itself in hearing asks it to give way. It passes the
//!   leader's release on to the voters.
//!
//! # Guarantees
//! | | guarded | textbook |
//! |---|---|---|
//! | at most one leader in an epoch, ever | yes | no |
//! | at most one node acts as leader at any moment of true time | yes, see below | no |
//! | clients hold valid [`Lead`]s of at most one node at any moment of true time | yes, see below | it grants none |
//! | the epoch only grows from each leader to the next | yes | only as far as nodes hear of each other |
//! | once faults stop, all name the highest live node | within 10 timeouts, with a majority up | within 10 timeouts |
//! | a leader with only a minority alive | no | yes |
//!
//! They hold under loss, delay, duplication and reordering of messages, partitions of any shape,
//! one-way ones too, pauses, crashes, restarts, loss of power, and wrong or jumping wall clocks,
//! which are never read.
//!
//! The 10 timeouts are measured, not proved: over tens of thousands of random schedules of the
//! simulated world, with round trips and disk writes that fit into
//! [`answer_wait`](Config::with_answer_wait). Chance decides between candidates that collide.
//!
//! What the second and third lines rest on: monotonic clocks, of nodes and of clients, that run within
//! [`drift_ppm_max`](Config::with_drift_ppm_max) of true speed, also while the machine sleeps.
//! If the clock stops while a machine is suspended, that is broken, and the leader on it may believe in its
//! lease for a moment after it wakes. Nor can a node know how long its own next instruction takes: what
//! it decided in time may reach the world late. The first line needs no clock, so where two actors
//! must never both succeed, check the epoch at the resource.
//!
//! Not claimed: anything about a disk that loses part of what it had synced; nodes that lie; and members that change, except
//! as *Another machine* below allows.
//!
//! # Why the guard holds
//! *One leader an epoch.* A leader of epoch e has grants for e from a majority. So have two. Some
//! voter has granted e to both; but it grants an epoch to one, and what it granted was on its disk
//! before anyone knew. The candidate's own grant counts only once it is durable as well.
//!
//! *One leader at a time.* Say A acts in epoch a, and B in a later epoch b, at one moment t. B was
//! elected by a majority that granted b by then. A acts on the word of a majority for something
//! sent at s, and its lease has not run out since s. Some voter v did both: it gave A its word
//! after s, and granted b before t. Which came first?
//! - The grant: then v had promised b when it heard from A, and refuses all epochs before b, also
//!   after a crash. It would not have given its word.
//! - The word: then v was bound for a timeout of its own clock, from a moment after s. By the
//!   choice of the [lease](Config::lease), no clock within the drift bound ends that before the
//!   lease that A counts from s. So v was still bound at t; or it had crashed, and was bound from
//!   its boot for as long; or A had released it. But a leader says that word only after it has
//!   stopped acting in that epoch for good.
//!
//! *One lead at a time.* Say a client acts by A's lead at t, while B leads. When A granted the lead, r of its lease was
//! left by A's clock, and the client counts r on its own clock, from that moment at the latest. So at most a lease has
//! passed since s, part of it on A's clock and part on the client's. Neither is slower than allowed, so by the choice
//! of the lease no voter's bond has ended by itself. Nor has A released it: A counts r as if its own clock were the
//! fastest and the client's the slowest, and sends its release after that. A leader that crashes sends none.
//!
//! Hearing a later leader ends a bond early, and may: that leader was elected, so by the above the
//! earlier one does not act any more.
//!
//! *Another machine.* A node that comes back on an empty disk is [told so](cluster::Node::on_disk_replaced) by its world.
//! Every epoch that it had granted was on its candidate's disk first. So the node asks all others for their highest epoch,
//! promises that one to itself, and stays bound for a timeout, as after any boot. It takes no part until all have answered.
//! The list of members may change while no node runs, by one node at a time: each majority of the old list shares
//! a voter with each of the new one. Once the new list has elected a leader, the old one does not matter any more.
//!
//! *Progress.* The highest live node answers the others, so they stand back; if it cannot win (it
//! hears only some of them, say) they wait one timeout for it and then go past it. Candidates that
//! collide give way to the higher one, or try again after a random while.
//!
//! # Use
//! Every node of a program runs the same election; [`Request::Lead`] asks whether to act. An [`Election`] finds the
//! leader by itself; its calls are waited for, or awaited in any runtime:
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use bully::cluster::Members;
//! use bully::cluster::threads::{Options, Threads};
//! use bully::{Bully, Config, Election};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let nodes = Members::first(3)?;
//! let cluster = Threads::<Bully>::start(Config::default(), nodes, Options::default())?;
//! let election = Election::new(cluster.caller(), Duration::from_secs(10));
//! let leader = election.leader().wait()?;
//! println!("{} leads; the fencing token is {}", leader.node, leader.epoch);
//!
//! # pollster::block_on(async {
//! let lead = election.lead(leader.node).await?;
//! assert_eq!(lead.epoch, leader.epoch, "no other node has taken over since");
//! assert!(lead.is_valid(Instant::now()), "it may act, and looks again before the next act");
//! # Ok::<_, bully::ElectionError>(())
//! # })?;
//! cluster.shutdown();
//! # Ok(())
//! # }
//! ```
//!
//! The disks of that cluster are memory: started again it begins with the first epoch, and what is fenced by
//! epochs and outlives it would refuse the next leaders. Started by
//! [`Threads::start_on`](cluster::threads::Threads::start_on) with
//! [`journals_in`](cluster::store::journals_in) a directory, it goes on where it was.
//!
//! A program that is itself one of the nodes listens to its own [`Event`]s:
//! [`Elected`](Event::Elected) starts its work as leader, [`SteppedDown`](Event::SteppedDown) stops
//! it, and since that may come late, [`standing`](cluster::Node::standing) or [`Request::Lead`] is
//! asked before each act that matters.
//!
//! The same nodes in virtual time, where a seed decides everything:
//!
//! ```
//! use bully::cluster::sim::{Options, Sim};
//! use bully::cluster::{Cluster, Fault, Members, NodeId, Timestamp};
//! use bully::{Bully, Config};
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

mod config;
mod election;
mod error;
mod message;
mod node;
#[cfg(feature = "net")]
mod remote;

mod campaign;
mod lease;
mod promise;

pub mod invariants;
mod mutants;

/// The contract and the worlds that run it, so that users of this crate need not add that one.
pub use cluster;
pub use config::{Config, Mode};
pub use election::{Belief, Call, Election, ElectionError, Lead, Leader};
pub use error::Error;
pub use invariants::{Monitor, Violation};
pub use message::{Answer, Event, Message, Record, Request, Response, Round, View};
#[cfg(not(feature = "mutants"))]
pub(crate) use mutants::Mutant;
#[cfg(feature = "mutants")]
pub use mutants::{Bug, Mutant};
pub use node::{Bully, REST_TIMEOUTS};
#[cfg(feature = "net")]
pub use remote::hand_over;

/// Compiles and runs the examples of the README, one of which needs the feature.
#[cfg(all(doctest, feature = "net"))]
#[doc = include_str!("../README.md")]
struct Readme;
