//! The storage of an openraft node. The log and the vote survive a crash, but the state machine does not.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ::cluster::DiskFault;
use ::openraft::LogId;
use tokio::time::sleep;

use crate::registers::{Replica, Write};

use super::Types;
use super::adapter::{Application, Durability, Log, Memory, Record, lock};

/// The liveness flag of one incarnation of a node. Once the incarnation has ended, its remaining tasks have no effect.
#[derive(Clone, Debug, Default)]
pub(super) struct Incarnation(Arc<AtomicBool>);

impl Incarnation {
    pub(super) fn end(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// An in-memory disk. A completed write is durable across incarnations. A write that is in progress when the
/// incarnation ends is lost entirely.
#[derive(Clone, Default)]
pub(super) struct Disk {
    log: Arc<Mutex<Memory<Types>>>,
    committed: Arc<Mutex<Option<LogId<u64>>>>,
    fault: Arc<Mutex<DiskFault>>,
}

/// The interval at which a stalled write checks whether it can proceed.
const STALL: Duration = Duration::from_millis(5);

impl Disk {
    /// Sets the disk's fault. Torn writes need no handling: recovery would truncate them, and this disk never stores a
    /// partial write.
    pub(super) fn set_fault(&self, fault: DiskFault) {
        *lock(&self.fault) = fault;
    }

    /// Opens the log for a new incarnation.
    pub(super) fn open(&self, incarnation: Incarnation) -> Log<Types, Writer> {
        Log::new(Arc::clone(&self.log), Writer { disk: self.clone(), incarnation })
    }
}

/// The access of one incarnation to its disk.
#[derive(Clone)]
pub(super) struct Writer {
    disk: Disk,
    incarnation: Incarnation,
}

impl Durability<Types> for Writer {
    async fn write(
        &self,
        memory: &Mutex<Memory<Types>>,
        records: impl Iterator<Item = Record<Types>> + Send,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let slow = lock(&self.disk.fault).slow;
        if !slow.is_zero() {
            sleep(slow).await;
        }
        while lock(&self.disk.fault).stalled {
            sleep(STALL).await;
        }
        // Take the lock before checking liveness, so that a dying incarnation cannot write after its successor.
        let mut memory = lock(memory);
        if self.incarnation.is_over() {
            return Err(io::Error::other("the process is dead"));
        }
        if lock(&self.disk.fault).full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        memory.apply(records);
        done(Ok(()));
        Ok(())
    }

    fn save_committed(&self, committed: Option<LogId<u64>>) {
        // The committed index need not survive a crash, so do not wait for the disk.
        *lock(&self.disk.committed) = committed;
    }

    fn read_committed(&self) -> Option<LogId<u64>> {
        *lock(&self.disk.committed)
    }
}

/// The registers of one incarnation of a node.
pub(super) type Registers = Arc<Mutex<Replica>>;

impl Application<Types> for Registers {
    fn apply(&mut self, id: LogId<u64>, write: Option<Write>) {
        lock(self).apply((id.leader_id.term, id.leader_id.node_id, id.index), write);
    }
}
