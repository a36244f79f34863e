//! A Redis protocol (RESP) server for any key-value store.
//!
//! Implement [`Store`] and pass it to a [`Server`]. Any Redis client (`redis-cli`, `redis-benchmark`, a client library)
//! can then connect.
//!
//! ```
//! use std::net::{Ipv4Addr, TcpListener};
//! use resp::{Command, Limits, Pipeline, Reply, Server, Store};
//!
//! /// Every key has its own name as its value.
//! struct Echo;
//!
//! impl Store for Echo {
//!     type Session = ();
//!
//!     fn carry_out(&self, pipeline: &mut Pipeline<()>) {
//!         while let Some(command) = pipeline.take() {
//!             pipeline.reply(match command {
//!                 Command::Get(key) => Reply::Bytes(key),
//!                 _ => Reply::err("it only reads"),
//!             });
//!         }
//!     }
//!
//!     fn info(&self) -> String {
//!         String::new()
//!     }
//! }
//!
//! let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
//! let server = Server::start(Echo, listener, Limits::default())?;
//! println!("redis-cli -p {} get sky", server.addr().port());
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! # How it works
//! The server parses requests into commands and passes them to the store:
//!
//! ```text
//!  client ── bytes ─▶ ┌────────────────┐ ── a Pipeline a client: [Command, …] ─▶ Store::carry_out_all
//!  client ── bytes ─▶ │ a few threads  │
//!         ◀─ bytes ── └────────────────┘ ◀─ a Reply to each command ───────────
//! ```
//!
//! The commands of one connection are executed in the order in which they arrive. Commands that arrive at the same
//! time, on any connections, are passed to the store as one batch. A replicated store can put the commands of all
//! clients into one log entry ([`together`]). A store that contacts other machines for each key can run many commands
//! concurrently ([`side_by_side`]). The part of a client's pipeline that one call to the store processes is a *turn*.
//!
//! One thread at a time polls all sockets. When sockets become ready, the next thread takes over polling, while the
//! first thread reads the requests, calls the store and writes the replies ("Leader/Followers", Schmidt et al., 2000).
//! A single request is therefore never handed to another thread. The last free thread does not call the store. It
//! accepts clients, answers requests that do not need the store, and queues the rest for the first thread that becomes
//! free. For a fast store that [gathers](Store::GATHERS) requests, the next thread takes over only if the first thread
//! has not returned after a short delay.
//!
//! # Protocol support
//! The server supports RESP versions 2 and 3
//! ([specification](https://redis.io/docs/latest/develop/reference/protocol-spec/)). A request is an array of bulk
//! strings, or an inline command with Redis's quoting rules.
//!
//! The store executes the commands listed in [`Command`] and any [additional commands](Store::OWN) that it declares.
//! The server itself answers `PING`, `ECHO`, `QUIT`, `RESET`, `INFO`, `ROLE`, `SELECT 0`, and the parts of `HELLO`,
//! `AUTH`, `CLIENT`, `COMMAND` and `CONFIG GET` that common client libraries need.
//!
//! An unknown command or invalid arguments produce Redis's error message, and the connection stays open. The client may
//! already have pipelined further requests, so requests that depend on the rejected command are rejected too. A
//! protocol error closes the connection after an error reply that gives the reason.
//!
//! A store that [supports transactions](Store::TRANSACTS) receives the commands between `MULTI` and `EXEC` as one
//! [`Transaction`].
//!
//! # Limits
//! - [`Limits`] bounds the number of connections, the length of a request and the number of words (command name and
//!   arguments) in a request. Memory is allocated as data arrives, not for the announced length. Nested arrays, which
//!   no command uses, are rejected without being parsed.
//! - A multi-value reply is limited to [`REPLY_MAX`] bytes. Once the unsent replies to a client reach that size, the
//!   client's next commands wait until the replies are written.
//! - In the meantime, up to [`BACKLOG_MAX`] bytes of requests are buffered, so that a client can send a long pipeline
//!   before it reads. Other clients are not delayed.
//! - A transaction is rejected at the command that exceeds [`TRANSACTION_MAX`].
//! - After `QUIT` or an error that closes the connection, a client has 2 s to read the last replies. Up to 256 MiB of
//!   further input is discarded.
//! - While all [threads](Limits::threads) that may call the store are busy, only clients that need the store wait.
//!
//! # Access control
//! By default, any client that can connect has full access, so listen only on loopback or on a private network.
//! [`Server::start_with`] can require a password and, with the feature `tls`, encryption. See [`Security`].
//!
//! # Not supported
//! There are no subscriptions, blocking commands, data types other than strings, or users other than `default`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod batches;
mod buffer;
mod command;
mod concurrent;
mod connection;
mod connections;
mod dispatcher;
mod errors;
mod handover;
mod heartbeat;
mod info;
mod limits;
mod options;
mod pattern;
mod pipeline;
mod queue;
mod reply;
mod request;
mod scan;
mod security;
mod server;
mod stream;
mod table;
mod transaction;
mod typed;

