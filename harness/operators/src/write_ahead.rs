//! Runs the write-ahead log under a series of disk faults, and then damages its files.
//!
//! The nodes of the other runs use few of the log's options, and meet few faults each. Here, every open draws new options,
//! and a further fault may strike the recovery from the previous one.

mod damage;

use anyhow::{Context, Result, bail, ensure};
use cluster::Rng;
use wal::{AppendError, Mutant, OpenError, Options, Restart, SyncError, Trouble};
use wal_model::{Step, World};

use crate::failure::Failure;
use crate::report::Report;

/// The number of lives of a log. Each ends with a fault or a crash.
const LIVES: u64 = 12;
const RECORD_MAX: usize = 9_000;

/// Executes the run of `seed`, with a planted `bug` if there is one.
pub fn run(seed: u64, bug: Option<Mutant>) -> Report {
    Report::of_process(seed, move |_| {
        let options = bug.into_iter().fold(Options::default(), Options::plant);
        let world = World::new(seed, options.record_bytes_max(RECORD_MAX));
        let mut run =
            Run { world, rng: Rng::from_seed(seed), spares_max: 0, report: Report::default() };
        let result = (0..LIVES).try_for_each(|_| run.live());
        let failure = result.err().map(|it| Failure::new("the log misbehaves", format!("{it:#}")));
        Report { failure, ..run.report }
    })
}

struct Run {
    world: World,
    rng: Rng,
    spares_max: usize,
    report: Report,
}

impl Run {
    fn note(&mut self, line: String) {
        self.report.transcript.push((Default::default(), line));
    }

    /// Opens the log with new options, and uses it until a fault or a crash.
    fn live(&mut self) -> Result<()> {
        let Self { world, rng, .. } = self;
        self.spares_max = rng.index(4);
        world.options = (world.options.clone().segment_bytes(4096 << rng.below(3)))
            .prepare_bytes([0, 1024, 8192][rng.index(3)])
            .align([8, 8, 512, 4096][rng.index(4)])
            .spares_max(self.spares_max);
        self.note(format!("{:?}", self.world.options));
        let troubles = [None, Some(Trouble::Crash), Some(Trouble::Error), Some(Trouble::Full)];
        let trouble = troubles[self.rng.index(troubles.len())];
        if let Some(trouble) = trouble {
            let most = 4 << self.rng.below(6);
            let later = self.rng.within(1..=most);
            self.note(format!("fault: {trouble:?} at operation {later} from now"));
            self.world.directory.trouble_at(self.world.directory.operations() + later, trouble);
        }
        match self.work() {
            Err(error) if trouble.is_some() && is_io(&error) => self.check_poisoned(&error)?,
            Ok(()) if trouble.is_none() => {
                self.world.step(Step::Close)?;
                let damage = damage::check(&mut self.world, &mut self.rng)?;
                self.note(damage);
            }
            result => result?,
        }
        let restart = [Restart::Process, Restart::Power][self.rng.index(2)];
        self.note(format!("crash: {restart:?}"));
        self.world.crash(restart);
        Ok(())
    }

    fn work(&mut self) -> Result<()> {
        self.world.step(Step::Reopen)?;
        self.check_refusals()?;
        // Frames of one length line up with the stale frames in a recycled file.
        let length = (self.rng.below(3) == 0).then_some(100);
        for _ in 0..self.rng.below(80) {
            let most = if self.rng.below(16) == 0 { RECORD_MAX } else { 700 };
            let steps = match self.rng.below(20) {
                0..6 => vec![Step::Append(length.unwrap_or(self.rng.index(most + 1))), Step::Sync],
                6..10 if length.is_none() => vec![Step::Append(self.rng.index(most + 1))],
                10 if length.is_none() => vec![Step::Head(self.rng.index(60))],
                11..14 => vec![Step::Compact(self.rng.below(12))],
                14 => vec![Step::RollOver],
                15 => vec![Step::Close],
                16 => vec![Step::Reopen],
                _ => vec![Step::Sync],
            };
            self.note(format!("{steps:?}"));
            self.world.run(&steps)?;
            self.report.operations += 1;
            self.check_files()?;
        }
        Ok(())
    }

    /// Checks that the open log refuses a second owner and a long record.
    fn check_refusals(&mut self) -> Result<()> {
        match self.world.read() {
            Err(OpenError::Locked { .. }) => {}
            Err(error) => bail!(error),
            Ok(_) => bail!("a second open succeeds"),
        }
        let long = self.world.wal.as_mut().context("no log")?.append(&[0; RECORD_MAX + 1]);
        ensure!(matches!(long, Err(AppendError::TooLong { .. })), "a long record gives {long:?}");
        Ok(())
    }

    /// Checks that the directory has only the needed segments and the allowed spares.
    fn check_files(&self) -> Result<()> {
        let Some(wal) = &self.world.wal else { return Ok(()) };
        let names = self.world.directory.names();
        let needed = Vec::from_iter(wal.needed_segments().map(wal::segment_name));
        ensure!(
            needed.iter().all(|it| names.contains(it)),
            "{needed:?} are needed, and {names:?} exist"
        );
        ensure!(wal.segments() == needed.len(), "the log counts {} segments", wal.segments());
        let spares = names.iter().filter(|it| it.starts_with("spare-")).count();
        ensure!(spares <= self.spares_max + 1, "there are too many spares: {names:?}");
        Ok(())
    }

    /// Checks that the log accepts nothing after a failed sync, because the disk may have dropped its data.
    fn check_poisoned(&mut self, error: &anyhow::Error) -> Result<()> {
        self.note(format!("error: {error:#}"));
        let wal = self.world.wal.as_mut().filter(|_| error.is::<SyncError>());
        let Some(wal) = wal else { return Ok(()) };
        ensure!(
            wal.append(b"late").is_err() && wal.sync().is_err(),
            "the log continues after an error"
        );
        Ok(())
    }
}

/// Returns `true` if the log has reported a failed operation, as opposed to corruption or a wrong result.
fn is_io(error: &anyhow::Error) -> bool {
    error.is::<SyncError>() || matches!(error.downcast_ref(), Some(OpenError::Io { .. }))
}
