//! Detects copies of `sqlite_schema`, whose root pages differ between nodes.
//!
//! SQLite up to at least 3.53 executes `INSERT INTO a SELECT * FROM b` without showing `b` to the authorizer, if both
//! tables have the same kinds of columns. The inserted rows reveal the source instead. For `_raft`, that is the row
//! [`MARKER`](super::ledger::MARKER).

use std::collections::BTreeMap;

use rusqlite::{Connection, Result};

use super::digest::quoted;
use super::errors::refusal;
use super::rules::differs;

/// The tables with the columns of `sqlite_schema`, each with the lowest row id that the command has inserted.
#[derive(Clone, Default)]
pub(super) struct SchemaCopies(BTreeMap<String, Option<i64>>);

impl SchemaCopies {
    pub(super) fn find(db: &Connection) -> Result<Self> {
        let mut tables =
            db.prepare("SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage")?;
        let mut found = BTreeMap::new();
        for table in tables.query_map([], |row| row.get::<_, String>(0))? {
            let table = table?;
            if has_schema_columns(db, &table)? {
                found.insert(table, None);
            }
        }
        Ok(Self(found))
    }

    pub(super) fn note_row(&mut self, table: &str, row: i64) {
        if let Some(lowest) = self.0.get_mut(table) {
            *lowest = Some(lowest.map_or(row, |it| it.min(row)));
        }
    }

    /// Fails if the command has stored the row of `sqlite_schema` that describes `_raft`, with its root page.
    pub(super) fn check(mut self, db: &Connection, has_new_schema: bool) -> Result<()> {
        if has_new_schema {
            let before = std::mem::replace(&mut self, Self::find(db)?);
            for (table, lowest) in &mut self.0 {
                *lowest = before.0.get(table).copied().unwrap_or(Some(i64::MIN));
            }
        }
        for (table, lowest) in self.0.iter().filter(|(_, lowest)| lowest.is_some()) {
            let sql = format!(
                "WITH copy (type, name, owner, page, sql) AS (SELECT * FROM main.{} WHERE _rowid_ >= ?)
                SELECT 1 FROM copy WHERE (type, name, owner) = ('table', '_raft', '_raft') AND page > 0",
                quoted(table)
            );
            if db.prepare(&sql)?.exists([lowest])? {
                return Err(refusal(differs("the column `rootpage`")));
            }
        }
        Ok(())
    }
}

/// Returns `true` if `table` has five columns and no primary key, and only the fourth column has integer affinity.
fn has_schema_columns(db: &Connection, table: &str) -> Result<bool> {
    let mut columns = db.prepare(&format!("PRAGMA main.table_xinfo({})", quoted(table)))?;
    let kinds = columns.query_map([], |column| {
        let is_integer = column.get::<_, String>("type")?.to_lowercase().contains("int");
        let is_plain = !column.get::<_, bool>("pk")? && !column.get::<_, bool>("hidden")?;
        Ok(is_plain.then_some(is_integer))
    })?;
    Ok(kinds.collect::<Result<Vec<_>>>()? == [false, false, false, true, false].map(Some))
}
