//! Runs a `StateMachine` under test.

use std::any::TypeId;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use raft::{Config, Image, LogIndex, Part, Snapshot, StateMachine, Unreadable};

use super::{Batch, Disturbance, Replica, SNAPSHOT_BYTES_MAX, Subject};
use crate::failure::{FailureKind, Finding, Result};
use crate::run::Run;
use crate::script::{Script, StepOf};
use crate::simulation;

/// The time for which a snapshot may have no bytes ready.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// A function that creates a machine.
pub(crate) struct InMemory<F>(pub(crate) F);

impl<S: StateMachine, F: Fn() -> S> Subject<S> for InMemory<F> {
    fn disturbances(&self) -> &'static [Disturbance] {
        use Disturbance::{Encode, RepeatQueries, Restore, RestoreLate, UseClone};
        &[Encode, RepeatQueries, UseClone, Restore, RestoreLate]
    }

    fn start(&self, disturbance: Disturbance) -> Result<Box<dyn Replica<S> + '_>> {
        let initial = self.0();
        let (machine, clone) = (initial.clone(), initial.clone());
        Ok(Box::new(Running { create: &self.0, disturbance, machine, clone }))
    }

    fn simulate(&self, script: &Script<S>, log: &mut Vec<StepOf<S>>) -> Result<Run> {
        let config = Config::new(Blocking(self.0())).with_chunk_bytes(512);
        simulation::run(config, script.seed, &script.steps, log)
    }
}

struct Running<'a, S> {
    create: &'a dyn Fn() -> S,
    disturbance: Disturbance,
    machine: S,
    /// Another clone of the same initial machine.
    clone: S,
}

impl<S: StateMachine> Running<'_, S> {
    /// Takes a snapshot, applies `meanwhile`, and reads the snapshot.
    fn save(&mut self, meanwhile: &Batch<'_, S::Command>) -> Result<Vec<u8>> {
        let broken = |detail| Err(Finding::new(FailureKind::Snapshot, detail));
        S::Snapshot::check(&self.machine)
            .map_err(Finding::from_error(FailureKind::Snapshot, "`Snapshot::check`"))?;
        let mut snapshot = S::Snapshot::take(&self.machine);
        apply(&mut self.machine, meanwhile);
        let mut bytes = Vec::new();
        while bytes.len() <= SNAPSHOT_BYTES_MAX {
            // The requested size grows, so that even a small snapshot has several parts.
            match next_part::<S>(&mut snapshot, bytes.len() + 1) {
                Part::Bytes(part) => bytes.extend(part),
                Part::End => return Ok(bytes),
                Part::Later => return broken(format!("`read` had no bytes for {PART_TIMEOUT:?}.")),
            }
        }
        broken(format!("`read` returned more than {SNAPSHOT_BYTES_MAX} bytes without `Part::End`."))
    }

    fn restore(&mut self, meanwhile: &Batch<'_, S::Command>) -> Result<()> {
        let bytes = self.save(meanwhile)?;
        self.machine = (self.create)();
        S::Snapshot::restore(&mut self.machine, &bytes)
            .map_err(Finding::from_error(FailureKind::Snapshot, "`Snapshot::restore`"))
    }
}

impl<S: StateMachine> Replica<S> for Running<'_, S> {
    fn apply(&mut self, batch: &Batch<'_, S::Command>) -> Result<Vec<S::Output>> {
        Ok(apply(&mut self.machine, batch))
    }

    fn query(&mut self, query: &S::Query) -> Result<S::Answer> {
        Ok(self.machine.query(query))
    }

    /// Hashes the frequency of each byte in an `Image`, which does not depend on the order of a hash map. Other
    /// snapshots have no digest, because they may differ arbitrarily between correct replicas.
    fn digest(&mut self) -> Result<Option<u64>> {
        if TypeId::of::<S::Snapshot>() != TypeId::of::<Image<S>>() {
            return Ok(None);
        }
        let (mut counts, mut hasher) = ([0_u32; 256], DefaultHasher::new());
        self.save(&[])?.into_iter().for_each(|byte| counts[usize::from(byte)] += 1);
        counts.hash(&mut hasher);
        Ok(Some(hasher.finish()))
    }

    fn disturb(&mut self, upcoming: &Batch<'_, S::Command>) -> Result<()> {
        use Disturbance as D;
        match self.disturbance {
            D::UseClone => drop(apply(&mut self.clone, upcoming)),
            D::Restore => self.restore(&[])?,
            D::RestoreLate => self.restore(upcoming)?,
            D::None | D::Encode | D::RepeatQueries | D::Batch | D::Commit | D::Reopen | D::Kill => {
            }
        }
        Ok(())
    }
}

fn apply<S: StateMachine>(machine: &mut S, batch: &Batch<'_, S::Command>) -> Vec<S::Output> {
    batch.iter().map(|&(index, command)| machine.apply(index, command)).collect()
}

/// Waits for the next part. Returns `Part::Later` only after a timeout.
fn next_part<S: StateMachine>(snapshot: &mut S::Snapshot, max: usize) -> Part {
    let begun = Instant::now();
    while begun.elapsed() < PART_TIMEOUT {
        match snapshot.read(max) {
            Part::Bytes(bytes) if !bytes.is_empty() => return Part::Bytes(bytes),
            Part::Bytes(_) | Part::Later => std::thread::yield_now(),
            Part::End => return Part::End,
        }
    }
    Part::Later
}

/// Wraps a machine and its snapshots so that reading a snapshot blocks. Otherwise, a simulation would depend on the
/// speed of a thread that encodes the snapshot.
#[derive(Clone)]
struct Blocking<T>(T);

impl<S: StateMachine> StateMachine for Blocking<S> {
    type Command = S::Command;
    type Output = S::Output;
    type Query = S::Query;
    type Answer = S::Answer;
    type Snapshot = Blocking<S::Snapshot>;

    fn apply(&mut self, index: LogIndex, command: &S::Command) -> S::Output {
        self.0.apply(index, command)
    }

    fn query(&self, query: &S::Query) -> S::Answer {
        self.0.query(query)
    }

    fn size_of(command: &S::Command) -> usize {
        S::size_of(command)
    }
}

impl<S: StateMachine> Snapshot<Blocking<S>> for Blocking<S::Snapshot> {
    fn take(machine: &Blocking<S>) -> Self {
        Self(S::Snapshot::take(&machine.0))
    }

    fn read(&mut self, max: usize) -> Part {
        next_part::<S>(&mut self.0, max)
    }

    fn restore(machine: &mut Blocking<S>, bytes: &[u8]) -> Result<(), Unreadable> {
        S::Snapshot::restore(&mut machine.0, bytes)
    }

    fn check(machine: &Blocking<S>) -> Result<(), Unreadable> {
        S::Snapshot::check(&machine.0)
    }
}
