//! The Redis protocol in front of a store.
//!
//! Any Redis client (`redis-cli`, `redis-benchmark`, a client library) can connect to a [`Server`], which hands the
//! commands, as data, to a [`Store`]:
//!
//! ```text
//!  client ── bytes ─▶ ┌────────────────┐ ── a Pipeline a client: [Command, …] ─▶ Store::carry_out_all
//!  client ── bytes ─▶ │ a few threads  │
//!         ◀─ bytes ── └────────────────┘ ◀─ a Reply to each command ───────────
//! ```
//! Commands of one connection are carried out in the order in which they arrive. Commands that arrive together, on any
//! connections, are handed over together: a replicated store can put those of all clients into one log entry
//! ([`together`]), and one that asks other machines for each key can ask for many at once ([`side_by_side`]).
//!
//! One thread at a time waits for all sockets. When some are ready, the next thread takes over the waiting, and the
//! first reads the requests, has the store carry them out, and writes the replies ("Leader/Followers", Schmidt et al.,
//! 2000). So a lone request never changes threads. The last thread does not wait for the store: it accepts clients,
//! answers what needs no store, and queues the rest for the thread that comes back first.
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
//! # What is spoken
//! RESP, versions 2 and 3 ([specification](https://redis.io/docs/latest/develop/reference/protocol-spec/)):
//! arrays of strings, and commands typed as a line, with quotes as Redis reads them.
//!
//! The store carries out the commands that [`Command`] lists, and those of Redis that it [names](Store::OWN). The
//! server answers `PING`, `ECHO`, `QUIT`, `RESET`, `INFO`, `ROLE`, `SELECT 0`, and as much of `HELLO`, `AUTH`,
//! `CLIENT`, `COMMAND` and `CONFIG GET` as the usual client libraries need.
//!
//! An unknown command, or one with wrong arguments, gets an error in Redis's words, and the connection goes on. Clients
//! may have sent more without waiting for that, so what depends on the refused command is refused too. Bytes that are
//! no request end the connection, with an error that says why.
//!
//! A store that [transacts](Store::TRANSACTS) gets the commands between `MULTI` and `EXEC` as one [`Transaction`].
//!
//! # What is bounded
//! - [`Limits`] bound the connections, the length of a request and the number of its words. A word takes memory as it
//!   arrives, not by its announced length. Nested arrays, which no command has, are refused unread.
//! - A reply of several values holds no more than [`REPLY_MAX`]. Once the replies to one client hold as much, its next
//!   commands wait until these are written.
//! - Meanwhile its requests are buffered, up to [`BACKLOG_MAX`], so that it can send a long pipeline before it reads.
//!   No other client waits for it.
//! - A transaction is refused at the command that exceeds [`TRANSACTION_MAX`].
//! - After `QUIT`, or an error that ends the connection, a client has 2 s to read the last replies. What it still sends
//!   is dropped, up to 256 MiB.
//! - While [as many threads](Limits::threads) as may use the store do, only clients that need it wait.
//!
//! # What is not here
//! Subscriptions, blocking commands, types other than strings, passwords and TLS:
//! any client that can connect may do everything, so a listener belongs on loopback or in a network of its own.

mod buffer;
mod command;
mod concurrent;
mod connection;
mod connections;
mod dispatcher;
mod info;
mod pattern;
mod pipeline;
mod queue;
mod reply;
mod request;
mod scan;
mod server;
mod table;
mod transaction;

use std::time::Duration;

pub use command::{Command, Condition, integer, time_to_live};
pub use concurrent::side_by_side;
pub use info::about_server;
pub use pattern::matches;
#[doc(hidden)]
pub use pipeline::Pipeline as Turn;
pub use pipeline::{Pipeline, together};
pub use reply::{Answer, Reply};
pub use scan::{Scan, prefix};
pub use server::{Limits, Server};
pub use transaction::Transaction;

/// The most bytes that one reply of several values holds. A store refuses more with [`Reply::too_long`]: a short
/// request could name a long value many times. Also, how much the replies to one client hold before they are
/// [full](Pipeline::is_full).
pub const REPLY_MAX: usize = 8 << 20;

/// The most bytes of requests that are buffered for a client whose unread replies have reached [`REPLY_MAX`]. If it
/// then reads nothing for 2 s, its connection ends with an error.
pub const BACKLOG_MAX: usize = 64 << 20;

/// The most memory, in bytes, that the watched keys and the queued commands of one connection may hold.
pub const TRANSACTION_MAX: usize = 16 << 20;

/// The version of Redis that clients are told: commands and replies are as there, as far as a store serves them. Client
/// libraries then ask for nothing that came later.
pub const VERSION: &str = "7.0.0";

/// The longest turn: a client with more to ask then [gives way](Pipeline::give_way), so that the clients that are
/// served with it get their answers.
pub const TURN_MAX: Duration = Duration::from_millis(10);

/// The store that a [`Server`] serves: it carries out commands.
pub trait Store: Send + Sync + 'static {
    /// What the store keeps for each connection: the client's settings, say.
    type Session: Default + Send;

    /// The Redis commands that this store serves beyond those of [`Command`], in capitals: they come as
    /// [`Command::Own`].
    const OWN: &'static [&'static str] = &[];

    /// Those of its [own](Self::OWN) commands that may take seconds, such as `KEYS`. Clients that ask for one are served
    /// one after the other by a separate thread, so that the other clients do not wait.
    const SLOW: &'static [&'static str] = &[];

    /// Whether this store carries out transactions: see [`Transaction`]. If not, they are refused as a whole.
    const TRANSACTS: bool = false;

    /// Whether requests are gathered into few large batches: for a store that writes to a disk or asks other machines,
    /// which costs about as much for many commands as for one. While the store works, new requests then wait until they
    /// are from as many clients as it works for, until it is done, or [for so long](Limits::gathering_max).
    const GATHERS: bool = false;

    /// About how many bytes of one client's requests go into one turn. More are better for [`side_by_side`], which
    /// waits for the last commands at the end of each turn.
    const TURN_BYTES: usize = 64 << 10;

    /// Takes the commands of `pipeline` one by one, carries them out, and replies to each, in their order. It may
    /// block. Where it gives no reply, the client gets an error.
    fn carry_out(&self, pipeline: &mut Pipeline<Self::Session>);

    /// Carries out the commands of several clients, which are concurrent: any order between clients will do. By
    /// default, one client after the other. If it panics, the connections of all these clients end.
    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<Self::Session>]) {
        for pipeline in pipelines {
            self.carry_out(pipeline);
        }
    }

    /// The answer to `INFO`: lines `name:value`, under headings `# Name`. It may block: one call serves all clients
    /// that have asked by then, and no others wait for it.
    fn info(&self) -> String;
}
