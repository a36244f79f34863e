//! Runs a `DurableMachine` under test, in temporary directories.

use std::fmt::Display;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use raft::durable::stamped::Stamp;
use raft::durable::{AppliedState, MachineError};
use raft::{Config, Durable, DurableMachine, LogIndex};
use tempfile::TempDir;

use super::{Batch, Disturbance, Replica, SNAPSHOT_BYTES_MAX, Subject};
use crate::failure::{FailureKind, Finding, Result};
use crate::run::Run;
use crate::script::{Script, StepOf};
use crate::simulation;
use crate::text::Text;

/// The number of attempts to copy a directory that a background thread is changing.
const COPY_ATTEMPTS: usize = 100;

type Open<M> = dyn Fn(&Path) -> Result<M, MachineError> + Send + Sync;

/// A function that opens the machine in a directory.
pub(crate) struct OnDisk<M>(pub(crate) Arc<Open<M>>);

impl<M: DurableMachine> OnDisk<M> {
    fn create(&self) -> Result<Opened<M>> {
        self.open(temporary_directory()?, None)
    }

    fn open(&self, directory: TempDir, committed: Option<AppliedState>) -> Result<Opened<M>> {
        let kind = if committed.is_some() { FailureKind::Durability } else { FailureKind::Error };
        let mut machine =
            self.0(directory.path()).map_err(Finding::from_error(kind, "Opening the machine"))?;
        let applied = machine.applied().map_err(Finding::from_error(kind, "`applied`"))?;
        if applied != committed {
            let (applied, committed) = (Text::of(&applied), Text::of(&committed));
            let detail = format!("`applied` returned {applied}, expected {committed}.");
            return Err(Finding::new(FailureKind::Durability, detail));
        }
        let index = committed.as_ref().map_or(LogIndex::ZERO, |committed| committed.index);
        Ok(Opened { machine, directory, index, committed })
    }

    fn reopen(&self, opened: Opened<M>) -> Result<Opened<M>> {
        drop(opened.machine);
        self.open(opened.directory, opened.committed)
    }
}

impl<M: DurableMachine> Subject<Durable<M>> for OnDisk<M> {
    fn disturbances(&self) -> &'static [Disturbance] {
        use Disturbance as D;
        &[
            D::Encode,
            D::RepeatQueries,
            D::Batch,
            D::Commit,
            D::Reopen,
            D::Kill,
            D::Restore,
            D::RestoreLate,
        ]
    }

    fn start(&self, disturbance: Disturbance) -> Result<Box<dyn Replica<Durable<M>> + '_>> {
        let current = Some(self.create()?);
        Ok(Box::new(Running { subject: self, disturbance, current, outdated: None }))
    }

    fn simulate(
        &self,
        script: &Script<Durable<M>>,
        log: &mut Vec<StepOf<Durable<M>>>,
    ) -> Result<Run> {
        let directory = temporary_directory()?;
        let (root, open) = (directory.path().to_owned(), Arc::clone(&self.0));
        let config = Config::durable(move |opening| {
            let path = root.join(opening.node.to_string());
            fs::create_dir_all(&path)?;
            open(&path)
        });
        simulation::run(
            config.with_chunk_bytes(8 << 10).with_fixed_stamps(),
            script.seed,
            &script.steps,
            log,
        )
    }
}

/// A machine and its directory. The machine is dropped first.
struct Opened<M> {
    machine: M,
    directory: TempDir,
    /// The index of the last applied command.
    index: LogIndex,
    committed: Option<AppliedState>,
}

impl<M: DurableMachine> Opened<M> {
    fn apply(&mut self, batch: &Batch<'_, M::Command>) -> Result<Vec<M::Output>> {
        let Some(&(last, _)) = batch.last() else { return Ok(Vec::new()) };
        let stamp = |&(index, command)| (Stamp::fixed(index), command);
        let outputs = match self.machine.as_stamped() {
            Some(machine) => machine.apply_stamped(&Vec::from_iter(batch.iter().map(stamp))),
            None => self.machine.apply(batch),
        };
        let outputs = outputs.map_err(failed("`apply`"))?;
        if outputs.len() != batch.len() {
            let detail =
                format!("`apply` returned {} outputs, expected {}.", outputs.len(), batch.len());
            return Err(Finding::new(FailureKind::Batching, detail));
        }
        self.index = last;
        Ok(outputs)
    }

