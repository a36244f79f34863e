//! The client of the ready-made machine.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use cluster::NodeId;
use cluster::call::Call;
use platform::sync::lock;
use serde::de::DeserializeOwned;

use super::errors::{Error, Rejected, classify};
use super::readers::{Concurrent, Shared};
use super::rows::Executed;
use super::sql::{Sql, SqlCommand};
use super::statement::{Params, Statement};
use super::storage::Sqlite;
use super::{connection, ledger};
use crate::durable::MachineError;
use crate::durable::stamped::{Deadline, Readers};
use crate::{Client, Config, Durable, ReadLevel};

/// The time for which a local query may occupy the caller's thread. A longer query starts again on the node's threads.
const INLINE_MAX: Duration = Duration::from_micros(100);
/// The default timeout of a migration and of a vacuum.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(600);

type Machine = Durable<Sqlite<Sql>>;

/// One node's copy of a replicated database.
#[derive(Clone, Debug)]
pub struct Replica {
    path: PathBuf,
    /// The database, while a node has it open.
    open: Arc<Mutex<Weak<Shared>>>,
}

impl Replica {
    /// Describes the database file at `path`. Put it into the node's data directory.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), open: Arc::default() }
    }

    /// Returns the settings with which a [`Service`](crate::Service) opens or creates the database.
    pub fn config(&self) -> Config<Machine> {
        let Self { path, open } = self.clone();
        let user = Mutex::new(None);
        Config::durable(move |opening| {
            let mut user = lock(&user);
            if let Some(other) =
                user.filter(|&it| it != opening.node && lock(&open).strong_count() > 0)
            {
                let remedy = "a `Replica` serves one node, so start each node with its own, or use `Replica::one_per_node`";
                return Err(format!("{other} already uses {}: {remedy}", path.display()).into());
            }
            *user = Some(opening.node);
            open_own(&path).inspect(|it| *lock(&open) = Arc::downgrade(&it.shared))
        })
    }

    /// Returns the settings for a whole cluster in one process. Each node has its own database in `directory`, such as
    /// `n1.db`. Give the builder the same directory, because a database is only valid together with its log.
    ///
    /// # Examples
    /// ```
    /// use raft::sqlite::{Database, Replica};
    ///
    /// let data = tempfile::tempdir()?;
    /// for count in 1..=2 {
    ///     let config = Replica::one_per_node(data.path());
    ///     let (client, _nodes) = raft::Client::builder("log", config).directory(data.path()).start(3)?;
    ///     let db = Database::new(client);
    ///     db.migrate(&["CREATE TABLE starts (at)"]).wait()?;
    ///     db.execute("INSERT INTO starts VALUES (datetime())", ()).wait()?;
    ///     assert_eq!(db.query_one::<i64>("SELECT count(*) FROM starts", ()).wait()?, count);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn one_per_node(directory: impl Into<PathBuf>) -> Config<Machine> {
        let directory = directory.into();
        Config::durable(move |opening| {
            let own = directory.join(opening.node.to_string());
            if !platform::fs::is_dir(&own)? {
                let remedy =
                    "pass the same directory to `Replica::one_per_node` and to the builder";
                return Err(format!("there is no log in {}: {remedy}", own.display()).into());
            }
            open_own(&own.with_extension("db"))
        })
    }

    /// Wraps the `client` of the node that was started with [`config`](Self::config). Short local queries then read this
    /// copy directly.
    pub fn database(&self, client: Client<Machine>) -> Database {
        let local = Some((client.nearest, self.clone()));
        Database { local, ..Database::new(client) }
    }

    /// Runs a query on the current thread. Returns `None` if it fails, or may take longer than `limit`.
    fn try_query(&self, statement: &Statement, limit: Duration) -> Option<Executed> {
        let shared = lock(&self.open).upgrade()?;
        let readers = Concurrent { machine: Arc::new(Sql), shared, is_inline: true };
        readers.query(statement, None, &Deadline::default().after(Some(limit))).ok()?.ok()
    }
}

/// Opens the database, unless it has tables that no node has created.
fn open_own(path: &Path) -> Result<Sqlite<Sql>, MachineError> {
    let is_foreign = connection::open(path, true).and_then(|db| {
        let has_tables =
            db.prepare("SELECT 1 FROM sqlite_schema WHERE name <> '_raft'")?.exists([])?;
        Ok(has_tables && !matches!(classify(ledger::applied(&db))?, Ok(Some(_))))
    });
    match is_foreign {
        Ok(true) => Err(format!(
            "{} is a database that no node has created: give the replica a new path in its data directory, and pass this \
             file to `import` if the cluster should start with it", path.display()).into()),
        Ok(false) | Err(_) => Sqlite::open_concurrent(path, Sql),
    }
}

/// A client of a replicated database. Clones are cheap.
///
/// Each method sends its request at once, and returns a [`Call`]. Block on it with `wait()`, or `.await` it in any
/// runtime. A write takes effect once, even if the client has to resend it. All methods fail with an [`Error`].
#[derive(Clone)]
pub struct Database {
    client: Client<Machine>,
    level: ReadLevel,
    maintenance_timeout: Duration,
    local: Option<(NodeId, Replica)>,
}

impl Database {
    /// Creates a client that sends every query to a node. Next to a server, use `Replica::database`.
    pub fn new(client: Client<Machine>) -> Self {
        Self {
            client,
            level: ReadLevel::Index,
            maintenance_timeout: MAINTENANCE_TIMEOUT,
            local: None,
        }
    }

