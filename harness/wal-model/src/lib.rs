//! A log on a simulated disk, and a model of its expected contents. The tests of `wal` and the failure suite share them.

use anyhow::{Context as _, Result, bail, ensure};
use wal::{Options, Recovered, Replay, Restart, Sequence, SimDirectory, Wal};

/// An operation on the log.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Step {
    /// Appends a record of this length.
    Append(usize),
    /// Sets a head of this length.
    Head(usize),
    /// Syncs the log.
    Sync,
    /// Compacts the log, keeping this many of the most recent records.
    Compact(u64),
    /// Starts a new segment.
    RollOver,
    /// Closes the log. The next step opens it.
    Close,
    /// Drops the log without closing it, and opens it.
    Reopen,
    /// Crashes, and opens the log.
    Crash(Restart),
}

/// A state that recovery may return: the number of records, and the head.
type Boundary = (u64, Option<Vec<u8>>);

/// A log and its model.
pub struct World {
    /// The files of the log.
    pub directory: SimDirectory,
    /// The options of the next open.
    pub options: Options,
    /// The log, while it is open.
    pub wal: Option<Wal<SimDirectory>>,
    /// All appended records. Record `n` is at index `n - 1`.
    records: Vec<Vec<u8>>,
    head: Option<Vec<u8>>,
    /// The state after each batch. The first entry is the empty log.
    boundaries: Vec<Boundary>,
    /// The index of the last entry in `boundaries` that must survive a crash.
    durable: usize,
    /// Records before this sequence number may have been compacted away.
    kept: u64,
    counter: u64,
}

/// An open log, the result of recovery, and the replayed records.
type Opened = (Wal<SimDirectory>, Recovered, Vec<(Sequence, Vec<u8>)>);

/// Opens the log in `directory`.
pub fn read(directory: &SimDirectory, options: &Options) -> Result<Opened, wal::OpenError> {
    let mut records = Vec::new();
    let visit = |replay: Replay<'_>| match replay {
        Replay::Record { sequence, bytes } => records.push((sequence, bytes.to_vec())),
        Replay::Head(_) => {}
    };
    let (wal, recovered) = Wal::open_in(directory.clone(), options.clone(), visit)?;
    Ok((wal, recovered, records))
}

/// Changes the contents of the file `name` durably.
pub fn edit(directory: &SimDirectory, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = directory.contents(name).expect("the file exists");
    change(&mut bytes);
    directory.put(name, &bytes);
}

impl World {
    /// Creates an empty directory. `seed` determines the effects of its faults.
    pub fn new(seed: u64, options: Options) -> Self {
        Self {
            directory: SimDirectory::new(seed),
            options,
            wal: None,
            records: Vec::new(),
            head: None,
            boundaries: vec![(0, None)],
            durable: 0,
            kept: 1,
            counter: seed << 32,
        }
    }

    /// Like [`new`](Self::new), and then applies `steps`.
    pub fn after(seed: u64, options: Options, steps: &[Step]) -> Result<Self> {
        let mut world = Self::new(seed, options);
        world.run(steps)?;
        Ok(world)
    }

    /// Applies `steps` in order, and stops at the first failure.
    pub fn run(&mut self, steps: &[Step]) -> Result<()> {
        steps.iter().try_for_each(|&step| self.step(step))
    }

    /// Opens the log without checking it against the model.
    pub fn read(&self) -> Result<Opened, wal::OpenError> {
        read(&self.directory, &self.options)
    }

    /// Returns the record that was appended with `sequence`.
    pub fn record(&self, sequence: Sequence) -> Option<&[u8]> {
        self.records.get(sequence.get().checked_sub(1)? as usize).map(Vec::as_slice)
    }

    /// Returns the sequence numbers of the records that no compaction has released.
    pub fn needed(&self) -> impl Iterator<Item = Sequence> {
        (self.kept..=self.records.len() as u64).map(Sequence::new)
    }

    /// Returns unique contents for a record.
    fn bytes(&mut self, len: usize) -> Vec<u8> {
        self.counter += 1;
        let unique = self.counter.to_le_bytes();
        unique.iter().copied().cycle().take(len.max(8)).collect()
    }

