//! The `postgres://` backend, and a fencing check for your own transactions.
//!
//! Every request is one unnamed statement in its own transaction. A paused client therefore holds no lock in the
//! database, and requests work through PgBouncer in transaction mode. Each statement names its schema and sets the
//! options that it needs, so the state of a connection cannot change its result.

mod connections;
mod doctor;
mod parameters;
mod server;
mod tables;
mod tls;
mod writer;

use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use connections::{Connections, Lane};
use server::{Server, column, failure};
use tables::{SchemaHint, Tables};
use tokio_postgres::types::Type;
use tokio_postgres::{Row, Transaction};
use writer::{DURABLY, Writer};

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::Error;
use super::notifier::Notifier;
use super::options::ConnectOptions;
use super::pool::{Background, on_runtime};
use super::url::Url;
use crate::FencingToken;

/// The SQL that creates the backend's tables and functions.
///
/// [`connect`](crate::connect) runs it if they are missing. Run it in a migration if the application's role may not
/// create tables, or to use [`fence`] with locks from another backend.
pub const SCHEMA: &str = tables::SCHEMA;

/// Aborts `transaction` if a greater token has already been used for `resource`.
///
/// Call this before the transaction reads or writes the resource, with the token of an exclusive lock. A later holder's
/// own call waits until this transaction ends. With another driver, run `SELECT dlock_fence($1, $2)`.
///
/// # Errors
/// Fails with [`Lost`](super::ErrorKind::Lost) if the token is stale (SQLSTATE `LK001`), and otherwise if the statement fails.
///
/// # Examples
/// ```no_run
/// # use dlock_client as dlock;
/// # async fn f(locks: dlock::Client, mut database: tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let guard = locks.lock("reports").await?;
/// let transaction = database.transaction().await?;
/// dlock::backend::postgres::fence(&transaction, "reports", guard.token()).await?;
/// transaction.execute("UPDATE reports SET sent = true", &[]).await?;
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
pub async fn fence(
    transaction: &Transaction<'_>,
    resource: &str,
    token: FencingToken,
) -> Result<(), Error> {
    let token = i64::try_from(token.get())
        .map_err(|_| Error::invalid(format_args!("the token {token} exceeds a bigint")))?;
    let sql = "SELECT dlock_fence($1, $2)";
    let rows = transaction.query_typed(sql, &[(&resource, Type::TEXT), (&token, Type::INT8)]).await;
    rows.map(drop).map_err(failure)
}

const NOW: &str = "pg_catalog.clock_timestamp()";

pub(super) struct Postgres {
    connections: Connections,
    tables: Arc<Tables>,
    writer: Arc<Writer>,
    _maintenance: Background,
}

impl Postgres {
    pub(super) async fn open(mut url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        let sets_search_path = url.get("options").is_some_and(|it| it.contains("search_path"));
        let addresses = parameters::resolve(&mut url)?;
        // Supabase marks the URLs of its pooler with `supa`.
        let is_pooled = url.take_flag("pgbouncer")? | url.take("supa").is_some();
        let hint = SchemaHint { schema: url.take("schema"), sets_search_path };
        let connections = Connections::new(Server::new(url, addresses, options)?, is_pooled);
        let creates_nothing = options.creates_nothing;
        let tables = connections.run(Lane::Writes, move |connection| async move {
            let tables = Tables::find(&connection, &hint).await?;
            if tables.exist || creates_nothing {
                Ok(tables)
            } else {
                tables.create(&connection, &hint).await
            }
        });
        let tables = Arc::new(tables.await?);
        Ok(Self {
            writer: Arc::new(Writer::new(&tables)),
            _maintenance: connections.maintain(),
            connections,
            tables,
        })
    }

    /// Runs a statement that opens or renews a session, and returns `true` if it wrote a row.
    fn stamp(&self, sql: String, id: u64, ttl: Duration) -> Call<bool> {
        let listener = Arc::clone(&self.connections.listener);
        self.connections.run(Lane::Others, move |connection| async move {
            let (id, seconds, process) = (id.cast_signed(), ttl.as_secs_f64(), listener.process());
            let rows = connection
                .query(&sql, &[(&id, Type::INT8), (&seconds, Type::FLOAT8), (&process, Type::INT4)])
                .await?;
            Ok(!rows.is_empty())
        })
    }
}

impl Engine for Postgres {
    fn is_set_up(&self) -> bool {
        self.tables.exist
    }

    fn cancel_requests(&self) -> Call<()> {
        let server = Arc::clone(&self.connections.listener.server);
        Call::run(on_runtime(async move { server.cancel_all().await }))
    }

    fn diagnose(&self) -> Call<Vec<Finding>> {
        let (listener, tables) = (Arc::clone(&self.connections.listener), Arc::clone(&self.tables));
        self.connections
            .run(Lane::Others, |it| async move { doctor::diagnose(&it, &listener, &tables).await })
    }
}

