//! The server side: a node with its listener, its links to peers and its directory.
//!
//! Most of this module does not depend on the type of the node, so that it is compiled only once. It reaches the node
//! through the traits in [`hosted`].

pub(crate) mod acceptor;
pub(crate) mod awaitable;
pub(crate) mod builder;
pub(crate) mod founders;
pub(crate) mod founding;
pub(crate) mod handle;
pub(crate) mod handler;
pub(crate) mod hosted;
pub(crate) mod intake;
pub(crate) mod launch;
pub(crate) mod one_way;
pub(crate) mod peer_link;
pub(crate) mod peer_table;
pub(crate) mod peer_transport;
pub(crate) mod promotion;
pub(crate) mod reception;
pub(crate) mod recovery;
#[cfg(feature = "process")]
pub(crate) mod request_metrics;
pub(crate) mod rivals;
pub(crate) mod roles;
pub(crate) mod roster_keeper;
pub(crate) mod roster_task;
pub(crate) mod running;
pub(crate) mod session;
pub(crate) mod startup;
pub(crate) mod state;
pub(crate) mod ticker;
pub(crate) mod unlisted;
pub(crate) mod unsent;
