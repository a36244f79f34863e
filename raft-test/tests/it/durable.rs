//! Checks of `DurableMachine` implementations.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use raft::durable::{AppliedState, MachineError};
use raft::{Durable, DurableMachine, LogIndex};
use raft_test::{Check, FailureKind as Kind};

use crate::{assert_finds, for_each};

type Result<T> = std::result::Result<T, MachineError>;

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    SavesInApply,
    SavesInDrop,
    BuffersCommit,
    ForgetsMetadata,
    ReadsBeforeBatch,
    OmitsOutputs,
    MergesSnapshot,
    KeepsAbandonedParts,
    InstallsInMemory,
    RejectsWithError,
}

/// A set in a single file. A command adds or removes an element.
struct Set {
    bug: Option<Bug>,
    path: PathBuf,
    elements: BTreeSet<u8>,
    applied: Option<(LogIndex, Vec<u8>)>,
    buffered: Option<Vec<u8>>,
    received: Vec<u8>,
}

impl Set {
    fn open(directory: &Path, bug: Option<Bug>) -> Result<Self> {
        fs::create_dir_all(directory.join("nested"))?;
        let path = directory.join("nested/set");
        let (elements, applied) = if path.exists() {
            cluster::encoding::read(&fs::read(&path)?)?
        } else {
            Default::default()
        };
        Ok(Self { bug, path, elements, applied, buffered: None, received: Vec::new() })
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn save(&mut self) -> Result<()> {
        let mut bytes = Vec::new();
        cluster::encoding::encode(&(&self.elements, &self.applied), &mut bytes).unwrap();
        if self.has(Bug::BuffersCommit) {
            self.buffered = Some(bytes);
            return Ok(());
        }
        Ok(fs::write(&self.path, bytes)?)
    }
}

impl Drop for Set {
    fn drop(&mut self) {
        if self.has(Bug::SavesInDrop) {
            self.save().unwrap();
        }
        if let Some(bytes) = &self.buffered {
            fs::write(&self.path, bytes).unwrap();
        }
    }
}

impl DurableMachine for Set {
    type Command = (u8, bool);
    type Output = usize;
    type Query = ();
    type Answer = BTreeSet<u8>;

    fn applied(&mut self) -> Result<Option<AppliedState>> {
        Ok(self.applied.clone().map(|(index, metadata)| AppliedState::new(index, metadata)))
    }

    fn apply(&mut self, batch: &[(LogIndex, &(u8, bool))]) -> Result<Vec<usize>> {
        let (before, mut outputs) = (self.elements.len(), Vec::new());
        for &(_, &(element, adds)) in batch {
            outputs.push(if self.has(Bug::ReadsBeforeBatch) {
                before
            } else {
                self.elements.len()
            });
            if adds {
                self.elements.insert(element);
            } else if !self.elements.remove(&element) && self.has(Bug::RejectsWithError) {
                return Err("no such element".into());
            }
        }
        match self.bug {
            Some(Bug::SavesInApply) => self.save()?,
            Some(Bug::OmitsOutputs) => outputs.truncate(1),
            _ => {}
        }
        Ok(outputs)
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<()> {
        let metadata =
            if self.has(Bug::ForgetsMetadata) { Vec::new() } else { applied.metadata.clone() };
        self.applied = Some((applied.index, metadata));
        self.save()
    }

    fn query(&mut self, (): &()) -> Result<BTreeSet<u8>> {
        Ok(self.elements.clone())
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(Vec::from_iter(self.elements.clone()))))
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        if offset == 0 && !self.has(Bug::KeepsAbandonedParts) {
            self.received.clear();
        }
        self.received.extend(bytes);
        Ok(())
    }

    fn install(&mut self, applied: &AppliedState) -> Result<()> {
        if !self.received.is_sorted_by(|one, next| one < next) {
            return Err("the snapshot is malformed".into());
        }
        if !self.has(Bug::MergesSnapshot) {
            self.elements.clear();
        }
        self.elements.extend(self.received.drain(..));
        if self.has(Bug::InstallsInMemory) { Ok(()) } else { self.commit(applied) }
    }
}

fn set(bug: Option<Bug>) -> Check<Durable<Set>> {
    Check::durable(move |directory| Set::open(directory, bug), (0..6_u8, any::<bool>()))
        .queries(Just(()))
}

#[test]
fn correct_machine_passes() {
    let summary = set(None).run();
    assert!(summary.installs >= 3 && summary.retries >= 3, "{summary:?}");
}

#[test]
fn planted_bugs_are_found() {
    let cases = [
        (Bug::SavesInApply, Kind::Durability, 1, "a drop and a reopen"),
        (Bug::SavesInDrop, Kind::Durability, 1, "a drop and a reopen"),
        (Bug::BuffersCommit, Kind::Durability, 1, "`applied` returned None"),
        (Bug::ForgetsMetadata, Kind::Durability, 1, "metadata: []"),
        (Bug::ReadsBeforeBatch, Kind::Batching, 2, "form one batch"),
        (Bug::OmitsOutputs, Kind::Batching, 2, "1 outputs, expected 2"),
        (Bug::MergesSnapshot, Kind::Snapshot, 7, "restored from a snapshot"),
        (
            Bug::KeepsAbandonedParts,
            Kind::Snapshot,
            2,
            "`install` failed: the snapshot is malformed",
        ),
        (Bug::InstallsInMemory, Kind::Durability, 1, "restored from a snapshot"),
        (Bug::RejectsWithError, Kind::Error, 1, "`apply` failed: no such element"),
    ];
    for_each(cases, |(bug, kind, steps, text)| assert_finds(set(Some(bug)), kind, steps, text));
}
