//! The replicated state: a list of numbers, in memory or in a file.

use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::Digest;
use platform::fs::{self, File, Mode};
use platform::sync::lock;
use raft::durable::stamped::{Audit, Deadline, Readers, Stamp, StampedMachine};
use raft::durable::{AppliedState, MachineError};
use raft::{DurableMachine, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

/// The command that a [faulty](StoredList::with_fault) list cannot apply.
pub(super) const POISON: u64 = 13;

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
    /// Set if the list uses stamps, concurrent queries and audits, as SQLite does.
    published: Option<Arc<Published>>,
    is_faulty: bool,
}

/// The state that queries on other threads see, with its index.
#[derive(Default)]
struct Published(Mutex<(LogIndex, Vec<u64>)>);

impl StoredList {
    pub(super) fn open(directory: PathBuf, uses_stamps: bool) -> Result<Self, MachineError> {
        fs::create_dir_all(&directory)?;
        // A killed process may have left its last commit unsynced.
        fs::sync_dir(&directory)?;
        let (list, applied) = match read(&directory.join("list")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (List::default(), None),
            bytes => {
                let (list, index, metadata) = postcard::from_bytes(&bytes?)?;
                (list, Some(AppliedState::new(index, metadata)))
            }
        };
        let published = uses_stamps.then(Arc::default);
        let opened = Self { directory, list, applied, published, is_faulty: false };
        opened.publish(opened.applied.as_ref().map_or(LogIndex::ZERO, |it| it.index));
        Ok(opened)
    }

    /// Sets whether a batch with [`POISON`] fails.
    pub(super) fn with_fault(self, is_faulty: bool) -> Self {
        Self { is_faulty, ..self }
    }

    /// Changes the first number in the file in `directory`. Returns `false` if there is none.
    pub(super) fn corrupt(directory: &Path) -> anyhow::Result<bool> {
        let mut stored =
            Self::open(directory.to_owned(), false).map_err(anyhow::Error::from_boxed)?;
        let (Some(number), Some(applied)) = (stored.list.0.first_mut(), stored.applied.clone())
        else {
            return Ok(false);
        };
        *number ^= 1;
        stored.commit(&applied).map_err(anyhow::Error::from_boxed).map(|()| true)
    }

    fn publish(&self, index: LogIndex) {
        if let Some(published) = &self.published {
            *lock(&published.0) = (index, self.list.0.clone());
        }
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
        if self.is_faulty && batch.iter().any(|it| *it.1 == POISON) {
            return Err("the batch is poisoned".into());
        }
        Ok(batch.iter().map(|&(index, number)| self.list.apply(index, number)).collect())
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        let draft = self.directory.join("list.new");
        let file = File::open(&draft, Mode::Truncate)?;
        file.write_at(0, &postcard::to_vec(&(&self.list, applied.index, &applied.metadata))?)?;
        file.sync()?;
        fs::rename(&draft, &self.directory.join("list"))?;
        self.applied = Some(applied.clone());
        self.publish(applied.index);
        Ok(fs::sync_dir(&self.directory)?)
    }

    fn query(&mut self, (): &()) -> Result<Vec<u64>, MachineError> {
        Ok(self.list.query(&()))
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        Ok(Box::new(Cursor::new(postcard::to_vec(&self.list)?)))
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        let mode = if offset == 0 { Mode::Truncate } else { Mode::Update };
        Ok(File::open(&self.directory.join("received"), mode)?.write_at(offset, bytes)?)
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        self.list = postcard::from_bytes(&read(&self.directory.join("received"))?)?;
        self.commit(applied)
    }

    fn digest(&mut self, _: LogIndex) -> Result<Option<u64>, MachineError> {
        Ok(Some(Digest::of(&self.list.0)))
    }

    fn as_stamped(&mut self) -> Option<&mut dyn StampedMachine<u64, usize, (), Vec<u64>>> {
        self.published.is_some().then_some(self)
    }
}

impl StampedMachine<u64, usize, (), Vec<u64>> for StoredList {
    fn apply_stamped(&mut self, batch: &[(Stamp, &u64)]) -> Result<Vec<usize>, MachineError> {
        let outputs = self.apply(&Vec::from_iter(batch.iter().map(|it| (it.0.index, it.1))));
        self.publish(batch[batch.len() - 1].0.index);
        outputs
    }

    fn needs_stamp(&self) -> fn(&u64) -> bool {
        |_| true
    }

    fn query_until(&mut self, (): &(), _: &Deadline) -> Result<Vec<u64>, MachineError> {
        self.query(&())
    }

    fn readers(&self) -> Option<Arc<dyn Readers<(), Vec<u64>>>> {
        Some(self.published.clone()?)
    }

    fn audit(&mut self, hashes: bool) -> Result<Audit, MachineError> {
        // As in SQLite, the hash is a sum over the rows. A restore recognizes an empty machine by the hash 0.
        let hash =
            self.list.0.iter().enumerate().map(|row| Digest::of(&row)).fold(0, u64::wrapping_add);
        Ok(Box::new(move |deadline| {
            work(deadline);
            Ok(hashes.then_some(hash))
        }))
    }

    fn check(&mut self) -> Result<(), MachineError> {
        Ok(())
    }
}

impl Readers<(), Vec<u64>> for Published {
    fn query(
        &self,
        (): &(),
        index: Option<&mut LogIndex>,
        deadline: &Deadline,
    ) -> Result<Vec<u64>, MachineError> {
        work(deadline);
        let (last, list) = lock(&self.0).clone();
        index.into_iter().for_each(|index| *index = last.max(*index));
        Ok(list)
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path, Mode::Read)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Takes between 10 µs and 80 ms. Like a query in SQLite, it polls its deadline.
fn work(deadline: &Deadline) {
    let span = Duration::from_micros(10 << (platform::random() % 14));
    let (start, end) = (platform::now(), deadline.after(Some(span)));
    while !end.has_passed() {
        platform::thread::sleep(span / 2);
    }
    let is_stopped = deadline.after(None).has_passed();
    assert!(is_stopped || platform::since(start) >= span, "a deadline passes early");
}
