//! The client side: connections to all nodes of a cluster.

pub(crate) mod channel;
pub(crate) mod channel_table;
pub(crate) mod remote;
pub(crate) mod roster_client;
