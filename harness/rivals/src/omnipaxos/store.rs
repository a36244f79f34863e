//! The storage backend for the library, which turns each write into a record.

use std::hash::{Hash, Hasher};
use std::sync::mpsc::Sender;

use ::omnipaxos::ballot_leader_election::Ballot;
use ::omnipaxos::storage::{Entry, NoSnapshot, StopSign, Storage, StorageOp, StorageResult};
use cluster::NodeId;

use crate::registers::Ask;

/// A log entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Command {
    /// The id by which the proposing node recognizes the command.
    pub id: CommandId,
    /// A read or a write.
    pub ask: Ask,
}

/// The globally unique id of a command.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CommandId {
    /// The node that proposed the command.
    pub node: NodeId,
    /// The incarnation of the proposing node.
    pub life: u64,
    /// The sequence number of the command within that incarnation.
    pub count: u64,
}

impl Entry for Command {
    type Snapshot = NoSnapshot;
}

/// A write to the storage.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    /// Appends the entries to the log.
    Append(Vec<Command>),
    /// Replaces the log from the given index onwards with the entries.
    AppendOnPrefix(usize, Vec<Command>),
    /// Sets the promised ballot.
    Promise(Ballot),
    /// Sets the number of decided entries.
    Decided(usize),
    /// Sets the ballot in which the log was accepted.
    Accepted(Ballot),
}

/// A group of operations that is written atomically.
#[derive(Clone, PartialEq, Debug)]
pub struct Record(pub Vec<Operation>);

impl Record {
    /// Returns `true` if the record only updates the decided index. Losing such a record is safe, because the index can
    /// be recovered from the entries that a majority has accepted.
    pub fn is_hint(&self) -> bool {
        self.0.iter().all(|operation| matches!(operation, Operation::Decided(_)))
    }
}

impl Hash for Record {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // `Ballot` does not implement `Hash`.
        format!("{self:?}").hash(state);
    }
}

/// The contents of the storage.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    promise: Option<Ballot>,
    accepted: Option<Ballot>,
    decided: usize,
    log: Vec<Command>,
}

impl State {
    /// Replays `records`. Fails with the index of the first inconsistent record and a description of the problem.
    pub(super) fn recover(records: Vec<Record>) -> Result<Self, (usize, String)> {
        let mut state = Self::default();
        for (position, Record(operations)) in records.into_iter().enumerate() {
            for operation in operations {
                state.apply(operation).map_err(|problem| (position, problem))?;
            }
            let (decided, len) = (state.decided, state.log.len());
            if decided > len {
                return Err((position, format!("{decided} decided of {len} entries")));
            }
        }
        Ok(state)
    }

    fn apply(&mut self, operation: Operation) -> Result<(), String> {
        match operation {
            Operation::Append(entries) => self.log.extend(entries),
            Operation::AppendOnPrefix(from, entries) => {
                if from > self.log.len() {
                    return Err(format!(
                        "append at index {from} to a log of {} entries",
                        self.log.len()
                    ));
                }
                self.log.truncate(from);
                self.log.extend(entries);
            }
            Operation::Promise(ballot) => self.promise = Some(ballot),
            Operation::Decided(count) => self.decided = count,
            Operation::Accepted(ballot) => self.accepted = Some(ballot),
        }
        Ok(())
    }
}

/// The storage that the library owns.
pub(super) struct Store {
    state: State,
    /// The channel to the node, which turns the records into effects in the same step.
    written: Sender<Record>,
}

impl Store {
    pub(super) fn new(state: State, written: Sender<Record>) -> Self {
        Self { state, written }
    }

    fn write(&mut self, operations: Vec<Operation>) -> StorageResult<()> {
        for operation in &operations {
            self.state.apply(operation.clone())?;
        }
        Ok(self.written.send(Record(operations))?)
    }
}

/// The error for storage operations that the library never calls, because this adapter does not use those features.
const UNUSED: &str = "nothing is trimmed, snapshotted or reconfigured here";

impl Storage<Command> for Store {
    fn write_atomically(&mut self, ops: Vec<StorageOp<Command>>) -> StorageResult<()> {
        let operation = |op| match op {
            StorageOp::AppendEntry(entry) => Ok(Operation::Append(vec![entry])),
            StorageOp::AppendEntries(entries) => Ok(Operation::Append(entries)),
            StorageOp::AppendOnPrefix(from, entries) => {
                Ok(Operation::AppendOnPrefix(from, entries))
            }
            StorageOp::SetPromise(ballot) => Ok(Operation::Promise(ballot)),
            StorageOp::SetDecidedIndex(count) => Ok(Operation::Decided(count)),
            StorageOp::SetAcceptedRound(ballot) => Ok(Operation::Accepted(ballot)),
            StorageOp::SetCompactedIdx(_)
            | StorageOp::Trim(_)
            | StorageOp::SetStopsign(_)
            | StorageOp::SetSnapshot(_) => Err(UNUSED),
        };
        let operations = ops.into_iter().map(operation).collect::<Result<_, _>>()?;
        self.write(operations)
    }

    fn append_entry(&mut self, entry: Command) -> StorageResult<()> {
        self.append_entries(vec![entry])
    }

    fn append_entries(&mut self, entries: Vec<Command>) -> StorageResult<()> {
        // The library also calls this method when it flushes an empty batch.
        if entries.is_empty() {
            return Ok(());
        }
        self.write(vec![Operation::Append(entries)])
    }

    fn append_on_prefix(&mut self, from_idx: usize, entries: Vec<Command>) -> StorageResult<()> {
        self.write(vec![Operation::AppendOnPrefix(from_idx, entries)])
    }

    fn set_promise(&mut self, n_prom: Ballot) -> StorageResult<()> {
        self.write(vec![Operation::Promise(n_prom)])
    }

    fn set_decided_idx(&mut self, ld: usize) -> StorageResult<()> {
        self.write(vec![Operation::Decided(ld)])
    }

    fn get_decided_idx(&self) -> StorageResult<usize> {
        Ok(self.state.decided)
    }

    fn set_accepted_round(&mut self, na: Ballot) -> StorageResult<()> {
        self.write(vec![Operation::Accepted(na)])
    }

    fn get_accepted_round(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.state.accepted)
    }

    fn get_entries(&self, from: usize, to: usize) -> StorageResult<Vec<Command>> {
        Ok(self.state.log.get(from..to).unwrap_or_default().to_vec())
    }

    fn get_log_len(&self) -> StorageResult<usize> {
        Ok(self.state.log.len())
    }

    fn get_suffix(&self, from: usize) -> StorageResult<Vec<Command>> {
        Ok(self.state.log.get(from..).unwrap_or_default().to_vec())
    }

    fn get_promise(&self) -> StorageResult<Option<Ballot>> {
        Ok(self.state.promise)
    }

    fn set_stopsign(&mut self, _: Option<StopSign>) -> StorageResult<()> {
        Err(UNUSED.into())
    }

    fn get_stopsign(&self) -> StorageResult<Option<StopSign>> {
        Ok(None)
    }

    fn trim(&mut self, _: usize) -> StorageResult<()> {
        Err(UNUSED.into())
    }

    fn set_compacted_idx(&mut self, _: usize) -> StorageResult<()> {
        Err(UNUSED.into())
    }

    fn get_compacted_idx(&self) -> StorageResult<usize> {
        Ok(0)
    }

    fn set_snapshot(&mut self, _: Option<NoSnapshot>) -> StorageResult<()> {
        Err(UNUSED.into())
    }

    fn get_snapshot(&self) -> StorageResult<Option<NoSnapshot>> {
        Ok(None)
    }
}
