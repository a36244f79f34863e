//! The jobs that a node gives to its durable machine, and their execution.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};

use cluster::RequestId;
use xxhash_rust::xxh3::Xxh3;

use super::failure::{CommandFailure, guarded};
use super::message::Part;
use super::stamped::{Audit, Deadline, Stamp};
use super::{AppliedState, Machine, MachineError};
use crate::{Entries, LogIndex, Raft, StateMachine};

/// Jobs are executed in the order in which they are submitted.
pub(super) enum Job<S: StateMachine> {
    /// Apply the commands of `entries`, except for those at the `skipped` indexes.
    Apply {
        entries: Entries<S::Command>,
        upto: LogIndex,
        skipped: Vec<LogIndex>,
    },
    Commit(AppliedState),
    Query(RequestId, S::Query, Deadline),
    Digest,
    /// Prepare an audit, for the export with this id or for a comparison.
    Audit(Option<u64>),
    /// Fail if the storage is damaged.
    Check,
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
    /// A query has not ended before its deadline.
    Expired(RequestId),
    Digest(LogIndex, Option<u64>),
    AuditPrepared(Option<u64>, LogIndex, Result<Audit, MachineError>),
    Audited(Option<u64>, LogIndex, Result<Option<u64>, MachineError>),
    Read(u64, Result<Part, MachineError>),
    /// A part other than the last one is stored.
    Received(u64),
    /// The last part is stored. Holds the stream's bookmark, or `None` if the checksum is wrong.
    Downloaded(u64, Option<Vec<u8>>),
    Installed,
    /// The job has no result.
    Nothing,
    /// The machine has failed, and must not be used again.
    Failed(String),
}

impl<S: StateMachine> Done<S> {
    /// Runs `query`, unless its deadline has passed.
    pub(super) fn of_query(
        request: RequestId,
        deadline: &Deadline,
        query: impl FnOnce() -> Result<(LogIndex, S::Answer), MachineError>,
    ) -> Self {
        match (!deadline.has_passed()).then(|| guarded(query)) {
            Some(answer) if answer.is_ok() || !deadline.has_passed() => {
                Self::Answered(request, answer)
            }
            _ => Self::Expired(request),
        }
    }
}

/// A machine, with the snapshots that it is sending and receiving.
pub(super) struct Worker<S: StateMachine> {
    /// Declared first, so that the readers are dropped before their machine.
    exports: BTreeMap<u64, Export>,
    machine: Machine<S>,
    applied: LogIndex,
    import: Import,
    chunk_bytes: usize,
    fixes_stamps: bool,
    /// The last index of the log at boot. The commands up to it are applied one by one, so that a failure names one.
    replay_end: LogIndex,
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
    pub(super) fn new(machine: Machine<S>, applied: LogIndex, core: &Raft<S>) -> Self {
        Self {
            exports: BTreeMap::new(),
            machine,
            applied,
            import: Import::default(),
            chunk_bytes: core.config.chunk_bytes,
            fixes_stamps: core.config.fixes_stamps,
            replay_end: core.log.last_index(),
        }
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
                self.applied = upto;
                self.apply(&entries, &skipped)
                    .map_or_else(Done::Failed, |outputs| Done::Applied { upto, outputs })
            }
            Job::Commit(applied) => {
                self.machine.commit(&applied)?;
                Done::Committed
            }
            Job::Query(request, query, deadline) => Done::of_query(request, &deadline, || {
                let answer = match self.machine.as_stamped() {
                    Some(machine) => machine.query_until(&query, &deadline),
                    None => self.machine.query(&query),
                };
                Ok((self.applied, answer?))
            }),
            Job::Audit(export) => {
                let machine = self.machine.as_stamped().ok_or("it has no audits")?;
                Done::AuditPrepared(export, self.applied, machine.audit(export.is_none()))
            }
            Job::Check => {
                self.machine.as_stamped().map_or(Ok(()), |machine| machine.check())?;
                Done::Nothing
            }
            Job::Digest => Done::Digest(self.applied, self.machine.digest(self.applied)?),
            Job::Export { id, header } => Done::Read(id, guarded(|| self.export(id, header))),
            Job::Read(id) => Done::Read(id, guarded(|| self.read(id))),
            Job::Close(id) => {
                self.exports.remove(&id);
                Done::Nothing
            }
            Job::Receive(id, part) => self.receive(id, &part)?,
            Job::Discard => {
                self.machine.receive(0, &[])?;
                Done::Nothing
            }
            Job::Install(applied) => {
                self.machine.install(&applied)?;
                self.applied = applied.index;
                Done::Installed
            }
        })
    }

    /// Either all commands of `entries` are stamped, or none is.
    fn apply(
        &mut self,
        entries: &Entries<S::Command>,
        skipped: &[LogIndex],
    ) -> Result<Vec<S::Output>, String> {
        let (mut plain, mut stamped) = (Vec::new(), Vec::new());
        for entry in entries.iter().filter(|entry| skipped.binary_search(&entry.index).is_err()) {
            let Some(command) = entry.payload.command() else { continue };
            match Stamp::of(entry) {
                Some(_) if self.fixes_stamps => stamped.push((Stamp::fixed(entry.index), command)),
                Some(stamp) => stamped.push((stamp, command)),
                None => plain.push((entry.index, command)),
            }
        }
        let mut outputs = run_batch(
            &stamped,
            |it| it.index,
            || match self.machine.as_stamped() {
                Some(machine) => machine.apply_stamped(&stamped),
                None => {
                    Err("the log belongs to `Sqlite`, which another machine cannot wrap".into())
                }
            },
        )?;
        for batch in plain.chunk_by(|(index, _), _| *index > self.replay_end) {
            outputs.extend(run_batch(batch, |index| *index, || self.machine.apply(batch))?);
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

/// Calls `apply`, unless `batch` is empty. An error names the commands that may have caused it.
fn run_batch<K, C, O>(
    batch: &[(K, C)],
    index: fn(&K) -> LogIndex,
    apply: impl FnOnce() -> Result<Vec<O>, MachineError>,
) -> Result<Vec<O>, String> {
    let (Some((first, _)), Some((last, _))) = (batch.first(), batch.last()) else {
        return Ok(Vec::new());
    };
    let error = match guarded(apply) {
        Ok(outputs) if outputs.len() == batch.len() => return Ok(outputs),
        Ok(outputs) => {
            format!("it returned {} outputs for {} commands", outputs.len(), batch.len()).into()
        }
        Err(error) => error,
    };
    let (first, last) = (index(first), index(last));
    Err(if error.is::<CommandFailure>() {
        format!("the state machine failed {error}")
    } else if first == last {
        format!("the state machine failed {}", CommandFailure(first, error))
    } else {
        format!(
            "the state machine failed between {first} and {last}: {error}; after a restart, the node names the command"
        )
    })
}
