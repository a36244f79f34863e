//! The interface to durable storage, and the built-in store. Users reach these items through `cluster::store`.

mod files;
#[cfg(feature = "journal")]
mod high_water;
#[cfg(feature = "journal")]
mod journal;
pub(crate) mod remedy;
#[cfg(feature = "journal")]
mod watch;

use crate::PersistCount;

pub use files::{WatchedFile, restrict_to_owner};
#[cfg(feature = "net")]
pub(crate) use high_water::check_not_emptied;
#[cfg(feature = "journal")]
#[doc(hidden)]
pub use high_water::expect_new_journal;
#[cfg(feature = "journal")]
pub use journal::{Journal, RECORD_MAX, journals_in};
#[doc(hidden)]
pub use remedy::remedy_for;

/// The node metadata file in a server's data directory, which identifies the node.
#[cfg(feature = "net")]
pub(crate) const NODE_FILE: &str = "passport";
/// The process that holds the lock on this file owns the data directory.
#[cfg(feature = "net")]
pub(crate) const NODE_LOCK: &str = "passport.lock";

/// The records of a single node, open for appending. A store has a single owner, and every call may block.
///
/// Each implementation provides its own function that opens the store and returns it together with the existing records
/// ([`Opened`]). The runtime opens the store when the node boots, and drops the store when the node dies, which can
/// happen at any time.
///
/// Every store must provide the following guarantees, which are numbered as in [`conformance::Promise`](crate::store::conformance::Promise):
///
/// 1. **Durability.** Records appended before a [`sync`](Store::sync) that returned `Ok` survive any crash or power
///    loss. So do the records that were returned when the store was opened.
/// 2. **Order.** Records are returned in append order and without duplicates, however often the store is reopened.
/// 3. **No gap.** A crash may lose only a suffix of the unsynced records, and forgetting may remove only a prefix of
///    the records.
/// 4. **Nothing invented.** Only records that were appended are returned, and they are unchanged.
/// 5. **Forgetting keeps needed records.** After [`forget`](Store::forget), the given record and all later records
///    remain.
/// 6. **Poison.** After a failed append or sync, all appends and syncs fail until the store is reopened, because the
///    contents of the disk are unknown after a failed `fsync` (Rebello et al., "Can Applications Recover from fsync
///    Failures?", USENIX ATC 2020).
pub trait Store<R>: Send {
    /// Appends `record`. The store may buffer the record in memory until the next sync.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the record was not accepted. Records appended since the last sync may then be lost.
    fn append(&mut self, record: R) -> Result<(), StoreError>;

    /// Blocks until all appended records are durable.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the sync fails. All, some or none of the records appended since the last sync may
    /// then survive.
    fn sync(&mut self) -> Result<(), StoreError>;

    /// Allows the store to discard all records older than record number `before`, which is already durable.
    ///
    /// Records are numbered from 1, starting when the store was opened. Records that existed before then may be
    /// discarded too. The store may discard records immediately, later or never.
    ///
    /// # Errors
    /// Returns a [`StoreError`], with the same consequences as a failed sync.
    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError>;

    /// Reports a failure that the store has detected in the background, such as a deleted file.
    ///
    /// The runtime calls this method after every batch, including batches that append nothing, so it must not block.
    /// The default implementation returns `Ok`.
    ///
    /// # Errors
    /// Returns the failure. The node then stops.
    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Closes the store cleanly and makes all appended records durable.
    ///
    /// If possible, the store also records enough information to detect, when it is next opened, that the disk has lost
    /// data. This method is not called when a node crashes; the store is simply dropped. The default implementation
    /// calls [`sync`](Store::sync).
    ///
    /// # Errors
    /// Returns a [`StoreError`], with the same consequences as a failed sync.
    fn close(mut self: Box<Self>) -> Result<(), StoreError> {
        self.sync()
    }
}

/// Stops the node that is running on this thread, because storage that the node accesses directly has failed.
///
/// This function unwinds the stack without calling the panic hook. In the threaded runtime and in a server, the node
/// then goes down as if its [`Store`] had returned [`StoreError::Failed`], and no pending effects are executed.
/// Elsewhere this behaves like a panic with a [`StoreError`] as the payload.
pub fn fail_node(because: String) -> ! {
    std::panic::resume_unwind(Box::new(StoreError::Failed { because }))
}

/// The result of opening a store: the store and its records, oldest first.
pub type Opened<S, R> = Result<(S, Vec<R>), OpenError>;

impl<R, S: Store<R> + ?Sized> Store<R> for Box<S> {
    fn append(&mut self, record: R) -> Result<(), StoreError> {
        (**self).append(record)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        (**self).sync()
    }

    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError> {
        (**self).forget(before)
    }

    fn check(&self) -> Result<(), StoreError> {
        (**self).check()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        S::close(*self)
    }
}

/// The error returned when a store cannot be opened.
///
/// The contents of the store are unchanged, apart from routine recovery such as truncating an incomplete write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Durable records are damaged, missing or in an unknown format. Continuing without them would break a promise that
    /// the node has made.
    #[error("{place}: {problem}")]
    Corrupt {
        /// The location of the damage: a file and byte offset, or a record.
        place: String,
        /// A description of the damage, including the expected content.
        problem: String,
    },
    /// A system call failed, or another process has the store open. It is safe to retry.
    #[error("cannot open the store: {because}")]
    Failed {
        /// The failed operation and its error.
        because: String,
    },
}

/// The error returned when a store has failed and accepts no more writes.
///
/// The owner must not rely on its earlier writes. It must reopen the store and restart from the returned records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// This append or sync failed.
    #[error("{because}; the store rejects all writes until it is reopened")]
    Failed {
        /// The failed operation and its error.
        because: String,
    },
    /// An earlier append or sync failed. This call had no effect.
    #[error("nothing was done because of an earlier failure: {because}")]
    Poisoned {
        /// The earlier failed operation and its error.
        because: String,
    },
}
