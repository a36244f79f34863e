//! The durable machine, which combines the connections and the files of one database.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use platform::sync::lock;

use super::errors::{Rejected, classify};
use super::files::Files;
use super::ledger::{self, Ahead};
use super::machine::{CommandKind, SqliteMachine};
use super::readers::{Concurrent, QueryConnection, Shared};
use super::unstamped::Unstamped;
use super::writer::Writer;
use super::{connection, digest};
use crate::LogIndex;
use crate::durable::stamped::{Audit, Deadline, Readers, Stamp, StampedMachine};
use crate::durable::{AppliedState, DurableMachine, MachineError};

type Output<M> = Result<<M as SqliteMachine>::Output, Rejected>;
type Answer<M> = Result<<M as SqliteMachine>::Answer, Rejected>;
pub(super) type ReadersOf<M> = dyn Readers<<M as SqliteMachine>::Query, Answer<M>>;

/// A durable machine that runs `M` on an SQLite file. Pass it to [`Config::durable`](crate::Config::durable).
///
/// The [rules](super) need the leader's stamps, which only a node supplies. Direct calls of [`DurableMachine::apply`],
/// for example from a wrapper, execute commands without the rules.
pub struct Sqlite<M> {
    machine: Box<dyn Holder<M>>,
    /// Declared before the other connections, because only a writer can clean up when it is the last to close.
    pub(super) shared: Arc<Shared>,
    /// Set from the first stamped command on.
    writer: Option<Writer>,
    /// Its connection also serves digests, snapshots, and the queries that are not concurrent. `None` after a failed
    /// installation.
    unstamped: Option<Unstamped>,
    ahead: Ahead,
    files: Files,
}

/// The owner of a machine, which can share it with other threads if it is `Sync`.
trait Holder<M>: AsRef<M> + Send {
    fn readers(&self, shared: &Arc<Shared>) -> Option<Arc<ReadersOf<M>>>
    where
        M: SqliteMachine;
}

impl<M: SqliteMachine> Holder<M> for Box<M> {
    fn readers(&self, _: &Arc<Shared>) -> Option<Arc<ReadersOf<M>>> {
        None
    }
}

impl<M: SqliteMachine + Sync> Holder<M> for Arc<M> {
    fn readers(&self, shared: &Arc<Shared>) -> Option<Arc<ReadersOf<M>>> {
        Some(Arc::new(Concurrent {
            machine: Arc::clone(self),
            shared: Arc::clone(shared),
            is_inline: false,
        }))
    }
}

const CLOSED: &str = "the database is closed";

impl<M: SqliteMachine> Sqlite<M> {
    /// Opens or creates the database at `path`. Put it into the node's data directory, because the log and the database
    /// are only valid together.
    ///
    /// Queries run on read-only connections, concurrently with commands and with each other.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, or if [`SqliteMachine::setup`] fails. The error names the path.
    pub fn open_concurrent(path: impl AsRef<Path>, machine: M) -> Result<Self, MachineError>
    where
        M: Sync,
    {
        Self::open_held(path.as_ref(), Box::new(Arc::new(machine)))
    }

    /// Like [`open_concurrent`](Self::open_concurrent), for a machine that is not `Sync`. Queries and commands take
    /// turns on one thread, and the changes of a query are undone.
    ///
    /// # Errors
    /// The same as for `open_concurrent`.
    pub fn open(path: impl AsRef<Path>, machine: M) -> Result<Self, MachineError> {
        Self::open_held(path.as_ref(), Box::new(Box::new(machine)))
    }

    fn open_held(path: &Path, machine: Box<dyn Holder<M>>) -> Result<Self, MachineError> {
        let mut files = Files::new(path);
        let (unstamped, ahead) = connect(&mut files, (*machine).as_ref())
            .map_err(|error| format!("cannot open {}: {error}", files.path().display()))?;
        let shared =
            Arc::new(Shared::new(files.path().to_owned(), Arc::clone(&unstamped.connection.file)));
        Ok(Self { machine, shared, writer: None, unstamped: Some(unstamped), ahead, files })
    }

    fn machine(&self) -> &M {
        (*self.machine).as_ref()
    }

    /// Returns a connection that sees all applied commands.
    fn connection(&self) -> Result<&QueryConnection, MachineError> {
        let unstamped = self.unstamped.as_ref().ok_or(CLOSED)?;
        if unstamped.is_dirty() {
            unstamped.begin(self.machine())?;
        }
        Ok(&unstamped.connection)
    }

    fn check_files(&self) -> Result<(), MachineError> {
        self.files.check()?;
        let Some(damage) = self.shared.damage.get() else { return Ok(()) };
        let path = self.files.path().display();
        Err(format!("{path} is damaged: {damage}; replace this node like a lost machine").into())
    }
}

fn connect(
    files: &mut Files,
    machine: &impl SqliteMachine,
) -> Result<(Unstamped, Ahead), MachineError> {
    let unstamped = Unstamped::open(files.path(), &files.open()?, machine)?;
    let ahead = Ahead::load(&unstamped.connection.db)?;
    files.remember()?;
    Ok((unstamped, ahead))
}

impl<M: SqliteMachine> DurableMachine for Sqlite<M> {
    type Command = M::Command;
    type Output = Result<M::Output, Rejected>;
    type Query = M::Query;
    type Answer = Result<M::Answer, Rejected>;

    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError> {
        Ok(ledger::applied(&self.connection()?.db)?)
    }

