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

/// Lists the tables with the application's data. The layout of a full-text index can depend on when it was committed, so
/// only the table with its content qualifies.
const TABLES: &str = "
    SELECT name, rootpage = 0 FROM main.sqlite_schema
    WHERE type = 'table' AND name <> '_raft' AND name NOT GLOB 'sqlite_stat*' AND name NOT IN (
        SELECT name || column1 FROM main.sqlite_schema, (VALUES ('_config'), ('_data'), ('_docsize'), ('_idx'),
            ('_segdir'), ('_segments'), ('_stat'), ('_node'), ('_parent'), ('_rowid'))
        WHERE type = 'table' AND rootpage = 0)";

struct Table {
    name: String,
    is_virtual: bool,
}

impl Table {
    /// Returns a statement that reads the stored columns from the table itself.
    fn select(&self, db: &Connection) -> Result<String> {
        const VIRTUAL: u8 = 2;
        let stored = |row: &Row<'_>| {
            (row.get::<_, u8>("hidden")? != VIRTUAL).then(|| name(row, "name")).transpose()
        };
        let columns = list(db, &format!("table_xinfo({})", quoted(&self.name)), stored)?;
        Ok(format!("SELECT {} FROM main.{} NOT INDEXED", columns.join(", "), quoted(&self.name)))
    }

    /// Returns each part of the key and whether it is descending. The result is empty for a table with row ids.
    fn key(&self, db: &Connection) -> Result<Vec<(String, bool)>> {
        let part = |row: &Row<'_>| {
            Ok((format!("{} COLLATE {}", name(row, "name")?, name(row, "coll")?), row.get("desc")?))
        };
        list(db, &format!("index_xinfo({})", quoted(&self.name)), |row| {
            row.get::<_, bool>("key")?.then(|| part(row)).transpose()
        })
    }

    fn sample(&self, db: &Connection, index: LogIndex) -> Result<u64> {
        let (select, mut key) = (self.select(db)?, self.key(db)?);
        let has_row_ids = key.is_empty();
        key.extend(has_row_ids.then(|| ("_rowid_".to_owned(), false)));
        let end = |is_reversed| {
            let order = key.iter().map(|(part, is_descending)| {
                format!("{part} {}", if *is_descending == is_reversed { "ASC" } else { "DESC" })
            });
            self.scan(
                db,
                &format!("{select} ORDER BY {}", Vec::from_iter(order).join(", ")),
                [],
                SCAN_BYTES,
            )
        };
        let (mut hash, is_complete) = end(false)?;
        if !is_complete {
            hash = hash.wrapping_add(end(true)?.0);
        }
        if !is_complete && has_row_ids {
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
        if !self.is_virtual {
            return self.select(db).map(Some);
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
    let mut tables = db.prepare_cached(TABLES)?;
    let tables =
        tables.query_map([], |row| Ok(Table { name: row.get(0)?, is_virtual: row.get(1)? }))?;
    let add = |sum: u64, table| Ok(sum.wrapping_add(classify(hash(&table))?.unwrap_or(0)));
    tables.collect::<Result<Vec<_>>>()?.into_iter().try_fold(0, add)
}

/// Returns the hash of the sample for `index`.
pub(super) fn sample(db: &Connection, index: LogIndex) -> Result<u64> {
    sum_of_tables(db, |table| if table.is_virtual { Ok(0) } else { table.sample(db, index) })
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