impl Backend for Postgres {
    fn durability(&self) -> Durability {
        Durability::Primary
    }

    fn channel(&self) -> Option<NonZeroU8> {
        Some(self.connections.listener.channel)
    }

    fn notifier(&self) -> &Notifier {
        &self.connections.listener.server.notifier
    }

    fn notifies_other_clients(&self) -> bool {
        !self.connections.listener.is_pooled
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_millis(if self.notifies_other_clients() { 500 } else { 100 })
    }

    fn check_permissions(&self) -> Call<()> {
        let tables = Arc::clone(&self.tables);
        self.connections.run(Lane::Others, |it| async move { tables.check_permissions(&it).await })
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let (tables, writer) = (&self.tables, Arc::clone(&self.writer));
        let sql = format!("
            SELECT coalesce(version, 0), coalesce(bytes, '')
            FROM unnest($1) WITH ORDINALITY AS wanted (name, place) LEFT JOIN {tables}.dlock_records USING (name)
            ORDER BY place");
        self.connections.run(Lane::Others, |connection| async move {
            let rows = connection.query(&sql, &[(&names, Type::TEXT_ARRAY)]).await?;
            rows.iter()
                .map(|row| Ok(Stored::new(writer.observe(column(row, 0)?), column(row, 1)?)))
                .collect()
        })
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let (writer, payloads) =
            (Arc::clone(&self.writer), Vec::from_iter(topics.iter().map(u64::to_string)));
        let written = self
            .connections
            .run(Lane::Writes, |it| async move { writer.write(&it, writes, &payloads).await });
        if self.notifies_other_clients() {
            written
        } else {
            self.notifier().notify_after(written, topics)
        }
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let sql = format!(
            "SELECT name FROM {}.dlock_records WHERE name > $1 ORDER BY name LIMIT $2",
            self.tables
        );
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        self.connections.run(Lane::Others, move |connection| async move {
            let rows =
                connection.query(&sql, &[(&after, Type::TEXT), (&limit, Type::INT8)]).await?;
            rows.iter().map(|row| column(row, 0)).collect()
        })
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        let (tables, id) = (&self.tables, super::task::random_id());
        let sql = format!("
            WITH swept AS (
                DELETE FROM {tables}.dlock_sessions WHERE id IN (
                    SELECT id FROM {tables}.dlock_sessions WHERE expires < pg_catalog.now() LIMIT 100 FOR UPDATE SKIP LOCKED))
            INSERT INTO {tables}.dlock_sessions VALUES ($1, {NOW} + make_interval(secs => $2), $3)
            RETURNING {DURABLY}");
        let opened = self.stamp(sql, id, ttl);
        Call::run(async move { opened.await.map(|_| id) })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        let tables = &self.tables;
        let sql = format!("
            UPDATE {tables}.dlock_sessions SET expires = {NOW} + make_interval(secs => $2), listener = $3
            WHERE id = $1 AND expires > {NOW}
            RETURNING {DURABLY}");
        self.stamp(sql, id, ttl)
    }

    fn close_session(&self, id: u64) -> Call<()> {
        let sql = format!("DELETE FROM {}.dlock_sessions WHERE id = $1", self.tables);
        self.connections.run(Lane::Writes, move |connection| async move {
            connection.query(&sql, &[(&id.cast_signed(), Type::INT8)]).await.map(drop)
        })
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        let (tables, ids) = (&self.tables, Vec::from_iter(ids.into_iter().map(u64::cast_signed)));
        // A session has ended only once its row is deleted, because a renewal may be about to commit.
        let sql = format!("
            WITH expired AS (
                DELETE FROM {tables}.dlock_sessions WHERE id = ANY ($1) AND expires <= {NOW} RETURNING id, {DURABLY})
            SELECT extract(epoch FROM expires - {NOW})::float8,
                coalesce(listener, 0) = 0 OR EXISTS (SELECT FROM pg_stat_get_activity(listener))
            FROM unnest($1) WITH ORDINALITY AS wanted (id, place)
            LEFT JOIN {tables}.dlock_sessions AS stored ON stored.id = wanted.id AND stored.id NOT IN (SELECT id FROM expired)
            ORDER BY place");
        self.connections.run(Lane::Others, |connection| async move {
            connection.query(&sql, &[(&ids, Type::INT8_ARRAY)]).await?.iter().map(status).collect()
        })
    }
}

fn status(row: &Row) -> Result<Option<SessionStatus>, Error> {
    let Some(seconds) = column(row, 0)? else { return Ok(None) };
    let remaining = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    Ok(Some(SessionStatus::new(remaining, column(row, 1)?)))
}
