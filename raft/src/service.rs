//! A Raft node for long-running services, and its client.
//!
//! A [`Service`] does everything that a [`Raft`](crate::Raft) node does. In addition, it serves
//! [watches](Client::watch) and [online backups](Client::backup), and runs [durable machines](crate::durable).
//!
//! With a [`StateMachine`](crate::StateMachine), both node types store and send the same bytes. Either type can
//! therefore replace the other, one node at a time, and a [`Handle`](crate::Handle) can connect to both.

mod client;
mod embed;
mod lookup;
mod node;
mod port;
mod protocol;
mod timed_port;
mod watch;
mod watchers;

pub use client::Client;
pub use node::Service;
pub use protocol::{Applied, ServiceReply, ServiceRequest};
pub use watch::{Watch, WatchError};

pub use crate::durable::message::MachineMessage;
