//! A machine that runs scripts, driven as a node drives it.

use std::io::Read;
use std::path::PathBuf;

#[allow(unused_imports, reason = "later versions of `rusqlite` need it for `Batch`")]
use fallible_iterator::FallibleIterator;
use raft::durable::stamped::{Deadline, Stamp};
use raft::durable::{AppliedState, MachineError};
use raft::sqlite::rusqlite::types::ValueRef;
use raft::sqlite::rusqlite::{self, Batch, Connection};
use raft::sqlite::{CommandKind, Rejected, Sqlite, SqliteMachine};
use raft::{DurableMachine, LogIndex};
use tempfile::TempDir;

/// The prefixes that select how a script is executed.
pub(crate) const MIGRATION: &str = "/* migration */";
pub(crate) const VACUUM: &str = "/* vacuum */";
pub(crate) const CARELESS: &str = "/* ignore errors */";
pub(crate) const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

pub(crate) type Output = Result<String, Rejected>;

/// Holds the SQL text for `setup`.
#[derive(Clone, Copy)]
pub(crate) struct Scripts(pub(crate) &'static str);

/// Runs `script`, and returns all rows as text. A single statement goes through the cache.
pub(crate) fn run(db: &Connection, script: &str) -> rusqlite::Result<String> {
    let text = |value: ValueRef<'_>| match value {
        ValueRef::Integer(integer) => integer.to_string(),
        ValueRef::Text(text) => text.escape_ascii().to_string(),
        ValueRef::Blob(blob) => format!("x{:x}", cluster::Digest::of(&blob)),
        other => format!("{other:?}"),
    };
    let mut all = Vec::new();
    let mut collect = |statement: &mut rusqlite::Statement<'_>| {
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            all.push(
                Vec::from_iter(
                    (0..row.as_ref().column_count()).map(|it| text(row.get_ref_unwrap(it))),
                )
                .join("|"),
            );
        }
        rusqlite::Result::<()>::Ok(())
    };
    if script.contains(';') {
        let mut statements = Batch::new(db, script);
        while let Some(mut statement) = statements.next()? {
            collect(&mut statement)?;
        }
    } else {
        collect(&mut *db.prepare_cached(script)?)?;
    }
    Ok(all.join(";"))
}

impl SqliteMachine for Scripts {
    type Command = String;
    type Output = String;
    type Query = String;
    type Answer = String;

    fn setup(&self, db: &Connection) -> rusqlite::Result<()> {
        db.execute_batch(self.0)
    }

    fn apply(&self, db: &Connection, _: LogIndex, script: &String) -> rusqlite::Result<String> {
        assert!(script != "panic", "deliberate panic");
        match script.strip_prefix(CARELESS) {
            Some(script) => Ok(script.split(';').filter_map(|it| run(db, it).ok()).collect()),
            None => run(db, script),
        }
    }

    fn query(&self, db: &Connection, script: &String) -> rusqlite::Result<String> {
        run(db, script)
    }

    fn kind(script: &String) -> CommandKind {
        match script {
            _ if script.starts_with(MIGRATION) => CommandKind::Migration,
            _ if script.starts_with(VACUUM) => CommandKind::Vacuum,
            _ => CommandKind::Ordinary,
        }
    }

    fn steps_max(&self) -> u64 {
        100_000
    }

    fn growth_max(&self) -> u64 {
        2 << 20
    }
}

/// Prefers a file system in memory, because the tests would otherwise mostly wait for syncs.
pub(crate) fn directory() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap()
}

pub(crate) struct Node {
    pub(crate) machine: Sqlite<Scripts>,
    /// The number of applied commands.
    pub(crate) applied: usize,
    scripts: Scripts,
    directory: TempDir,
}

impl Node {
    pub(crate) fn new(setup: &'static str) -> Self {
        Self::open(directory(), Scripts(setup))
    }

    /// Creates a node whose files may be large.
    pub(crate) fn on_disk() -> Self {
        Self::open(TempDir::new().unwrap(), Scripts(""))
    }

    fn open(directory: TempDir, scripts: Scripts) -> Self {
        let mut machine = Sqlite::open_concurrent(directory.path().join("db"), scripts).unwrap();
        let applied = machine.applied().unwrap().map_or(0, |it| it.index.get() as usize);
        Self { machine, applied, scripts, directory }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path().join("db")
    }

    pub(crate) fn restart(self) -> Self {
        drop(self.machine);
        Self::open(self.directory, self.scripts)
    }

    pub(crate) fn apply(&mut self, scripts: &[String]) -> Result<Vec<Output>, MachineError> {
        let stamps = (self.applied as u64 + 1..).map(LogIndex::new).map(Stamp::fixed);
        self.applied += scripts.len();
        self.machine.as_stamped().unwrap().apply_stamped(&Vec::from_iter(stamps.zip(scripts)))
    }

    pub(crate) fn write(&mut self, script: &str) -> Output {
        self.apply(&[script.to_owned()]).unwrap().remove(0)
    }

    pub(crate) fn read(&mut self, script: &str) -> Output {
        self.machine.query(&script.to_owned()).unwrap()
    }

    fn state(&self) -> AppliedState {
        AppliedState::new(LogIndex::new(self.applied as u64), vec![0; self.applied * 997 % 9000])
    }

    pub(crate) fn commit(&mut self) {
        self.machine.commit(&self.state()).unwrap();
    }

    pub(crate) fn install(&mut self, source: &mut Self) -> Result<(), MachineError> {
        let mut bytes = Vec::new();
        source.commit();
        source.machine.snapshot()?.read_to_end(&mut bytes)?;
        self.machine.receive(0, &bytes)?;
        self.applied = source.applied;
        self.machine.install(&source.state())
    }

    pub(crate) fn audit(&mut self) -> Result<u64, MachineError> {
        Ok(self.machine.as_stamped().unwrap().audit(true)?(&Deadline::default())?
            .ok_or("no hash")?)
    }
}
