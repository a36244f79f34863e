//! The jobs that a node gives to its durable machine, and their execution.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster::RequestId;
use xxhash_rust::xxh3::Xxh3;

use super::message::Part;
use super::{AppliedState, Machine, MachineError};
use crate::{Entries, LogIndex, StateMachine};

/// Jobs are executed in the order in which they are submitted.
pub(super) enum Job<S: StateMachine> {
    /// Apply the commands of `entries`, except for those at the `skipped` indexes.
    Apply {
        entries: Entries<S::Command>,
        upto: LogIndex,
        skipped: Vec<LogIndex>,
    },
    Commit(AppliedState),
    Query(RequestId, S::Query),
    Digest,
    /// Open a stream of `header` and a snapshot, and read its first part.
    Export {
        id: u64,
        header: Vec<u8>,
    },
    /// Read the next part of an export.
    Read(u64),
    /// Close an export that has not reached its end.
    Close(u64),
    /// Store a part of the download with this id.
    Receive(u64, Part),
    /// Delete the received parts.
    Discard,
    Install(AppliedState),
}

/// The result of a job.
pub(super) enum Done<S: StateMachine> {
    Applied {
        upto: LogIndex,
        outputs: Vec<S::Output>,
    },
    Committed,
    /// The answer to a query, with the index of the state that it reflects.
    Answered(RequestId, Result<(LogIndex, S::Answer), MachineError>),
    Digest(LogIndex, Option<u64>),
    Read(u64, Result<Part, MachineError>),
    /// A part other than the last one is stored.
    Received(u64),
    /// The last part is stored. Holds the stream's bookmark, or `None` if the checksum is wrong.
    Downloaded(u64, Option<Vec<u8>>),
    Installed,
    /// An export was closed, or a download was discarded.
    Freed,
    /// The machine has failed, and must not be used again.
    Failed(String),
}

/// A machine, with the snapshots that it is sending and receiving.
pub(super) struct Worker<S: StateMachine> {
    /// Declared first, so that the readers are dropped before their machine.
    exports: BTreeMap<u64, Export>,
    machine: Machine<S>,
    applied: LogIndex,
    import: Import,
    chunk_bytes: usize,
}

struct Export {
    reader: Box<dyn Read + Send>,
    offset: u64,
    hasher: Xxh3,
}

#[derive(Default)]
struct Import {
    /// The length prefix and the bookmark, as far as they have arrived.
    header: Vec<u8>,
    /// The number of bytes that the machine has received.
    offset: u64,
    hasher: Xxh3,
}

/// The size of a bookmark's length prefix.
const PREFIX: usize = size_of::<u64>();

/// Returns the bytes that precede the machine's snapshot in a stream between nodes.
pub(super) fn header(applied: &AppliedState) -> Vec<u8> {
    [&(applied.metadata.len() as u64).to_le_bytes(), &applied.metadata[..]].concat()
}

impl<S: StateMachine> Worker<S> {
    pub(super) fn new(machine: Machine<S>, applied: LogIndex, chunk_bytes: usize) -> Self {
        Self { exports: BTreeMap::new(), machine, applied, import: Import::default(), chunk_bytes }
    }

    /// Executes `job`, and returns its result.
    pub(super) fn run(&mut self, job: Job<S>) -> Done<S> {
        guarded(|| self.try_run(job)).unwrap_or_else(|error| {
            Done::Failed(format!("the state machine failed after {}: {error}", self.applied))
        })
    }

