//! Hashes a bounded sample of each table. Replicas compare the result, so it must not change between releases.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Params, Result};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::LogIndex;

/// The number of bytes after which a scan stops. Each value counts with eight additional bytes.
const SCAN_BYTES: usize = 64 << 10;

/// Lists the application's tables. Virtual tables are omitted, because their layout can depend on when they commit.
const TABLES: &str = r"
    SELECT name, wr FROM pragma_table_list
    WHERE schema = 'main' AND type = 'table' AND name <> '_raft' AND name NOT LIKE 'sqlite\_%' ESCAPE '\'
    ORDER BY name";

/// Lists the columns of a table's primary key, in the form in which the table is sorted.
const KEY: &str = r#"
    SELECT part.name, part.coll, part."desc"
    FROM pragma_index_list(?) AS list, pragma_index_xinfo(list.name) AS part
    WHERE list.origin = 'pk' AND part.key ORDER BY part.seqno"#;

/// Returns the hash of the sample for `index`. Empty tables have no effect, so `setup` may add tables.
pub(super) fn sample(db: &Connection, index: LogIndex) -> Result<u64> {
    let mut hasher = Xxh3::new();
    let mut tables = db.prepare_cached(TABLES)?;
    for table in tables.query_map([], |row| <(String, bool)>::try_from(row))? {
        let (name, is_without_rowid) = table?;
        let table = format!("main.{}", quoted(&name));
        let key = match is_without_rowid {
            true => primary_key(db, &name)?,
            false => vec![("_rowid_".to_owned(), false)],
        };
        let select = |reversed| format!("SELECT * FROM {table} ORDER BY {}", order(&key, reversed));
        if scan(db, &select(false), [], &mut hasher)? {
            continue;
        }
        scan(db, &select(true), [], &mut hasher)?;
        if !is_without_rowid {
            let fraction = xxh3_64(&index.get().to_le_bytes()) as f64 / u64::MAX as f64;
            let sql = format!(
                "SELECT * FROM {table} WHERE _rowid_ >= (SELECT min(_rowid_) FROM {table}) * (1 - ?1) \
                 + (SELECT max(_rowid_) FROM {table}) * ?1 ORDER BY _rowid_"
            );
            scan(db, &sql, [fraction], &mut hasher)?;
        }
    }
    Ok(hasher.digest())
}

/// Returns each part of the key, and whether it is descending.
fn primary_key(db: &Connection, table: &str) -> Result<Vec<(String, bool)>> {
    let mut parts = db.prepare_cached(KEY)?;
    let parts = parts.query_map([table], |row| {
        let (name, collation, is_descending): (String, String, bool) = row.try_into()?;
        Ok((format!("{} COLLATE {}", quoted(&name), quoted(&collation)), is_descending))
    })?;
    parts.collect()
}

fn order(key: &[(String, bool)], is_reversed: bool) -> String {
    let parts = key.iter().map(|(part, is_descending)| {
        format!("{part} {}", if *is_descending == is_reversed { "ASC" } else { "DESC" })
    });
    parts.collect::<Vec<_>>().join(", ")
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Hashes the first rows that `sql` returns. Returns `true` if there are no further rows.
fn scan(db: &Connection, sql: &str, params: impl Params, hasher: &mut Xxh3) -> Result<bool> {
    let mut statement = db.prepare_cached(sql)?;
    let (mut rows, mut scanned) = (statement.query(params)?, 0);
    while scanned < SCAN_BYTES {
        let Some(row) = rows.next()? else { return Ok(true) };
        for column in 0..row.as_ref().column_count() {
            let (kind, number, bytes): (u8, u64, &[u8]) = match row.get_ref(column)? {
                ValueRef::Null => (0, 0, &[]),
                ValueRef::Integer(integer) => (1, integer.cast_unsigned(), &[]),
                ValueRef::Real(real) => (2, real.to_bits(), &[]),
                ValueRef::Text(text) => (3, text.len() as u64, text),
                ValueRef::Blob(blob) => (4, blob.len() as u64, blob),
            };
            hasher.update(&[kind]);
            hasher.update(&number.to_le_bytes());
            hasher.update(bytes);
            scanned += size_of_val(&number) + bytes.len();
        }
    }
    Ok(false)
}
