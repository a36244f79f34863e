//! A durable machine that appends bytes, counts its calls and fails on request.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex, MutexGuard};

use raft::durable::stamped::{Audit, Deadline, Readers, Stamp, StampedMachine};
use raft::durable::{AppliedState, MachineError};
use raft::{Config, Durable, DurableMachine, LogIndex};

type Result<T> = std::result::Result<T, MachineError>;

/// The part of a machine that survives a restart, and that a test can inspect and change.
#[derive(Default)]
pub(crate) struct Storage {
    pub(crate) calls: BTreeMap<&'static str, usize>,
    /// The name of the method that fails.
    pub(crate) fails: &'static str,
    pub(crate) digest: u64,
    pub(crate) hash: u64,
    pub(crate) bytes: Vec<u8>,
    applied: Option<AppliedState>,
}

#[derive(Clone, Default)]
pub(crate) struct Tapes(Arc<[Mutex<Storage>; 4]>);

impl Tapes {
    pub(crate) fn new(stamps: bool) -> (Self, Config<Durable<Tape>>) {
        let all = Self::default();
        let tapes = all.clone();
        let config = Config::durable(move |opening| {
            let id = opening.node.get();
            let bytes = all.of(id).bytes.clone();
            Ok(Tape { all: all.clone(), id, stamps, bytes, received: Vec::new() })
        });
        (tapes, config)
    }

    pub(crate) fn of(&self, id: u32) -> MutexGuard<'_, Storage> {
        self.0[id as usize - 1].lock().unwrap()
    }

    /// Returns the number of calls of `method` on node `id`, and resets it.
    pub(crate) fn take_calls(&self, id: u32, method: &str) -> usize {
        self.of(id).calls.remove(method).unwrap_or(0)
    }
}

pub(crate) struct Tape {
    all: Tapes,
    id: u32,
    stamps: bool,
    bytes: Vec<u8>,
    received: Vec<u8>,
}

impl Tape {
    fn enter(&self, method: &'static str) -> Result<MutexGuard<'_, Storage>> {
        let mut storage = self.all.of(self.id);
        *storage.calls.entry(method).or_default() += 1;
        if storage.fails == method {
            Err(format!("{method} is broken").into())
        } else {
            Ok(storage)
        }
    }
}

impl DurableMachine for Tape {
    /// The command `!` panics, and `?` has no output.
    type Command = u8;
    type Output = ();
    type Query = ();
    type Answer = usize;

    fn applied(&mut self) -> Result<Option<AppliedState>> {
        Ok(self.enter("applied")?.applied.clone())
    }

    fn apply(&mut self, batch: &[(LogIndex, &u8)]) -> Result<Vec<()>> {
        drop(self.enter("apply")?);
        self.bytes.extend(batch.iter().map(|it| it.1));
        assert!(!self.bytes.contains(&b'!'), "deliberate panic");
        Ok(vec![(); batch.iter().filter(|it| *it.1 != b'?').count()])
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<()> {
        let mut storage = self.enter("commit")?;
        (storage.applied, storage.bytes) = (Some(applied.clone()), self.bytes.clone());
        Ok(())
    }

    fn query(&mut self, (): &()) -> Result<usize> {
        self.enter("query").map(|_| self.bytes.len())
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.enter("snapshot")?.bytes.clone())))
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        self.received.splice(offset as usize.., bytes.iter().copied());
        Ok(())
    }

    fn install(&mut self, applied: &AppliedState) -> Result<()> {
        self.bytes = std::mem::take(&mut self.received);
        self.commit(applied)
    }

    fn digest(&mut self, _: LogIndex) -> Result<Option<u64>> {
        Ok(Some(self.enter("digest")?.digest))
    }

    fn size_of(_: &u8) -> usize {
        10
    }

    fn as_stamped(&mut self) -> Option<&mut dyn StampedMachine<u8, (), (), usize>> {
        if self.stamps { Some(self) } else { None }
    }
}

impl StampedMachine<u8, (), (), usize> for Tape {
    fn apply_stamped(&mut self, batch: &[(Stamp, &u8)]) -> Result<Vec<()>> {
        self.apply(&Vec::from_iter(batch.iter().map(|&(stamp, byte)| (stamp.index, byte))))
    }

    fn needs_stamp(&self) -> fn(&u8) -> bool {
        |_| false
    }

    fn query_until(&mut self, (): &(), _: &Deadline) -> Result<usize> {
        self.query(&())
    }

    fn readers(&self) -> Option<Arc<dyn Readers<(), usize>>> {
        None
    }

    fn audit(&mut self, hashes: bool) -> Result<Audit> {
        let hash = self.enter("audit")?.hash;
        Ok(Box::new(move |_| Ok(hashes.then_some(hash))))
    }

    fn check(&mut self) -> Result<()> {
        self.enter("check").map(drop)
    }
}
