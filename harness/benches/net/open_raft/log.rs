//! The log and vote of a node, stored in memory and in the same write-ahead log that `raft` uses.

use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use anyhow::Context;
use cluster::store::{Journal, Store as _};
use openraft::{Entry, EntryPayload};
use rivals::openraft::adapter::{Durability, Log, Memory, Record, lock};

use super::map::Types;

/// The segment size of the write-ahead log in bytes, as in `raft`.
const SEGMENT: u64 = 8 << 20;

/// A batch of records, with the callback to invoke once they are durable.
struct Write {
    records: Vec<Record<Types>>,
    done: Box<dyn FnOnce(io::Result<()>) + Send>,
}

/// The queue of the thread that writes the journal.
#[derive(Clone)]
pub(super) struct Disk(Sender<Write>);

/// Opens or creates the log in `directory`.
pub(super) fn open(directory: &Path) -> anyhow::Result<Log<Types, Disk>> {
    let files = wal::Os::open(directory).context("cannot open the log directory")?;
    let options = Journal::<Record<Types>>::options().segment_bytes(SEGMENT);
    let (journal, records) = Journal::open_in(files, options)?;
    let mut memory = Memory::default();
    memory.apply(records);
    let (disk, writes) = channel();
    std::thread::Builder::new().name("disk".into()).spawn(|| write_batches(journal, writes))?;
    Ok(Log::new(Arc::new(Mutex::new(memory)), Disk(disk)))
}

/// Writes and syncs each incoming batch. openraft waits for each write before submitting the next, so writes cannot be
/// coalesced. Measurements show that writing on openraft's threads is no faster.
fn write_batches(mut journal: Journal<Record<Types>>, writes: Receiver<Write>) {
    for Write { records, done } in writes {
        let taken = records.into_iter().try_for_each(|record| journal.append(record));
        done(taken.and_then(|()| journal.sync()).map_err(io::Error::other));
    }
}

impl Durability<Types> for Disk {
    async fn write(
        &self,
        memory: &Mutex<Memory<Types>>,
        records: impl Iterator<Item = Record<Types>> + Send,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let records: Vec<_> = records.collect();
        lock(memory).apply(records.iter().cloned());
        self.0.send(Write { records, done: Box::new(done) }).expect("the thread outlives the log");
        Ok(())
    }

    fn size(entry: &Entry<Types>) -> usize {
        let EntryPayload::Normal(sets) = &entry.payload else { return 0 };
        sets.0.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}
