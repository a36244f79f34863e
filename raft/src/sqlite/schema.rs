//! The properties of a schema that decide how commands are executed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rusqlite::{Connection, Result, Row};

use super::connection::{self, pragma};
use super::copies::SchemaCopies;
use super::digest::quoted;
use super::errors::{classify, refusal};
use super::functions::TIME;

pub(super) struct Schema {
    pub(super) version: i64,
    /// Whether each command needs its own transaction. Virtual tables buffer changes until a commit, and deferred
    /// foreign keys are checked only then.
    pub(super) separates: bool,
    /// Whether the planner evaluates constant function calls, so that a cached plan can depend on an earlier time.
    pub(super) has_samples: bool,
    /// The temporary objects of `setup`.
    temporary: Vec<String>,
    pure_uses: BTreeSet<(&'static str, String)>,
    pub(super) virtual_tables: Vec<String>,
    /// Whether SQLite takes a table of the application for a part of a virtual table, because of its name.
    pub(super) has_false_shadow: bool,
    /// See [`quoted_columns`].
    quoted_columns: BTreeMap<String, Vec<String>>,
    pub(super) copies: SchemaCopies,
}

fn names(db: &Connection, sql: &str) -> Result<Vec<String>> {
    db.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}

fn temporary(db: &Connection) -> Result<Vec<String>> {
    names(db, "SELECT name FROM temp.sqlite_schema WHERE name NOT GLOB 'sqlite_*'")
}

impl Schema {
    pub(super) fn read(db: &Connection) -> Result<Self> {
        let has = |condition| {
            db.prepare(&format!(
                "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND ({condition})"
            ))?
            .exists([])
        };
        Ok(Self {
            version: pragma(db, "schema_version")?,
            separates: has("rootpage = 0 OR lower(sql) GLOB '*initially*deferred*'")?,
            has_samples: has("name = 'sqlite_stat4'")?,
            temporary: temporary(db)?,
            pure_uses: pure_uses(db)?,
            virtual_tables: names(
                db,
                "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage = 0",
            )?,
            has_false_shadow: has_false_shadow(db)?,
            quoted_columns: quoted_columns(db)?,
            copies: SchemaCopies::find(db)?,
        })
    }

    /// Checks the objects that a command has created.
    pub(super) fn check_changes(&mut self, db: &Connection) -> Result<()> {
        self.pure_uses = pure_uses(db)?;
        for (index, columns) in quoted_columns(db)? {
            if let Some(before) = self.quoted_columns.get(&index)
                && let Some(column) = columns.iter().find(|it| !before.contains(it))
            {
                return Err(refusal(format!(
                    "a command cannot add the column `{column}`, because the string \"{column}\" would then name it in \
                     the index `{index}`; create that index again with single quotes"
                )));
            }
        }
        if let Some(name) = temporary(db)?.iter().find(|it| !self.temporary.contains(it)) {
            return Err(refusal(format!(
                "a command cannot leave the temporary object `{name}` behind; drop it"
            )));
        }
        for table in names(
            db,
            "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND instr(lower(sql), '_raft')",
        )? {
            let mut keys =
                db.prepare(&format!("PRAGMA main.foreign_key_list({})", quoted(&table)))?;
            for parent in keys.query_map([], |row| row.get::<_, String>("table"))? {
                if parent?.eq_ignore_ascii_case("_raft") {
                    return Err(refusal(format!(
                        "a command cannot let `{table}` refer to `_raft`"
                    )));
                }
            }
        }
        Ok(())
    }

    pub(super) fn has_pure_time(&self) -> bool {
        !self.pure_uses.is_empty()
    }

