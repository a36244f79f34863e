//! The interface to a node's on-disk storage engine.
//!
//! A node appends each change to its log and keeps the entry in memory. With an on-disk table, only recent entries stay
//! in memory: when the log grows long, the node [moves](crate::storage::rewrite) its entries to the table and drops
//! them from both the log and memory. Memory usage and startup time are therefore independent of the amount of data.
//!
//! ```text
//!  Store ─▶ log ─▶ memory ── when there is much ──▶ table
//!                    ▲                               ▲
//!  Read ─────────────┴───────── else ────────────────┘
//! ```

use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use cluster::NodeId;

/// A storage engine that provides an on-disk [table](Table) for each node.
pub trait Tables: Send + Sync + 'static {
    /// Opens the table of `node`, or creates an empty table if there is none. A node's table is never open twice at the
    /// same time.
    ///
    /// # Errors
    /// Returns an error of the kind [`io::ErrorKind::InvalidData`] if the table is damaged. The node then replaces the
    /// table if other nodes have copies of its keys. After any other error the node stays down.
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>>;

    /// Replaces the table of `node`, which may be damaged, with an empty table. The default implementation opens the
    /// table and [clears](Table::clear) it.
    ///
    /// # Errors
    /// Returns an error if the table cannot be replaced. The node then stays down.
    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.open(node).inspect(|table| table.clear())
    }

    /// Called before [`create`](Self::create) when the node abandons its table because of `problem`. An implementation
    /// may report the problem and keep the old table for the operator. The default implementation does nothing.
    ///
    /// # Errors
    /// Returns an error if the table cannot be kept. The node then stays down.
    fn set_aside(&self, _node: NodeId, _problem: &str) -> io::Result<()> {
        Ok(())
    }
}

/// An on-disk map from keys to rows, ordered by the bytes of the keys.
///
/// After a crash, the table must contain all rows that were [durable](Self::is_safe), plus a prefix of the later
/// [writes](Self::write), each applied atomically. Only reads may wait for the disk.
///
/// A table that cannot read or write calls [`fail_node`](cluster::store::fail_node) or panics, because the node must
/// not reply without its data.
pub trait Table: Send + Sync {
    /// Returns the row of `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Hints that the node will [get](Self::get) these keys next, in this order. The table may read them concurrently.
    fn prefetch(&self, _keys: &mut dyn Iterator<Item = Vec<u8>>) {}

    /// Returns the keys and rows from `first` onwards in key order.
    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_>;

    /// Starts an atomic batch of writes, in which `None` deletes a row. Reads may return the old rows until the batch
    /// [is durable](Self::is_safe).
    fn write(&self, rows: Vec<(Vec<u8>, Option<Vec<u8>>)>);

    /// Returns `true` if a write would have to wait for earlier writes. The node then postpones writing, unless its
    /// memory is full.
    fn is_busy(&self) -> bool;

    /// Starts making all previous writes durable.
    fn persist(&self);

    /// Returns `true` if the last `persist` has completed, and all writes before it are visible to reads.
    fn is_safe(&self) -> bool;

    /// Stops the node if the table has failed in the background. The node calls this after every batch of inputs, so it must
    /// not block. By default this does nothing.
    fn check(&self) {}

    /// Removes all rows.
    fn clear(&self);
}

/// The storage engine of a [`Config`](crate::Config). Compared by pointer identity.
#[derive(Clone)]
pub(crate) struct AnyTables(pub(crate) Arc<dyn Tables>);

impl PartialEq for AnyTables {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for AnyTables {}

impl fmt::Debug for AnyTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("tables")
    }
}
