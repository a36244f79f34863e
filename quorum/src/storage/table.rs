//! Where a node keeps what need not be in memory.
//!
//! A node writes each change to its log, and holds it in memory. With a table it does so only for a while: when the log
//! is long, it [moves](crate::storage::rewrite) what it holds to the table, and drops both. So neither its memory nor the time that it
//! takes to start depends on how much it keeps.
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

/// Gives each node its [table](Table).
pub trait Tables: Send + Sync + 'static {
    /// That of `node`, as it was left; an empty one, if there is none. It is opened once at a time.
    ///
    /// # Errors
    /// Returns an error of the kind [`io::ErrorKind::InvalidData`] if the table is damaged. The node then replaces the table
    /// if other nodes have copies of its keys. After any other error the node stays down.
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>>;

    /// Opens an empty table for `node` in place of the existing one, which may be damaged. By default this opens the table
    /// and [clears](Table::clear) it.
    ///
    /// # Errors
    /// Returns an error if the table cannot be replaced. The node then stays down.
    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.open(node).inspect(|table| table.clear())
    }

    /// Called before [`create`](Self::create) when the node gives up its table because of `problem`. An implementation may
    /// report the problem and keep the old table for the operator. By default this does nothing.
    ///
    /// # Errors
    /// Returns an error if the table cannot be kept. The node then stays down.
    fn set_aside(&self, _node: NodeId, _problem: &str) -> io::Result<()> {
        Ok(())
    }
}

/// Rows by key, on a disk, in the order of their keys' bytes.
///
/// After a crash there are all rows that were [safe](Self::is_safe), and of later [writes](Self::write) some first
/// ones, each whole. No call waits for the disk, but for reads.
///
/// A table that cannot read or write calls [`fail_node`](cluster::store::fail_node) or panics, because the node must not
/// answer without its data.
pub trait Table: Send + Sync {
    /// The row of `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// A hint: the node [gets](Self::get) these keys next, in this order. The table may read them concurrently.
    fn prefetch(&self, _keys: &mut dyn Iterator<Item = Vec<u8>>) {}

    /// The rows from there on, each with its key.
    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_>;

    /// Begins to put these rows in place of those with their keys, or nothing: all or none of them. They may be read as they
    /// were until all [is safe](Self::is_safe).
    fn write(&self, rows: Vec<(Vec<u8>, Option<Vec<u8>>)>);

    /// Whether a write would have to wait for earlier ones. The node writes later then, unless its memory is full.
    fn is_busy(&self) -> bool;

    /// Begins to make all that was written safe from crashes.
    fn persist(&self);

    /// Whether that is done, and all can be read that was written before.
    fn is_safe(&self) -> bool;

    /// Stops the node if the table has failed in the background. The node calls this after every batch of inputs, so it must
    /// not block. By default this does nothing.
    fn check(&self) {}

    /// Removes all rows.
    fn clear(&self);
}

/// What a [`Config`](crate::Config) holds. Two are equal if they are the same.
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
