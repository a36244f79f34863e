//! The net world: a process a node, TCP for links, real disks.
//!
//! What a process runs is a [`Server`]: one node, served as in the [`threads`](crate::threads) world, and one
//! more thread for all connections. Clients are [`Remote`]s: a [`Port`](crate::Port) from outside.
//!
//! ```text
//!                     ┌ process of n1 ──────────────────────────────────────────┐
//!  Remote ── request ─▶ Acceptor ── inbox ──▶ Host: Node::handle ── Persist ─▶ journal
//!         ◀─ response ──────────────────────────┘ │                             │
//!                     │                           └─ Send ─▶ PeerLink ──────────┼─ message ─▶ n2's Acceptor
//!  n2's PeerLink ─ message ▶ Acceptor ── inbox ──▶ Host                         │
//!                     └─────────────────────────────────────────────────────────┘
//! ```
//! The thread that runs a node writes what the node sends straight to the sockets, as much as they take. A second
//! thread does all that would block: it connects, reads, and writes the rest to slow peers. It waits for all sockets at
//! once, so a slow peer holds up neither the node nor another peer, and ten thousand silent connections cost no thread.
//! Unauthenticated connections are served last: TLS handshakes cost much, and many at once must not keep the nodes from
//! hearing each other.
//!
//! While the node is idle, the connection thread runs it itself as far as that needs no disk: to wake another thread
//! takes longer. Boots, syncs and writes are left to the node's own thread, which a disk may hold up while connections
//! are still made and refused. (A state machine that takes long to apply a command holds up both.) A client thread that
//! asks by a port that [helps](Server::helping_port) runs the node in the same way.
//!
//! # Connections
//! A node connects to each of its peers, and sends messages by that connection only; so between two nodes
//! there is one for each direction, and each is made anew whenever it is lost. What a node sends while
//! there is none, or while [more than so much](Limits::link_max) waits on it, is lost: messages may be, to
//! every [`Node`]. Nothing else is: on one connection they arrive once and in order.
//!
//! A node's [`Address`] may have a host's name instead of an IP address. It is looked up for every connection
//! that is made, on a thread for that, so that a node which comes back elsewhere is found without a restart; if it
//! has several IP addresses, each attempt tries the next. A name that is not found is a connection that fails.
//!
//! The connecting side begins: it says what it is and which node it calls. The node refuses it, by a frame that says
//! why, if it is of another cluster or [pattern](Node::PATTERN), calls another node, is no member, or has different
//! [settings](Node::settings). Each refusal is counted by its [`Reason`], and logged, as a warning once a minute; a client
//! finds it in the error of its call.
//!
//! # Disk identity
//! A server with a [directory](Builder::directory) keeps a file `identity` there. It holds a random disk id, the history
//! of the node's starts, and the latest *mark* of each peer: its disk id, its start, and a counter that advances every
//! second while the peer writes. Two nodes that connect send each other the marks that they have stored.
//!
//! | the node's disk | result |
//! |---|---|
//! | has reached those marks | the node takes part |
//! | was empty, and the peer knew another | the node takes part after [`Node::on_disk_replaced`] |
//! | is an old copy | the node stops, and does not start in that directory again |
//! | was replaced by another in the meantime | the same, unless the pattern [tracks disks](Node::TRACKS_DISKS) |
//!
//! A node without a directory has no marks. Its peers refuse only an incarnation that is earlier than one they have met
//! since their own start.
//!
//! # Frames
//! Version 4 of the protocol. Numbers are little-endian. Every frame begins with 16 bytes:
//!
//! | bytes | |
//! |---|---|
//! | 0, 1 | `C7 5E` |
//! | 2 | the version, [`PROTOCOL`] |
//! | 3 | the kind |
//! | 4 to 7 | the length of the body, in bytes; at most what the other side [takes](Limits::frame_max), and 1024 in the first frame |
//! | 8 to 15 | XXH3 (64 bits) of the body, with bytes 0 to 7 as the seed |
//!
//! The body follows, in [postcard's format](https://postcard.jamesmunns.com) but for a refusal:
//!
//! | kind | from | body |
//! |---|---|---|
//! | 1 hello | the side that connected, first and once | cluster (string), pattern (string), the node it calls (u32), its own identity: 0, id (u32), incarnation (u64) and nonce (u64) for a node, 1 for a client; the longest body that it takes (u64) |
//! | 2 welcome | the side that accepted, first and once | its incarnation (u64) and nonce (u64), and the longest body that it takes (u64) |
//! | 3 refusal | either, last | one byte for the [`Reason`], then UTF-8 text; so in every version |
//! | 4 message | a node that connected, after the welcome | [`Node::Message`] |
//! | 5 request | a client, after the welcome | tag (u64), [`Node::Request`] |
//! | 6 response | to a client | tag (u64), then 0 and [`Node::Response`], or 1 and a [`NoAnswer`](crate::NoAnswer) |
//! | 7 farewell | to a client, last, by a node that [retires](Server::retire) | none: of what is not answered, nothing was or will be done |
//! | 8 gauges request | a client, after the welcome | tag (u64) |
//! | 9 gauges | to a client | tag (u64), and the node's [gauges](Node::gauges): name (string) and value (u64) of each |
//! | 10 mark | a node that connected, after a welcome with a declaration | its disk id, incarnation, nonce and counter (u64 each) |
//!
//! A node appends a *declaration* to its hello, and gets one after the welcome: its settings (pairs of strings), its own
//! mark (optional), and the marks that it has stored for the other side. An earlier release refuses such a hello as
//! garbled. The node then connects without a declaration, and nothing is compared.
//!
//! A frame of another version is refused by name, with both versions. What a connection is sent that makes
//! no sense is the end of that connection, and of nothing else.
//!
//! # What waits, and for how much of it there is room
//! All that waits in buffers comes out of one [budget](Limits::memory_max): parts of frames, messages
//! that the node has not been handed, requests that it has not answered, and what sockets have not taken.
//! When it is used up, messages are dropped, requests are turned away with nothing done, and the client that has
//! most answers left to read, or has sent most of a frame that is not whole, is cut off. Clients can use up no more
//! than a half of a server's: their requests wait for what nodes say to each other, which must have room. A body is
//! never allocated by its announced length, but as it
//! arrives; and a sequence in it by the bytes that are there. (Types of which nothing is encoded, `()`
//! say, cost no bytes: a message type must not hold a sequence of those.) What the budget does not count is
//! what a connection itself takes: some KiB, and with TLS some tens of KiB.
//!
//! # Secrecy
//! With `Tls` both sides show certificates of one authority, and a node's must be for its own name in
//! its own cluster. Without, a server listens on loopback only, unless it is told to do so
//! [`insecurely`](Builder::insecurely): who can connect can do all that a client, and a node, can.
//!
//! # A process around it
//! With the feature `process`, a `process::Stop` waits for SIGTERM, after which a server
//! [retires](Server::retire), and a `process::HealthServer` tells by HTTP whether the node lives, whether it is
//! ready, and what it counts.
//!
//! # What is not promised
//! - That an old copy of a directory is noticed if it is less than about a second old, or if the node meets only peers that
//!   have not seen it since the copy was made.
//! - That a node is found as soon as it has moved: its name must say so first, and the system's resolver may
//!   remember for a while what it said before.

