//! The network runtime, with a process per node, TCP connections and real disks.
//!
//! Each process runs a [`Server`], which hosts a single node as in the [`threads`](crate::threads) runtime and adds a
//! thread for all connections. Clients use a [`Remote`], which implements [`Port`](crate::Port) over TCP.
//!
//! ```text
//!                     ┌ process of n1 ──────────────────────────────────────────┐
//!  Remote ── request ─▶ Acceptor ── inbox ──▶ Host: Node::handle ── Persist ─▶ journal
//!         ◀─ response ──────────────────────────┘ │                             │
//!                     │                           └─ Send ─▶ PeerLink ──────────┼─ message ─▶ n2's Acceptor
//!  n2's PeerLink ─ message ▶ Acceptor ── inbox ──▶ Host                         │
//!                     └─────────────────────────────────────────────────────────┘
//! ```
//! The thread that runs the node writes outgoing data directly to the sockets, as far as that does not block. The
//! connection thread does everything that may have to wait: it connects, reads, and writes the remaining data to slow
//! peers. It polls all sockets together, so a slow peer delays neither the node nor other peers, and idle connections
//! need no threads. Unauthenticated connections are served last, so that a burst of expensive TLS handshakes cannot
//! starve the traffic between nodes.
//!
//! While the node is idle, the connection thread runs the node inline, which is faster than waking another thread.
//! Boots, syncs and writes stay on the node's own thread, so connections are still handled while the disk is stalled.
//! (A state machine that is slow to apply a command blocks both threads.) A client thread that uses a [helping
//! port](Server::helping_port) runs the node inline in the same way.
//!
//! # Connections
//! A node connects to each peer and sends messages only over that connection. Each pair of nodes therefore has a
//! connection per direction, and each is re-established whenever it is lost. A message is dropped if there is no
//! connection or if the [send buffer is full](Limits::link_max). Every [`Node`] must tolerate such losses. Otherwise,
//! the messages on a connection are delivered once and in order. If a node [ignores
//! duplicates](Node::IGNORES_DUPLICATES), a large message is also dropped while an equal one is in the send buffer, and
//! for 250 ms afterwards.
//!
//! An [`Address`] may contain a host name instead of an IP address. The name is resolved on a separate thread for every
//! connection attempt, so a node that moves is found without a restart. If the name has several IP addresses, they are
//! tried in turn. A failed lookup counts as a failed connection attempt.
//!
//! The connecting side first sends its identity and the id of the node that it expects to reach. The node replies with
//! a refusal frame if the other side belongs to another cluster or [protocol](Node::PATTERN), expects another node, is
//! not a member, or has different [settings](Node::settings). Each refusal is counted by [`Reason`] and logged, as a
//! warning at most once a minute. A client sees the refusal in the error of its call.
//!
//! # The roster
//! The *roster* lists the nodes and their addresses. It starts as the list that a server is [built with](Builder::node).
//! [`Remote::change_roster`] and [`Builder::join`] change it while the cluster runs. Servers store each change in a file
//! named `roster`, and send it to their peers and clients. A server that was down receives the change from the first
//! peer that connects, even if that peer is itself new. Of two concurrent changes of one node, the same change wins
//! everywhere.
//!
//! A forgotten node that has data receives the roster before it is refused. The nodes that a recovery has
//! [forgotten](forget_lost) therefore drop each other when they reach a survivor. In its first start, a recovered node
//! asks the lost nodes, and refuses to run if they still have a majority.
//!
//! The roster decides only which nodes can be reached. The protocol [learns the new list](Node::on_members_changed),
//! and decides separately which nodes vote or hold data.
//!
//! # Disk identity
//! A server with a [directory](Builder::directory) keeps a file named `identity` there. The file holds a random disk
//! id, the history of the node's boots, and the latest *mark* of each peer. A mark consists of the peer's disk id, its
//! boot id, and a counter that advances every second while the peer writes. When two nodes connect, each sends the
//! marks that it has stored for the other.
//!
//! | the node's disk | result |
//! |---|---|
//! | has reached those marks | the node takes part |
//! | was empty, and the peer knew another disk | the node takes part after [`Node::on_disk_replaced`] |
//! | is an old copy | the node stops, and refuses to start in that directory again |
//! | was replaced by another disk in the meantime | as for an old copy, unless the protocol [tracks disks](Node::TRACKS_DISKS) |
//!
//! A node without a directory has no marks. A peer refuses such a node only if the peer has seen a later incarnation
//! since its own start.
//!
//! # Frames
//! This section describes version 4 of the wire protocol. Numbers are little-endian. Every frame begins with a 16-byte
//! header:
//!
//! | bytes | |
//! |---|---|
//! | 0, 1 | `C7 5E` |
//! | 2 | the version, [`PROTOCOL`] |
//! | 3 | the kind |
//! | 4 to 7 | the length of the body in bytes: at most the receiver's [limit](Limits::frame_max), and at most 1024 in the first frame |
//! | 8 to 15 | XXH3 (64 bits) of the body, with bytes 0 to 7 as the seed |
//!
//! The body follows. Except in a refusal, the body uses [postcard's format](https://postcard.jamesmunns.com):
//!
//! | kind | sender | body |
//! |---|---|---|
//! | 1 hello | the connecting side, once, as its first frame | cluster (string), pattern (string), target node (u32), sender's identity, maximum accepted body size (u64). The identity is 0, id (u32), incarnation (u64) and nonce (u64) for a node, or 1 for a client |
//! | 2 welcome | the accepting side, once, as its first frame | incarnation (u64), nonce (u64), maximum accepted body size (u64) |
//! | 3 refusal | either side, as its last frame | a byte for the [`Reason`], then UTF-8 text. The same in every version |
//! | 4 message | a connecting node, after the welcome | [`Node::Message`] |
//! | 5 request | a client, after the welcome | tag (u64), [`Node::Request`] |
//! | 6 response | a node, to a client | tag (u64), then 0 and [`Node::Response`], or 1 and a [`NoAnswer`](crate::NoAnswer) |
//! | 7 farewell | a node that is [shutting down](Server::retire), as its last frame to a client | empty. Unanswered requests had no effect, and never will |
//! | 8 gauges request | a client, after the welcome | tag (u64) |
//! | 9 gauges | a node, to a client | tag (u64), then the name (string) and value (u64) of each of the node's [gauges](Node::gauges) |
//! | 10 mark | a connecting node, after a welcome with a declaration | disk id, incarnation, nonce and counter (u64 each) |
//! | 11 roster | a node, after an extended handshake and after each change | for each node: id (u32), version (u64), whether it is forgotten, and address (string). Peers receive only the changed entries |
//! | 12 roster change | a client, after an extended handshake | [`RosterChange`] |
//! | 13 roster reply | a node, to a client | 0 and the roster (done); 1 (pending), 2 (not yet) or 3 (rejected) and a reason (string); or 4 (denied) |
//! | 14 lineage | a connecting node, if the peer's declaration has the setting `@lineage` | the [`lineage`] of a founded cluster (u64) |
//!
//! The connecting side appends an *extension* to its hello, and the node then appends its own to the welcome. An
//! extension contains the id of the node in the sender's process (optional), the version of that node's roster entry
//! (u64), whether any node may accept the hello, and a *declaration* (optional, only between nodes). A declaration
//! contains the sender's settings, its own mark, the marks that it has stored for the other side, and its [`lineage`].
//! The lineage of a founded cluster travels as the setting `@lineage`, which 7e28fff ignores.
//! Earlier releases refuse an extended hello as garbled. The connecting side then reconnects without the extension, and
//! neither side sends frames of kind 10 or higher.
//!
//! A frame of another version is refused with an error that names both versions. Invalid data closes the connection on
//! which it arrived and has no other effect. So does a frame that keeps arriving at less than 16 KiB in three seconds,
//! because its length may be damaged.
//!
//! # Memory limits
//! All buffered data is charged to a single [budget](Limits::memory_max): partial frames, messages not yet delivered to
//! the node, unanswered requests, and data not yet written to sockets. When the budget is exhausted, messages are
//! dropped and requests are rejected without effect. The server also disconnects the client with the most unread
//! responses or the largest partial frame.
//!
//! Clients can use at most half of a server's budget, because their requests depend on messages between nodes, which
//! also need buffer space.
//!
//! Memory for a body is allocated as the body arrives, never from the declared length. Likewise, the allocation for a
//! sequence is bounded by the bytes received. (Types with an empty encoding, such as `()`, bypass this bound, so a
//! message type must not contain a sequence of them.) The budget does not cover the fixed overhead of a connection,
//! which is a few KiB, or a few tens of KiB with TLS.
//!
//! # Security
//! With `Tls`, both sides present certificates from the same authority, and a node's certificate must be issued for its
//! id and cluster. Without TLS, a server listens only on loopback unless [`insecurely`](Builder::insecurely) is set.
//! Anyone who can connect to such a server can act as a client or as a node. With TLS, `Builder::grant` restricts
//! clients to [roles](crate::Access).
//!
//! # Running as a process
//! With the `process` feature, `process::Stop` waits for SIGTERM so that the server can [shut down
//! gracefully](Server::retire), and `process::HealthServer` serves liveness, readiness and metrics over HTTP.
//!
//! # Limitations
//! - An old copy of a directory may go undetected if it is less than about a second old, or if the node connects only
//!   to peers that have not seen it since the copy was made.
//! - A node that has moved is found only after its name resolves to the new address, and the system's resolver may
//!   cache the old address for a while.