    /// Commits the commands since the last commit, if there are any.
    fn commit(&mut self) -> Result<()> {
        if self.index > self.committed.as_ref().map_or(LogIndex::ZERO, |committed| committed.index)
        {
            let applied = self.committed.insert(applied_state(self.index, b"commit"));
            self.machine.commit(applied).map_err(failed("`commit`"))?;
        }
        Ok(())
    }

    /// Takes a snapshot, applies and commits `meanwhile`, and installs the snapshot in `target`.
    fn transfer(&mut self, meanwhile: &Batch<'_, M::Command>, target: &mut Self) -> Result<()> {
        let broken = |action| Finding::from_error::<MachineError>(FailureKind::Snapshot, action);
        self.commit()?;
        target.index = self.index;
        let reader = self.machine.snapshot().map_err(broken("`snapshot`"))?;
        self.apply(meanwhile)?;
        self.commit()?;
        let bytes = read_snapshot(reader).map_err(broken("Reading the snapshot"))?;
        // The first transfer is abandoned.
        target.machine.receive(0, &bytes[..bytes.len() / 2]).map_err(broken("`receive`"))?;
        let size = bytes.len() / 3 + 1;
        for (offset, part) in (0..).step_by(size).zip(bytes.chunks(size)) {
            target.machine.receive(offset, part).map_err(broken("`receive`"))?;
        }
        let applied = target.committed.insert(applied_state(target.index, b"install"));
        target.machine.install(applied).map_err(broken("`install`"))
    }
}

struct Running<'a, M> {
    subject: &'a OnDisk<M>,
    disturbance: Disturbance,
    /// Invariant: `None` only during a disturbance, and after a disturbance has failed.
    current: Option<Opened<M>>,
    /// The source of the last snapshot. It installs the next snapshot, which must replace its state.
    outdated: Option<Opened<M>>,
}

impl<M> Running<'_, M> {
    fn current(&mut self) -> &mut Opened<M> {
        self.current.as_mut().expect("no disturbance has failed")
    }
}

impl<M: DurableMachine> Replica<Durable<M>> for Running<'_, M> {
    fn apply(&mut self, batch: &Batch<'_, M::Command>) -> Result<Vec<M::Output>> {
        if self.restarts_late() {
            self.disturb_now(batch)?;
        }
        let size = if self.disturbance == Disturbance::Batch { usize::MAX } else { 1 };
        let mut outputs = Vec::new();
        for part in batch.chunks(size) {
            outputs.extend(self.current().apply(part)?);
        }
        Ok(outputs)
    }

    fn query(&mut self, query: &M::Query) -> Result<M::Answer> {
        self.current().machine.query(query).map_err(failed("`query`"))
    }

    fn digest(&mut self) -> Result<Option<u64>> {
        let Opened { machine, index, .. } = self.current();
        machine.digest(*index).map_err(failed("`digest`"))
    }

    fn disturb(&mut self, upcoming: &Batch<'_, M::Command>) -> Result<()> {
        if self.restarts_late() { Ok(()) } else { self.disturb_now(upcoming) }
    }
}

