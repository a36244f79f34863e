//! The server side: a node with its listener, its links to peers and its directory.

pub(crate) mod acceptor;
pub(crate) mod awaitable;
pub(crate) mod builder;
pub(crate) mod handle;
pub(crate) mod handler;
pub(crate) mod intake;
pub(crate) mod peer_link;
pub(crate) mod peer_table;
pub(crate) mod roles;
pub(crate) mod roster_keeper;
pub(crate) mod session;
pub(crate) mod state;
pub(crate) mod ticker;
pub(crate) mod unsent;