mod address;
mod client;
mod error;
mod id;
mod identity;
mod limits;
pub(crate) mod mutants;
mod node;
pub(crate) mod node_list;
#[cfg(feature = "process")]
pub mod process;
mod refusal;
mod roster;
mod server;
mod transport;
mod versions;

#[cfg_attr(not(feature = "tracing"), allow(unused_variables, clippy::if_same_then_else))]
mod logging;

#[cfg(doc)]
use crate::Node;

pub use address::Address;
pub use client::remote::{Remote, RemoteBuilder};
pub use error::StartError;
pub use id::{ClusterId, Incarnation};
pub use identity::data_dir::{DataDirError, owner_of};
pub use identity::disk::accept_old_copy;
pub use identity::lineage;
pub use limits::Limits;
#[cfg(feature = "cli")]
pub(crate) use limits::front_max;
#[cfg(feature = "mutants")]
pub use mutants::Bug;
pub use node::NetNode;
pub use node_list::parse_nodes;
pub use refusal::{Reason, Refused};
pub use roster::change::{RosterChange, RosterError};
pub use roster::file::forget_lost;
pub use server::builder::Builder;
pub use server::handle::Server;
pub(crate) use server::promotion;
pub use transport::frame::PROTOCOL;
#[cfg(feature = "cli")]
pub(crate) use transport::tagged::{LINK_GAUGE, link_gauge};
#[cfg(feature = "tls")]
pub use transport::tls::{Tls, TlsError};
#[cfg(feature = "cli")]
pub(crate) use {
    identity::data_dir::{check_pattern, check_unused, is_log},
    identity::skips::Skips,
    identity::succession::Succession,
    server::recovery::read_succession,
    server::recovery::store_succession,
    server::startup::advise,
};

#[doc(hidden)]
pub use crate::compat::net::{PassportError, Spoken};
