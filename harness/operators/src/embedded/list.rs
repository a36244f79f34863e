//! The replicated state: a list of numbers, in memory or in a file.

use std::io::{self, Cursor, Read};
use std::path::PathBuf;

use cluster::Digest;
use platform::fs::{self, File, Mode};
use raft::durable::{AppliedState, MachineError};
use raft::{DurableMachine, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

/// A machine whose command appends a number and returns its position, and whose query returns all numbers.
pub(super) trait AnyList:
    StateMachine<Command = u64, Output = usize, Query = (), Answer = Vec<u64>>
{
}

impl<S: StateMachine<Command = u64, Output = usize, Query = (), Answer = Vec<u64>>> AnyList for S {}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct List(Vec<u64>);

impl StateMachine for List {
    type Command = u64;
    type Output = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, number: &u64) -> usize {
        self.0.push(*number);
        self.0.len() - 1
    }

    fn query(&self, (): &()) -> Vec<u64> {
        self.0.clone()
    }
}

/// A list that replaces its file at each commit.
pub(super) struct StoredList {
    directory: PathBuf,
    list: List,
    applied: Option<AppliedState>,
    received: Vec<u8>,
}

impl StoredList {
    pub(super) fn open(directory: PathBuf) -> Result<Self, MachineError> {
        fs::create_dir_all(&directory)?;
        // A killed process may have left its last commit unsynced.
        fs::sync_dir(&directory)?;
        let (list, applied) = match File::open(&directory.join("list"), Mode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (List::default(), None),
            file => {
                let mut bytes = Vec::new();
                file?.read_to_end(&mut bytes)?;
                let (list, index, metadata) = postcard::from_bytes(&bytes)?;
                (list, Some(AppliedState::new(index, metadata)))
            }
        };
        Ok(Self { directory, list, applied, received: Vec::new() })
    }
}

impl DurableMachine for StoredList {
    type Command = u64;
    type Output = usize;
    type Query = ();
    type Answer = Vec<u64>;

    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError> {
        Ok(self.applied.clone())
    }

    fn apply(&mut self, batch: &[(LogIndex, &u64)]) -> Result<Vec<usize>, MachineError> {
        Ok(batch.iter().map(|&(index, number)| self.list.apply(index, number)).collect())
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        let draft = self.directory.join("list.new");
        let file = File::open(&draft, Mode::Truncate)?;
        file.write_at(0, &postcard::to_stdvec(&(&self.list, applied.index, &applied.metadata))?)?;
        file.sync()?;
        fs::rename(&draft, &self.directory.join("list"))?;
        self.applied = Some(applied.clone());
        Ok(fs::sync_dir(&self.directory)?)
    }

    fn query(&mut self, (): &()) -> Result<Vec<u64>, MachineError> {
        Ok(self.list.query(&()))
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        Ok(Box::new(Cursor::new(postcard::to_stdvec(&self.list)?)))
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        self.received.truncate(offset as usize);
        self.received.extend(bytes);
        Ok(())
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        self.list = postcard::from_bytes(&self.received)?;
        self.commit(applied)
    }

    fn digest(&mut self, _: LogIndex) -> Result<Option<u64>, MachineError> {
        Ok(Some(Digest::of(&self.list.0)))
    }
}
