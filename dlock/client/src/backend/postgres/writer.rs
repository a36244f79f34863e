//! Writes records, and keeps their versions increasing if the sequence has fallen behind.
//!
//! Logical replication copies rows but no sequences. Each write therefore requires the sequence to have reached every
//! version that this client knows. A deleted record leaves a *mark* in `dlock_fences`, under a name of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use tokio::sync::OnceCell;
use tokio_postgres::types::Type;

use super::connections::channel_name;
use super::server::{Connection, column};
use super::tables::Tables;
use crate::backend::contract::Write;
use crate::backend::error::Error;

/// An expression that makes the commit wait for the disk and for any synchronous standby. The server reports a
/// cancelled wait only as a warning, so the expression also enables warnings.
pub(super) const DURABLY: &str = "pg_catalog.set_config('synchronous_commit', 'on', true) || pg_catalog.set_config('client_min_messages', 'warning', true)";
const MARK: &str = "'dlock:deleted-versions'";
/// The amount by which the version of a deleted record can exceed the mark.
const MARK_LAG: i64 = 1_024;

pub(super) struct Writer {
    tables: Arc<Tables>,
    /// The greatest version that this client has seen.
    highest: AtomicI64,
    /// The version from which a deletion must raise the mark.
    unmarked: AtomicI64,
    /// Whether the role may use `dlock_fences`, which locks do not otherwise need. Set before the first write.
    keeps_mark: OnceCell<bool>,
}

impl Writer {
    pub(super) fn new(tables: &Arc<Tables>) -> Self {
        Self {
            tables: Arc::clone(tables),
            highest: 0.into(),
            unmarked: 0.into(),
            keeps_mark: OnceCell::new(),
        }
    }

    pub(super) fn observe(&self, version: i64) -> u64 {
        self.highest.fetch_max(version, Relaxed);
        version.cast_unsigned()
    }

    pub(super) async fn write(
        &self,
        connection: &Connection,
        writes: Vec<Write>,
        topics: &[String],
    ) -> Result<Option<u64>, Error> {
        let keeps_mark = *self.keeps_mark.get_or_try_init(|| self.read_mark(connection)).await?;
        if keeps_mark && writes.iter().any(|write| write.bytes.is_empty()) {
            self.raise_mark(connection).await?;
        }
        let channel = channel_name(writes.first().and_then(|write| write.channel));
        let (names, expected, contents): (Vec<_>, Vec<_>, Vec<_>) =
            writes.into_iter().map(|it| (it.name, it.expected.cast_signed(), it.bytes)).collect();
        let (tables, highest) = (&self.tables, self.highest.load(Relaxed));
        // The function's body does not name its schema. Without a timeout, a blocked grant could outlive its client.
        let mut sql = format!("
            SELECT {tables}.dlock_write($1, $2, $3, '{{}}') AS version
            WHERE coalesce(pg_sequence_last_value($5::regclass), 0) >= $6 AND pg_catalog.set_config('lock_timeout', '2s', true)
                || pg_catalog.set_config('search_path', $7, true) || {DURABLY} <> ''");
        if !topics.is_empty() {
            // The function can only notify all clients.
            sql = format!("
                SELECT version, CASE WHEN version IS NOT NULL THEN pg_catalog.pg_notify('{channel}', topic) END
                FROM (SELECT version, pg_catalog.unnest($4) AS topic FROM ({sql} OFFSET 0) AS written) AS topics");
        }
        let (sequence, path) = (format!("{tables}.dlock_versions"), format!("{tables}, pg_temp"));
        let arguments = [
            (&names as _, Type::TEXT_ARRAY),
            (&expected as _, Type::INT8_ARRAY),
            (&contents as _, Type::BYTEA_ARRAY),
            (&topics as _, Type::TEXT_ARRAY),
            (&sequence as _, Type::TEXT),
            (&highest as _, Type::INT8),
            (&path as _, Type::TEXT),
        ];
        match connection.query(&sql, &arguments).await?.first() {
            Some(row) => Ok(column::<Option<i64>>(row, 0)?.map(|version| self.observe(version))),
            None => self
                .advance(connection, &sequence)
                .await
                .and(Err(Error::try_again("the sequence of versions was behind"))),
        }
    }

    /// Observes the mark. Returns `false` if the role may not use it.
    async fn read_mark(&self, connection: &Connection) -> Result<bool, Error> {
        let fences = format!("{}.dlock_fences", self.tables);
        let sql = "
            SELECT coalesce(bool_and(has_table_privilege(to_regclass($1), privilege) AND NOT row_security_active(to_regclass($1))), false)
            FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) AS privilege";
        let is_permitted = connection.value(sql, &[(&fences, Type::TEXT)]).await?;
        if is_permitted {
            let sql = format!("SELECT coalesce(max(token), 0) FROM {fences} WHERE name = {MARK}");
            self.observe(connection.value(&sql, &[]).await?);
        }
        Ok(is_permitted)
    }

    async fn raise_mark(&self, connection: &Connection) -> Result<(), Error> {
        let (tables, highest) = (&self.tables, self.highest.load(Relaxed));
        if highest >= self.unmarked.load(Relaxed) {
            let sql = format!("
                INSERT INTO {tables}.dlock_fences AS mark VALUES ({MARK}, $1)
                ON CONFLICT (name) DO UPDATE SET token = greatest(mark.token, $1) RETURNING {DURABLY}");
            connection.query(&sql, &[(&highest, Type::INT8)]).await?;
            self.unmarked.fetch_max(highest.saturating_add(MARK_LAG), Relaxed);
        }
        Ok(())
    }

    /// Moves the sequence beyond all versions of current and deleted records.
    async fn advance(&self, connection: &Connection, sequence: &str) -> Result<(), Error> {
        self.read_mark(connection).await?;
        let sql = format!("SELECT coalesce(max(version), 0) FROM {}.dlock_records", self.tables);
        self.observe(connection.value(&sql, &[]).await?);
        let highest = self.highest.load(Relaxed);
        let target = highest.saturating_add(MARK_LAG);
        // The lock stops a second client from moving the sequence back. Without the privilege UPDATE, a role can still
        // step over a small gap.
        let sql = "
            SELECT CASE
                WHEN coalesce(pg_sequence_last_value($1::regclass), 0) >= $2 THEN 0
                WHEN has_sequence_privilege($1, 'UPDATE') OR $3 - nextval($1) > 100000 THEN setval($1, $3)
                ELSE (SELECT count(nextval($1)) FROM generate_series(nextval($1), $3))
            END FROM pg_advisory_xact_lock(1684827243, 0)";
        let advanced = connection
            .query(sql, &[(&sequence, Type::TEXT), (&highest, Type::INT8), (&target, Type::INT8)])
            .await;
        let remedy = format!(
            "tokens would go back, so run SELECT setval('{sequence}', {target}) as its owner"
        );
        advanced.map(drop).map_err(|error| error.if_denied(&remedy))
    }
}