    /// Applies `step` to the log and the model. Fails if the log returns an error or differs from the model.
    pub fn step(&mut self, step: Step) -> Result<()> {
        if self.wal.is_none() && !matches!(step, Step::Reopen | Step::Crash(_)) {
            self.open()?;
        }
        match step {
            Step::Append(len) => {
                let bytes = self.bytes(len);
                let sequence = self.wal()?.append(&bytes)?;
                self.records.push(bytes);
                let due = self.records.len() as u64;
                ensure!(sequence.get() == due, "{sequence} was given, expected r{due}");
            }
            Step::Head(len) => {
                let bytes = self.bytes(len);
                self.wal()?.set_head(&bytes)?;
                self.head = Some(bytes);
            }
            Step::Sync => self.sync()?,
            Step::Compact(last) => {
                self.batch();
                let before = (self.records.len() as u64 + 1).saturating_sub(last).max(1);
                self.kept = self.kept.max(before);
                let first = self.wal()?.compact(Sequence::new(before))?;
                let kept = self.kept;
                ensure!(first.get() <= kept, "{first} is the first, expected at most {kept}");
                self.durable = self.boundaries.len() - 1;
            }
            Step::RollOver => {
                self.batch();
                self.wal()?.roll_over()?;
                self.durable = self.boundaries.len() - 1;
            }
            Step::Close => {
                self.batch();
                if let Some(wal) = self.wal.take() {
                    wal.close()?;
                }
                self.durable = self.boundaries.len() - 1;
            }
            Step::Reopen => {
                self.wal = None;
                self.open()?;
            }
            Step::Crash(restart) => {
                self.crash(restart);
                self.open()?;
            }
        }
        Ok(())
    }

    fn wal(&mut self) -> Result<&mut Wal<SimDirectory>> {
        self.wal.as_mut().context("the log is open")
    }

    /// Records a batch boundary before the pending records are written. From this point, recovery may return them.
    fn batch(&mut self) {
        let boundary = (self.records.len() as u64, self.head.clone());
        if self.boundaries.last() != Some(&boundary) {
            self.boundaries.push(boundary);
        }
    }

    fn sync(&mut self) -> Result<()> {
        self.batch();
        let durable = self.wal()?.sync()?;
        let due = self.records.len() as u64;
        ensure!(durable.get() == due, "durable up to {durable}, expected r{due}");
        self.durable = self.boundaries.len() - 1;
        Ok(())
    }

    /// Crashes, and leaves the log closed.
    pub fn crash(&mut self, restart: Restart) {
        self.wal = None;
        self.directory.restart(restart);
    }

    /// Opens the log and checks it against the model. The recovered state counts as durable afterwards.
    pub fn open(&mut self) -> Result<Recovered> {
        let recovered = self.open_losing(0)?;
        ensure!(recovered.gaps.is_empty(), "expected no gaps");
        Ok(recovered)
    }

    /// Like `open`, but allows the last `lost` durable batches to be missing.
    pub fn open_losing(&mut self, lost: usize) -> Result<Recovered> {
        let (wal, recovered, records) = read(&self.directory, &self.options).context("opening")?;
        let first = recovered.first.get();
        ensure!(first <= self.kept, "the log starts at {first}, expected at most {}", self.kept);
        for (place, (sequence, bytes)) in records.iter().enumerate() {
            let due = first + place as u64;
            ensure!(sequence.get() == due, "found {sequence}, expected r{due}");
            let Some(written) = self.records.get(due as usize - 1) else {
                bail!("{sequence} was never appended");
            };
            ensure!(written == bytes, "{sequence} differs from the appended record");
        }
        let next = first + records.len() as u64;
        ensure!(recovered.next.get() == next, "the next is {}, expected {next}", recovered.next);
        let found: Boundary = (next - 1, recovered.head.clone());
        let least = self.durable.saturating_sub(lost);
        let fits = self.boundaries[least..].iter().rposition(|it| *it == found);
        let Some(fits) = fits else {
            bail!(
                "found {} records and head {:?}, expected one of {:?}",
                found.0,
                found.1.map(|it| it.len()),
                self.boundaries[least..].iter().map(|it| it.0).collect::<Vec<_>>()
            );
        };
        self.boundaries.truncate(least + fits + 1);
        self.durable = least + fits;
        self.records.truncate(found.0 as usize);
        self.head = found.1;
        self.wal = Some(wal);
        Ok(recovered)
    }
}