use std::time::Duration;

pub use command::Command;
pub use concurrent::side_by_side;
pub use heartbeat::Heartbeat;
pub use info::about_server;
pub use limits::Limits;
pub use options::{Condition, ExpireIf, Expiry, float, integer};
pub use pattern::matches;
#[doc(hidden)]
pub use pipeline::Pipeline as Turn;
pub use pipeline::{Pipeline, together};
pub use reply::{Answer, Reply};
pub use scan::{Scan, prefix};
pub use security::Security;
pub use server::Server;
pub use table::OPTIONAL_COMMANDS;
pub use transaction::Transaction;
pub use typed::{Eval, TypedCommand};

/// The maximum size of a multi-value reply, in bytes. A store rejects larger replies with [`Reply::too_long`], because
/// a short request could name a large value many times. This is also the size at which a client's reply buffer is
/// [full](Pipeline::is_full).
pub const REPLY_MAX: usize = 8 << 20;

/// The maximum number of request bytes that are buffered for a client whose unread replies have reached [`REPLY_MAX`].
/// If the backlog is full and the client reads nothing for 2 s, the connection closes with an error.
pub const BACKLOG_MAX: usize = 64 << 20;

/// The maximum memory for the watched keys and the queued commands of one connection, in bytes.
pub const TRANSACTION_MAX: usize = 16 << 20;

/// The Redis version that is reported to clients. Supported commands behave as in this version, and client libraries
/// avoid newer features.
pub const VERSION: &str = "7.0.0";

/// The maximum duration of a turn. After this time, a client with more commands [yields](Pipeline::give_way), so that
/// the other clients in the same batch get their replies.
pub const TURN_MAX: Duration = Duration::from_millis(10);

/// The backend of a [`Server`], which executes the commands.
pub trait Store: Send + Sync + 'static {
    /// The store's per-connection state, such as the client's settings.
    type Session: Default + Send;

    /// The upper-case names of the commands that this store supports in addition to those in [`Command`]. The store
    /// receives them as [`Command::Own`].
    const OWN: &'static [&'static str] = &[];

    /// The [additional commands](Self::OWN) that may take seconds, such as `KEYS`. A separate thread serves clients
    /// that send such a command, one client at a time, so that other clients are not delayed.
    const SLOW: &'static [&'static str] = &[];

    /// Whether this store supports transactions (see [`Transaction`]). If not, every transaction is rejected as a
    /// whole.
    const TRANSACTS: bool = false;

    /// Whether to gather requests into fewer, larger batches. This suits a store that writes to a disk or contacts
    /// other machines, where a batch costs about as much as a single command.
    ///
    /// While the store is busy, new requests wait until as many clients are waiting as are being served, until the
    /// store finishes, or until a [timeout](Limits::gathering_max) expires.
    ///
    /// Batches of 128 or more clients overlap only if the machine has a core for each batch and one more. The timeout
    /// lifts this limit while the store is busy, but not while the server is only writing replies.
    ///
    /// While the store is busy, the server may also delay reading new requests, which saves thread wake-ups. The delay
    /// is a millisecond plus 5 µs for each client of the last batch, and never exceeds the timeout. If the last call to
    /// the store took longer than the delay, the server delays reading only while requests are already waiting.
    const GATHERS: bool = false;

    /// The approximate number of request bytes per client in one turn. A larger value suits [`side_by_side`], which
    /// waits for the slowest commands at the end of each turn.
    const TURN_BYTES: usize = 64 << 10;

    /// Takes the commands from `pipeline`, executes them, and replies to each in order. This method may block. The
    /// client receives an error for each command that is left without a reply.
    fn carry_out(&self, pipeline: &mut Pipeline<Self::Session>);

    /// Executes the commands of several clients. Commands of different clients are concurrent and may run in any order.
    /// The default implementation serves one client after another. If this method panics, the connections of all these
    /// clients are closed.
    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<Self::Session>]) {
        for pipeline in pipelines {
            self.carry_out(pipeline);
        }
    }

    /// Returns the text of the `INFO` reply: `name:value` lines under `# Name` headings. This method may block without
    /// delaying other clients. One call serves all clients that are waiting for `INFO`.
    fn info(&self) -> String;
}

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