    fn apply(
        &mut self,
        batch: &[(LogIndex, &M::Command)],
    ) -> Result<Vec<Self::Output>, MachineError> {
        let unstamped = self.unstamped.as_mut().ok_or(CLOSED)?;
        self.writer = None;
        batch
            .iter()
            .map(|&(index, command)| unstamped.apply((*self.machine).as_ref(), index, command))
            .collect()
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        // A commit lets the node compact its log, which is the last copy of what a deleted file contains.
        self.check_files()?;
        self.ahead.pass(applied.index);
        let machine = (*self.machine).as_ref();
        self.shared.writing(|| match &self.writer {
            Some(writer) => Ok(writer.commit(machine, applied)?),
            None => self.unstamped.as_mut().ok_or(CLOSED)?.commit(machine, applied),
        })
    }

    fn query(&mut self, query: &M::Query) -> Result<Self::Answer, MachineError> {
        self.query_until(query, &Deadline::default())
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        if !self.ahead.is_empty() {
            return Err("the node is still reading its log after a restart".into());
        }
        let QueryConnection { db, file, .. } = self.connection()?;
        self.files.snapshot(db, file)
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        Ok(self.files.receive(offset, bytes)?)
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        let received = self.files.open_received()?;
        // A sender of 7e28fff has not audited its snapshot. An empty node has nothing to lose, and audits later.
        if self.applied()?.is_some() {
            digest::check_structure(&received)
                .map_err(|error| format!("the received database is damaged: {error}"))?;
        }
        connection::make_durable(&received)?;
        ledger::create(&received)?;
        received.execute_batch("DELETE FROM _raft")?;
        ledger::store(&received, applied)?;
        self.files.accept(received)?;
        // Close the old database before its file is replaced.
        let mut current = lock(&self.shared.current);
        (current.idle, self.writer, self.unstamped) = (Vec::new(), None, None);
        let (unstamped, ahead) = connect(&mut self.files, (*self.machine).as_ref())?;
        current.file = Arc::clone(&unstamped.connection.file);
        (self.unstamped, self.ahead) = (Some(unstamped), ahead);
        Ok(())
    }

    fn digest(&mut self, index: LogIndex) -> Result<Option<u64>, MachineError> {
        if !self.ahead.is_empty() {
            return Ok(None);
        }
        let digest =
            self.machine().digest(&self.connection()?.db, index).map_err(|it| self.shared.note(it));
        self.check_files()?;
        digest.map(Some)
    }

    fn as_stamped(
        &mut self,
    ) -> Option<&mut dyn StampedMachine<M::Command, Output<M>, M::Query, Answer<M>>> {
        Some(self)
    }
}

#[doc(hidden)]
impl<M: SqliteMachine> StampedMachine<M::Command, Output<M>, M::Query, Answer<M>> for Sqlite<M> {
    fn apply_stamped(
        &mut self,
        batch: &[(Stamp, &M::Command)],
    ) -> Result<Vec<Output<M>>, MachineError> {
        let (machine, path) = ((*self.machine).as_ref(), self.files.path());
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => {
                let file = Arc::clone(&lock(&self.shared.current).file);
                // Queries must not see what unstamped commands have left in the connection.
                self.unstamped = Some(Unstamped::open(path, &file, machine)?);
                // The machines of 7e28fff, which are not concurrent, may not expect frequent repetitions.
                let may_repeat = self.machine.readers(&self.shared).is_some();
                self.writer.insert(Writer::open(path, &file, machine, may_repeat)?)
            }
        };
        let mut outputs = Vec::with_capacity(batch.len());
        while let rest @ [(stamp, _), ..] = &batch[outputs.len()..] {
            match self.ahead.take(*stamp)? {
                Some(output) => outputs.push(output),
                None => outputs.extend(self.shared.writing(|| writer.apply_some(machine, rest))?),
            }
        }
        Ok(outputs)
    }

    fn needs_stamp(&self) -> fn(&M::Command) -> bool {
        |command| M::kind(command) != CommandKind::Ordinary
    }

    fn query_until(
        &mut self,
        query: &M::Query,
        deadline: &Deadline,
    ) -> Result<Answer<M>, MachineError> {
        let connection = self.connection()?;
        match self.readers().filter(|_| connection.db.is_autocommit()) {
            Some(readers) => readers.query(query, None, deadline),
            None => classify(connection.run(deadline, |db| self.machine().query(db, query)))
                .map_err(|it| self.shared.note(it)),
        }
    }

    fn readers(&self) -> Option<Arc<ReadersOf<M>>> {
        self.machine.readers(&self.shared)
    }

    fn audit(&mut self, hashes: bool) -> Result<Audit, MachineError> {
        // An application with its own digest may expect some rows to differ.
        let own = self.digest(LogIndex::ZERO)?;
        let sample = digest::sample(&self.connection()?.db, LogIndex::ZERO);
        let audit = sample
            .and_then(|sample| self.shared.audit(self.machine(), hashes && own == Some(sample)));
        audit.map_err(|error| self.shared.note(error))
    }

    fn check(&mut self) -> Result<(), MachineError> {
        self.check_files()?;
        if !self.connection()?.db.is_autocommit() {
            return Ok(());
        }
        let (timeout, db) = (self.files.query_timeout()?, &self.connection()?.db);
        let shrink = || self.files.shrink(db);
        match timeout {
            Some(timeout) => self.shared.writing_alone(timeout, shrink),
            None => self.shared.writing(shrink),
        }
    }
}
