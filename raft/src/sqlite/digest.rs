//! Hashes a sample or all of the rows. Replicas compare the results, so they must not change between releases.
//!
//! Empty tables have no effect, so `setup` may add tables. Virtual generated columns are omitted, because computing
//! them can fail. A table that no node can read, for example for lack of a collation, is omitted too.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, Params, Result, Row, ffi};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::errors::classify;
use crate::LogIndex;

/// The number of bytes after which a sample's scan stops. Each value counts with eight additional bytes.
const SCAN_BYTES: usize = 64 << 10;

struct Table {
    name: String,
    kind: String,
    is_without_rowid: bool,
}

impl Table {
    /// Returns `true` for the tables with the application's data. The layout of a full-text index can depend on when it
    /// was committed, so only the tables with its content qualify.
    fn has_data(&self) -> bool {
        match &*self.kind {
            "table" => {
                self.name == "sqlite_sequence"
                    || self.name != "_raft" && !self.name.starts_with("sqlite_")
            }
            kind => kind == "shadow" && self.name.ends_with("_content"),
        }
    }

    /// Returns a statement that reads the stored columns from the table itself.
    fn select(&self, db: &Connection) -> Result<String> {
        const VIRTUAL: u8 = 2;
        let stored = |row: &Row<'_>| {
            (row.get::<_, u8>("hidden")? != VIRTUAL).then(|| name(row, "name")).transpose()
        };
        let columns = list(db, &format!("table_xinfo({})", quoted(&self.name)), stored)?;
        Ok(format!("SELECT {} FROM main.{} NOT INDEXED", columns.join(", "), quoted(&self.name)))
    }

    /// Returns the order in which the rows are stored, or its reverse.
    fn order(&self, db: &Connection, is_reversed: bool) -> Result<String> {
        let direction =
            |is_descending: bool| if is_descending == is_reversed { "ASC" } else { "DESC" };
        if !self.is_without_rowid {
            return Ok(format!("_rowid_ {}", direction(false)));
        }
        let part = |row: &Row<'_>| {
            Ok(format!(
                "{} COLLATE {} {}",
                name(row, "name")?,
                name(row, "coll")?,
                direction(row.get("desc")?)
            ))
        };
        let key = |row: &Row<'_>| row.get::<_, bool>("key")?.then(|| part(row)).transpose();
        Ok(list(db, &format!("index_xinfo({})", quoted(&self.name)), key)?.join(", "))
    }

    fn sample(&self, db: &Connection, index: LogIndex) -> Result<u64> {
        let select = self.select(db)?;
        let end = |is_reversed| {
            self.scan(
                db,
                &format!("{select} ORDER BY {}", self.order(db, is_reversed)?),
                [],
                SCAN_BYTES,
            )
        };
        let (mut hash, is_complete) = end(false)?;
        if !is_complete {
            hash = hash.wrapping_add(end(true)?.0);
        }
        if !is_complete && !self.is_without_rowid {
            let (table, fraction) =
                (quoted(&self.name), xxh3_64(&index.get().to_le_bytes()) as f64 / u64::MAX as f64);
            let sql = format!(
                "{select} WHERE _rowid_ >= (SELECT min(_rowid_) FROM main.{table}) * (1 - ?1) \
                 + (SELECT max(_rowid_) FROM main.{table}) * ?1 ORDER BY _rowid_"
            );
            hash = hash.wrapping_add(self.scan(db, &sql, [fraction], SCAN_BYTES)?.0);
        }
        Ok(hash)
    }

    /// Returns a statement that reads everything that the table stores itself.
    fn select_all(&self, db: &Connection) -> Result<Option<String>> {
        if self.kind != "virtual" {
            return self.has_data().then(|| self.select(db)).transpose();
        }
        let table = quoted(&self.name);
        let has_part = |suffix| {
            db.prepare("SELECT 1 FROM main.sqlite_schema WHERE name = ? || ?")?
                .exists([&*self.name, suffix])
        };
        if has_part("_idx")? {
            db.execute_batch(&format!(
                "DROP TABLE IF EXISTS temp._raft; CREATE VIRTUAL TABLE temp._raft USING fts5vocab(main, {table}, instance)"
            ))?;
            return Ok(Some("SELECT * FROM temp._raft".into()));
        }
        // An R*Tree.
        Ok(has_part("_node")?.then(|| format!("SELECT * FROM main.{table}")))
    }

    /// Returns the sum of the hashes of the first rows that `sql` returns, and whether those were all rows.
    fn scan(
        &self,
        db: &Connection,
        sql: &str,
        params: impl Params,
        bytes_max: usize,
    ) -> Result<(u64, bool)> {
        let mut statement = db.prepare_cached(sql)?;
        let (mut rows, mut scanned, mut sum) = (statement.query(params)?, 0, 0_u64);
        let table = xxh3_64(self.name.as_bytes());
        while scanned < bytes_max {
            let Some(row) = rows.next()? else { return Ok((sum, true)) };
            let mut hash = table;
            for column in 0..row.as_ref().column_count() {
                let (kind, bytes): (u64, &[u8]) = match row.get_ref(column)? {
                    ValueRef::Null => (0, &[]),
                    ValueRef::Integer(integer) => (1, &integer.to_le_bytes()),
                    ValueRef::Real(real) => (2, &real.to_le_bytes()),
                    ValueRef::Text(text) => (3, text),
                    ValueRef::Blob(blob) => (4, blob),
                };
                hash = xxh3_64_with_seed(
                    [kind, xxh3_64(bytes)].map(u64::to_le_bytes).as_flattened(),
                    hash,
                );
                scanned += size_of_val(&kind) + bytes.len();
            }
            sum = sum.wrapping_add(hash);
        }
        Ok((sum, false))
    }
}

