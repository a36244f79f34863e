//! Durable storage for a node's records.
//!
//! A [`Store`] is an append-only list of records that outlives its process. A runtime with a store for each node
//! ([`Threads::start_on`](crate::threads::Threads::start_on)) executes a batch in four steps. It appends the records
//! that the node persisted, releases the effects that are not gated, syncs once, and then releases the gated effects.
//!
//! [`Journal`] is the built-in store: a write-ahead log in checksummed files, based on the `wal` crate. It requires the
//! feature `journal`, which is enabled by default so that durability needs no other dependency. To test a custom store,
//! run [`conformance`] against it.

pub use crate::runtime::store::*;
#[cfg(not(cluster_no_simulator))]
#[doc(inline)]
pub use crate::simulation::conformance;