    /// Checks that `function` may have read the time, in a command that has used the tables that satisfy `is_used`.
    ///
    /// SQLite refuses that in an index, a generated column or a `CHECK` constraint. A replaced function cannot tell where
    /// it is called, so the rule applies to the whole command.
    pub(super) fn check_clock(&self, function: &str, is_used: impl Fn(&str) -> bool) -> Result<()> {
        let Some((_, table)) = self.pure_uses.iter().find(|it| it.0 == function && is_used(&it.1))
        else {
            return Ok(());
        };
        Err(refusal(format!(
            "a command cannot pass 'now' to {function}(), because an index, a generated column or a CHECK constraint of \
             `{table}` uses that function; pass CURRENT_TIMESTAMP instead"
        )))
    }
}

/// Returns `true` if a virtual table has the option `content = NAME_content`, where `NAME` is its own name. FTS5
/// accepts abbreviations of the option.
fn has_false_shadow(db: &Connection) -> Result<bool> {
    let bare =
        |text: String| text.replace(|it: char| it.is_whitespace() || "'\"`[]".contains(it), "");
    let mut tables = db.prepare(
        "SELECT lower(name), lower(sql) FROM main.sqlite_schema WHERE type = 'table' AND rootpage = 0",
    )?;
    let tables = tables.query_map([], |row| <(String, String)>::try_from(row))?;
    let mut tables = tables.collect::<Result<Vec<_>>>()?.into_iter();
    Ok(tables.any(|(name, sql)| bare(sql).contains(&format!("={}_content", bare(name)))))
}

/// Returns the indexes that contain double quotes, each with the columns that it names in such quotes. An index is given as
/// its name and its terms, which a renamed table keeps.
///
/// SQLite takes any other text in double quotes for a string. A new column of that name makes the index corrupt.
fn quoted_columns(db: &Connection) -> Result<BTreeMap<String, Vec<String>>> {
    let mut indexes = db.prepare(
        "SELECT name, tbl_name, sql FROM main.sqlite_schema WHERE type = 'index' AND sql GLOB '*(*\"*'",
    )?;
    let named = |index: Result<(String, String, String)>| {
        let (name, table, sql) = index?;
        let terms = sql.split_once('(').unwrap_or_default().1.to_ascii_lowercase();
        let mut columns = db.prepare(&format!("PRAGMA main.table_xinfo({})", quoted(&table)))?;
        let mut columns =
            columns.query_map([], |row| row.get("name"))?.collect::<Result<Vec<String>>>()?;
        columns.retain(|it| terms.contains(&quoted(&it.to_ascii_lowercase())));
        Ok((format!("{name} ({terms}"), columns))
    };
    indexes.query_map([], |row| row.try_into())?.map(named).collect()
}

/// Returns the time functions that SQLite calls as pure functions, each with a table for whose rows it does.
fn pure_uses(db: &Connection) -> Result<BTreeSet<(&'static str, String)>> {
    let mut uses = BTreeSet::new();
    let mut definitions = db.prepare("SELECT tbl_name, lower(group_concat(ifnull(sql, ''))) FROM main.sqlite_schema WHERE rootpage GROUP BY 1")?;
    for definition in definitions.query_map([], |row| <(String, String)>::try_from(row))? {
        let (table, sql) = definition?;
        let mut functions =
            Vec::from_iter(TIME.iter().map(|it| it.0).filter(|it| sql.contains(it)));
        if !functions.is_empty()
            && let Ok(called) = classify(pure_calls(db, &table))?
        {
            functions.retain(|function| {
                called.iter().any(|call| call.split('(').next() == Some(function))
            });
        }
        uses.extend(functions.into_iter().map(|function| (function, table.clone())));
    }
    Ok(uses)
}

fn pure_calls(db: &Connection, table: &str) -> Result<Vec<String>> {
    let call = |step: &Row<'_>| {
        (step.get_ref("opcode")? == "PureFunc".into()).then(|| step.get("p4")).transpose()
    };
    let mut program =
        db.prepare(&format!("EXPLAIN INSERT INTO main.{} DEFAULT VALUES", quoted(table)))?;
    program.query_map([], call)?.filter_map(Result::transpose).collect()
}

/// Checks that a migration has left no more rows without a parent than the committed database at `path` has.
pub(super) fn check_foreign_keys(db: &Connection, path: &Path) -> Result<()> {
    let after = orphans(db)?;
    let before =
        if after.is_empty() { BTreeMap::new() } else { orphans(&connection::open(path, true)?)? };
    match after.iter().find(|(tables, count)| Some(*count) > before.get(tables)) {
        Some(((child, parent), _)) => Err(refusal(format!(
            "FOREIGN KEY constraint failed: after the migration, a row of `{child}` has no parent in `{parent}`"
        ))),
        None => Ok(()),
    }
}

/// Counts the rows without a parent, by their table and the parent's table.
fn orphans(db: &Connection) -> Result<BTreeMap<(String, String), u64>> {
    let (mut check, mut counts) = (db.prepare("PRAGMA main.foreign_key_check")?, BTreeMap::new());
    for tables in check.query_map([], |row| Ok((row.get("table")?, row.get("parent")?)))? {
        *counts.entry(tables?).or_default() += 1;
    }
    Ok(counts)
}