    fn try_run(&mut self, job: Job<S>) -> Result<Done<S>, MachineError> {
        Ok(match job {
            Job::Apply { entries, upto, skipped } => {
                let outputs = self.apply(&entries, &skipped)?;
                self.applied = upto;
                Done::Applied { upto, outputs }
            }
            Job::Commit(applied) => {
                self.machine.commit(&applied)?;
                Done::Committed
            }
            Job::Query(request, query) => {
                let answer = guarded(|| self.machine.query(&query));
                Done::Answered(request, answer.map(|answer| (self.applied, answer)))
            }
            Job::Digest => Done::Digest(self.applied, self.machine.digest(self.applied)?),
            Job::Export { id, header } => Done::Read(id, guarded(|| self.export(id, header))),
            Job::Read(id) => Done::Read(id, guarded(|| self.read(id))),
            Job::Close(id) => {
                self.exports.remove(&id);
                Done::Freed
            }
            Job::Receive(id, part) => self.receive(id, &part)?,
            Job::Discard => {
                self.machine.receive(0, &[])?;
                Done::Freed
            }
            Job::Install(applied) => {
                self.machine.install(&applied)?;
                self.applied = applied.index;
                Done::Installed
            }
        })
    }

    fn apply(
        &mut self,
        entries: &Entries<S::Command>,
        skipped: &[LogIndex],
    ) -> Result<Vec<S::Output>, MachineError> {
        let batch: Vec<_> = entries
            .iter()
            .filter(|entry| skipped.binary_search(&entry.index).is_err())
            .filter_map(|entry| Some((entry.index, entry.payload.command()?)))
            .collect();
        let outputs = if batch.is_empty() { Vec::new() } else { self.machine.apply(&batch)? };
        if outputs.len() != batch.len() {
            let (outputs, commands) = (outputs.len(), batch.len());
            return Err(format!("it returned {outputs} outputs for {commands} commands").into());
        }
        Ok(outputs)
    }

    fn export(&mut self, id: u64, header: Vec<u8>) -> Result<Part, MachineError> {
        let reader = Box::new(Cursor::new(header).chain(self.machine.snapshot()?));
        self.exports.insert(id, Export { reader, offset: 0, hasher: Xxh3::new() });
        self.read(id)
    }

    /// Reads the next part of an export. The export is closed after its last part, and after an error.
    fn read(&mut self, id: u64) -> Result<Part, MachineError> {
        let mut export = self.exports.remove(&id).ok_or("the snapshot was closed")?;
        let mut bytes = Vec::with_capacity(self.chunk_bytes);
        export.reader.by_ref().take(self.chunk_bytes as u64).read_to_end(&mut bytes)?;
        export.hasher.update(&bytes);
        let checksum = (bytes.len() < self.chunk_bytes).then(|| export.hasher.digest());
        let part = Part { offset: export.offset, chunk: bytes.into(), checksum };
        if checksum.is_none() {
            self.exports.insert(id, Export { offset: part.end(), ..export });
        }
        Ok(part)
    }

    fn receive(&mut self, id: u64, part: &Part) -> Result<Done<S>, MachineError> {
        if part.offset == 0 {
            self.import = Import::default();
        }
        let import = &mut self.import;
        import.hasher.update(&part.chunk);
        let mut rest = &part.chunk[..];
        while import.missing() > 0 && !rest.is_empty() {
            rest.by_ref().take(import.missing()).read_to_end(&mut import.header)?;
        }
        self.machine.receive(import.offset, rest)?;
        import.offset += rest.len() as u64;
        let Some(checksum) = part.checksum else { return Ok(Done::Received(id)) };
        let is_intact = checksum == import.hasher.digest() && import.missing() == 0;
        Ok(Done::Downloaded(id, is_intact.then(|| import.header.split_off(PREFIX))))
    }
}

impl Import {
    /// Returns the number of bytes that the length prefix or the bookmark still needs.
    fn missing(&self) -> u64 {
        match self.header.split_first_chunk() {
            Some((length, bookmark)) => u64::from_le_bytes(*length) - bookmark.len() as u64,
            None => (PREFIX - self.header.len()) as u64,
        }
    }
}

/// Runs `work`, and converts a panic into an error.
fn guarded<T>(work: impl FnOnce() -> Result<T, MachineError>) -> Result<T, MachineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("it panicked: {}", text.unwrap_or("no message")).into())
    })
}