/// Collects items from the rows of a pragma. Unlike a table-valued function, a pragma cannot be hidden by a table.
fn list<T>(
    db: &Connection,
    pragma: &str,
    item: impl FnMut(&Row<'_>) -> Result<Option<T>>,
) -> Result<Vec<T>> {
    db.prepare(&format!("PRAGMA main.{pragma}"))?
        .query_map([], item)?
        .filter_map(Result::transpose)
        .collect()
}

fn name(row: &Row<'_>, column: &str) -> Result<String> {
    Ok(quoted(&row.get::<_, String>(column)?))
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn sum_of_tables(db: &Connection, hash: impl Fn(&Table) -> Result<u64>) -> Result<u64> {
    let table = |row: &Row<'_>| {
        Ok(Some(Table {
            name: row.get("name")?,
            kind: row.get("type")?,
            is_without_rowid: row.get("wr")?,
        }))
    };
    let tables = list(db, "table_list", table)?;
    tables
        .iter()
        .try_fold(0_u64, |sum, table| Ok(sum.wrapping_add(classify(hash(table))?.unwrap_or(0))))
}

/// Returns the hash of the sample for `index`.
pub(super) fn sample(db: &Connection, index: LogIndex) -> Result<u64> {
    sum_of_tables(db, |table| if table.has_data() { table.sample(db, index) } else { Ok(0) })
}

/// Returns the hash of all rows, and of all entries of FTS5 indexes. Leaves a temporary table behind.
pub(super) fn complete(db: &Connection) -> Result<u64> {
    sum_of_tables(db, |table| {
        table.select_all(db)?.map_or(Ok(0), |sql| Ok(table.scan(db, &sql, [], usize::MAX)?.0))
    })
}

/// Fails with `SQLITE_CORRUPT` if a page is damaged. SQLite checks the pages first. Its later findings concern
/// constraints and full-text indexes, which statements can violate on all nodes alike.
pub(super) fn check_structure(db: &Connection) -> Result<()> {
    let finding: String =
        classify(db.query_row("PRAGMA main.quick_check(1)", [], |row| row.get(0)))?
            .unwrap_or_default();
    match finding.strip_prefix("*** in database main ***") {
        Some(detail) => Err(Error::SqliteFailure(
            ffi::Error::new(ffi::SQLITE_CORRUPT),
            Some(detail.trim().to_owned()),
        )),
        None => Ok(()),
    }
}
