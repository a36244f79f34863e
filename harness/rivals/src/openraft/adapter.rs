//! The openraft traits, implemented once for the failure suite and the benchmarks. This module is not a stable API.
//!
//! | type | parameter | failure suite | `net` benchmark | `replicate` benchmark |
//! |---|---|---|---|---|
//! | [`Log`] | [`Durability`] | a disk with faults | a write-ahead log | [`Volatile`] |
//! | [`StateMachine`] | [`Application`] | registers | a key-value map | no state |
//! | [`Network`] | [`Transport`] | calls with faults | TCP | direct calls |
//!
//! All parameters are dispatched statically, and commands are moved, so the adapter does not slow openraft down.

mod log;
mod machine;
mod network;

use std::io::Cursor;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ::openraft::{EmptyNode, Entry, RaftTypeConfig, StorageError};

pub use log::{Durability, Log, Memory, Record, Volatile};
pub use machine::{Application, StateMachine};
pub use network::{Network, Request, Response, Transport};

/// An openraft type configuration that the adapter supports. Only the command type varies.
pub trait TypeConfig:
    RaftTypeConfig<
        D: Clone,
        R = (),
        NodeId = u64,
        Node = EmptyNode,
        Entry = Entry<Self>,
        SnapshotData = Cursor<Vec<u8>>,
    >
{
}

/// The result of a storage operation.
pub type StorageResult<T> = Result<T, StorageError<u64>>;

/// Locks `mutex`, ignoring poisoning.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