impl<M: DurableMachine> Running<'_, M> {
    /// SQLite keeps commands without a commit, so no query may come between a restart and the repeated commands.
    fn restarts_late(&mut self) -> bool {
        matches!(self.disturbance, Disturbance::Reopen | Disturbance::Kill)
            && self.current().machine.as_stamped().is_some()
    }

    fn disturb_now(&mut self, upcoming: &Batch<'_, M::Command>) -> Result<()> {
        use Disturbance as D;
        let subject = self.subject;
        let mut current = self.current.take().expect("no disturbance has failed");
        self.current = Some(match self.disturbance {
            D::None | D::Encode | D::RepeatQueries | D::UseClone | D::Batch => current,
            D::Commit => {
                current.commit()?;
                current
            }
            D::Reopen => {
                current.commit()?;
                current.apply(upcoming)?;
                subject.reopen(current)?
            }
            D::Kill => {
                current.commit()?;
                current.apply(upcoming)?;
                subject.open(crash_image(current.directory.path())?, current.committed.take())?
            }
            // A node takes no snapshot before its first commit.
            D::Restore | D::RestoreLate if current.index == LogIndex::ZERO => current,
            D::Restore => {
                let mut target = self.outdated.take().map_or_else(|| subject.create(), Ok)?;
                current.transfer(&[], &mut target)?;
                self.outdated = Some(current);
                // Both the open machine and its files must be up to date.
                if target.index.get().is_multiple_of(2) { subject.reopen(target)? } else { target }
            }
            D::RestoreLate => {
                let mut target = subject.create()?;
                current.transfer(upcoming, &mut target)?;
                target
            }
        });
        Ok(())
    }
}

fn failed<E: Display>(action: &str) -> impl FnOnce(E) -> Finding {
    Finding::from_error(FailureKind::Error, action)
}

/// Returns a value whose metadata is unique and, like that of a node, is not valid UTF-8.
fn applied_state(index: LogIndex, label: &[u8]) -> AppliedState {
    AppliedState::new(index, [&[0xff], label, &index.get().to_le_bytes()].concat())
}

fn read_snapshot(reader: impl Read) -> Result<Vec<u8>, MachineError> {
    let mut bytes = Vec::new();
    if reader.take(SNAPSHOT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > SNAPSHOT_BYTES_MAX {
        return Err(format!("it has more than {SNAPSHOT_BYTES_MAX} bytes").into());
    }
    Ok(bytes)
}

/// Prefers a file system in memory, because a check spends most of its time in `fsync` otherwise.
fn temporary_directory() -> Result<TempDir> {
    const PREFIX: &str = "raft-test-";
    let preferred = std::env::var_os("TMPDIR").unwrap_or_else(|| "/dev/shm".into());
    TempDir::with_prefix_in(PREFIX, preferred)
        .or_else(|_| TempDir::with_prefix(PREFIX))
        .map_err(Finding::from_error(FailureKind::Inconclusive, "Creating a temporary directory"))
}

/// Copies the files of a running machine, as a killed process would leave them.
fn crash_image(directory: &Path) -> Result<TempDir> {
    let mut attempts = 1..COPY_ATTEMPTS;
    loop {
        let image = temporary_directory()?;
        match copy_unchanged(directory, image.path()) {
            Err(_) if attempts.next().is_some() => {}
            copied => {
                let failed =
                    Finding::from_error(FailureKind::Inconclusive, "Copying the machine's files");
                return copied.map(|()| image).map_err(failed);
            }
        }
    }
}

/// Copies a directory, and fails if it has changed in the meantime.
fn copy_unchanged(from: &Path, to: &Path) -> io::Result<()> {
    let before = list(from, Path::new(""))?;
    for (path, ..) in &before {
        match from.join(path) {
            source if source.is_dir() => fs::create_dir(to.join(path))?,
            source => _ = fs::copy(source, to.join(path))?,
        }
    }
    let is_unchanged = before == list(from, Path::new(""))?;
    if is_unchanged { Ok(()) } else { Err(io::Error::other("they keep changing")) }
}

/// Lists the relative path, size and modification time of everything in `directory` of `root`, parents first.
fn list(root: &Path, directory: &Path) -> io::Result<Vec<(PathBuf, u64, SystemTime)>> {
    let mut all = Vec::new();
    for entry in fs::read_dir(root.join(directory))? {
        let entry = entry?;
        let (path, metadata) = (directory.join(entry.file_name()), entry.metadata()?);
        all.push((path.clone(), metadata.len(), metadata.modified()?));
        if metadata.is_dir() {
            all.extend(list(root, &path)?);
        }
    }
    Ok(all)
}
