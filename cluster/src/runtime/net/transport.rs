//! Connections, frames and the event loop, which servers and clients share.

pub(crate) mod budget;
pub(crate) mod connection;
pub(crate) mod connector;
pub(crate) mod connectors;
pub(crate) mod context;
pub(crate) mod counters;
pub(crate) mod destination;
mod duplicates;
pub(crate) mod frame;
pub(crate) mod handshake;
pub(crate) mod reactor;
pub(crate) mod reader;
pub(crate) mod tagged;

#[cfg_attr(not(feature = "tls"), path = "transport/no_tls.rs")]
pub(crate) mod tls;