mod acceptor;
mod address;
mod admission;
mod budget;
mod client;
mod connection;
mod connector;
mod data_dir;
mod destination;
mod disk;
mod frame;
mod handshake;
mod id;
mod identity;
mod intake;
mod limits;
mod mutants;
mod peer_link;
#[cfg(feature = "process")]
pub mod process;
mod reactor;
mod reader;
mod refusal;
mod remote;
mod server;
mod server_builder;
mod server_handler;
mod server_state;
mod ticker;
mod unsent;

#[cfg(feature = "tls")]
mod tls;
#[cfg(not(feature = "tls"))]
#[path = "net/no_tls.rs"]
mod tls;

#[cfg(feature = "tracing")]
mod logging;
#[cfg(not(feature = "tracing"))]
#[path = "net/no_logging.rs"]
mod logging;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{InvalidConfig, Members, Node, NodeId, Rng};

pub use address::Address;
pub use data_dir::{DataDirError, owner_of};
pub use disk::accept_old_copy;
pub use frame::PROTOCOL;
pub use id::{ClusterId, Incarnation};
pub use limits::Limits;
#[cfg(feature = "cli")]
pub(crate) use limits::front_max;
#[cfg(feature = "mutants")]
pub use mutants::Bug;
pub use refusal::{Reason, Refused};
pub use remote::{Remote, RemoteBuilder};
pub use server::Server;
#[cfg(feature = "cli")]
pub(crate) use server_builder::BACKLOG;
pub use server_builder::Builder;
#[cfg(feature = "tls")]
pub use tls::{Tls, TlsError};

/// A node that can be reached over the wire: every [`Node`] with serializable messages, requests and responses.
pub trait NetNode:
    Node<
        Message: Serialize + DeserializeOwned,
        Request: Serialize + DeserializeOwned,
        Response: Serialize + DeserializeOwned,
    >
{
}

impl<N> NetNode for N where
    N: Node<
            Message: Serialize + DeserializeOwned,
            Request: Serialize + DeserializeOwned,
            Response: Serialize + DeserializeOwned,
        >
{
}

/// The name of [`NetNode`] in earlier releases.
#[doc(hidden)]
pub use NetNode as Spoken;

/// The name of [`DataDirError`] in earlier releases.
#[doc(hidden)]
pub use DataDirError as PassportError;

/// Why nothing was started, or connected.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting makes no sense.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// The directory is not this node's.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The system failed.
    #[error("{attempt}: {source}")]
    System {
        /// What was tried.
        attempt: String,
        /// What came of it.
        source: io::Error,
    },
}

impl StartError {
    fn system(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { attempt: attempt.into(), source }
    }
}

/// The members that are named, and where each is, in their order: each in a place of its own.
fn node_map(
    nodes: Vec<(NodeId, Address)>,
) -> Result<(Members, Vec<(NodeId, Address)>), InvalidConfig> {
    let members = Members::new(nodes.iter().map(|(id, _)| *id))?;
    let mut places = BTreeMap::new();
    for (id, address) in &nodes {
        if let Some(other) = places.insert(address, id) {
            let both = format!("{address} for {other} and {id}");
            return Err(InvalidConfig::new("nodes", both, "an address of its own for each"));
        }
    }
    let nodes: BTreeMap<_, _> = nodes.into_iter().collect();
    Ok((members, nodes.into_iter().collect()))
}

/// Chance that nothing hangs on: how long connections rest.
fn jitter() -> Rng {
    Rng::from_seed(RandomState::new().hash_one(0))
}
