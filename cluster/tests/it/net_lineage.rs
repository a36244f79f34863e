//! Restored clusters refuse the nodes of the old cluster.