    /// Returns the underlying client, for backups, watches and changes of the members.
    pub fn client(&self) -> &Client<Machine> {
        &self.client
    }

    /// Returns a clone whose calls have the given timeout. The default is 10 s, and 10 min for a migration or a vacuum.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            client: self.client.with_timeout(timeout),
            maintenance_timeout: timeout,
            ..self.clone()
        }
    }

    /// Returns a clone whose queries have the consistency of `level`. By default, queries are linearizable.
    #[must_use]
    pub fn with_level(&self, level: ReadLevel) -> Self {
        Self { level, ..self.clone() }
    }

    /// Executes one statement.
    pub fn execute(&self, sql: &str, params: impl Params) -> Call<Result<Executed, Error>> {
        let call = self.client.write(SqlCommand::Transaction(vec![Statement::new(sql, params)]));
        call.map_result(|output| Ok(output??.pop().unwrap_or_default()))
    }

    /// Executes `statements` in order, and returns one result for each. If one fails, none has an effect.
    pub fn transaction(
        &self,
        statements: impl IntoIterator<Item = Statement>,
    ) -> Call<Result<Vec<Executed>, Error>> {
        let call = self.client.write(SqlCommand::Transaction(statements.into_iter().collect()));
        call.map_result(|output| Ok(output??))
    }

    /// Returns the rows of a read-only statement. [`Executed::rows`] describes the conversion.
    pub fn query<T: DeserializeOwned + Send + 'static>(
        &self,
        sql: &str,
        params: impl Params,
    ) -> Call<Result<Vec<T>, Error>> {
        self.read(Statement::new(sql, params), Ok)
    }

    /// Like [`query`](Self::query), for a statement that returns at most one row.
    pub fn query_optional<T: DeserializeOwned + Send + 'static>(
        &self,
        sql: &str,
        params: impl Params,
    ) -> Call<Result<Option<T>, Error>> {
        self.read(Statement::new(sql, params), |rows| {
            (!rows.is_empty()).then(|| only(rows)).transpose()
        })
    }

    /// Like [`query`](Self::query), for a statement that returns exactly one row.
    pub fn query_one<T: DeserializeOwned + Send + 'static>(
        &self,
        sql: &str,
        params: impl Params,
    ) -> Call<Result<T, Error>> {
        self.read(Statement::new(sql, params), only)
    }

    fn read<T: DeserializeOwned + 'static, R: Send + 'static>(
        &self,
        statement: Statement,
        select: fn(Vec<T>) -> Result<R, Error>,
    ) -> Call<Result<R, Error>> {
        let convert = move |answer: Result<Executed, Rejected>| select(answer?.rows()?);
        let call = match self.local.as_ref().filter(|_| self.level == ReadLevel::Local) {
            Some((node, replica)) => match replica.try_query(&statement, INLINE_MAX) {
                Some(answer) => return Call::ready(convert(Ok(answer))),
                None => self.client.read_from(*node, self.level, statement),
            },
            None => self.client.read_at(self.level, statement),
        };
        call.map_result(move |answer| convert(answer?))
    }

    /// Runs those of `scripts` that the cluster has not run yet, each as one [migration](super::CommandKind::Migration).
    ///
    /// The scripts are numbered from 1. Every process may call this method at its start, also with an older, shorter
    /// list. A script that differs from the one that has run under its number is rejected.
    pub fn migrate(&self, scripts: &[impl AsRef<str>]) -> Call<Result<(), Error>> {
        let client = self.client.with_timeout(self.maintenance_timeout);
        let scripts = Vec::from_iter(scripts.iter().map(|it| it.as_ref().to_owned()));
        Call::run(async move {
            for (number, script) in (1..).zip(scripts) {
                let result = client.write(SqlCommand::Migration(number, script)).await?;
                result.map_err(|it| Rejected {
                    message: format!("migration {number}: {it}"),
                    ..it
                })?;
            }
            Ok(())
        })
    }

    /// Rebuilds the database file on every node, which returns free pages to the file system. Writes wait meanwhile.
    pub fn vacuum(&self) -> Call<Result<(), Error>> {
        let call = self.client.with_timeout(self.maintenance_timeout).write(SqlCommand::Vacuum);
        call.map_result(|output| Ok(output?.map(drop)?))
    }
}

fn only<T>(rows: Vec<T>) -> Result<T, Error> {
    let miscounted = |rows: Vec<T>| {
        Error::Row(format!("the query has returned {} rows, expected 1", rows.len()))
    };
    <[T; 1]>::try_from(rows).map(|[row]| row).map_err(miscounted)
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database")
            .field("level", &self.level)
            .field("local", &self.local)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DurableMachine;

    #[test]
    fn query_that_cannot_be_interrupted_never_runs_inline() {
        let directory = tempfile::tempdir().unwrap();
        let replica = Replica::new(directory.path().join("app.db"));
        let schema = "CREATE TABLE t (v); CREATE VIEW total AS SELECT Count (*) FROM t";
        rusqlite::Connection::open(&replica.path).unwrap().execute_batch(schema).unwrap();
        let mut machine = Sqlite::open_concurrent(&replica.path, Sql).unwrap();
        *lock(&replica.open) = Arc::downgrade(&machine.shared);
        for (sql, is_inline) in [
            ("SELECT 'count(' FROM t", true),
            ("SELECT * FROM total", false),
            ("SELECT * FROM pragma_integrity_check", false),
        ] {
            let statement = Statement::new(sql, ());
            machine.query(&statement).unwrap().unwrap();
            assert_eq!(replica.try_query(&statement, Duration::MAX).is_some(), is_inline, "{sql}");
        }
    }
}
