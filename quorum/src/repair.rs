//! How a replica gets what it lacks, without an operator.
//!
//! | the replica | gets it by |
//! |---|---|
//! | missed a write | [`hints`], which the coordinator keeps for it and [hands off](handoff) |
//! | missed the hint, too | [`anti_entropy`]: replicas compare their keys in the background |
//! | lost its disk | a [`rebuild`] from the other replicas |
//!
//! Once all replicas have a deletion, they drop its [tombstone](tombstones).

pub(crate) mod anti_entropy;
mod handoff;
pub(crate) mod hints;
pub(crate) mod rebuild;
pub(crate) mod tombstones;
