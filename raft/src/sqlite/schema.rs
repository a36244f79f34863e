//! The properties of a schema that decide how commands are executed.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension, Result};

use super::connection::pragma;
use super::digest::quoted;
use super::errors::{classify, refusal};

pub(super) struct Schema {
    pub(super) version: i64,
    /// Whether each command needs its own transaction. Virtual tables buffer changes until a commit, and deferred
    /// foreign keys are checked only then.
    pub(super) separates: bool,
    /// Whether the planner evaluates constant function calls, so that a cached plan can depend on an earlier time.
    pub(super) has_samples: bool,
    /// The temporary objects of `setup`.
    temporary: Vec<String>,
    /// The results of [`Self::pure_use`], by function.
    pure_uses: BTreeMap<&'static str, Option<String>>,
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
            pure_uses: BTreeMap::new(),
        })
    }

    /// Checks the objects that a command has created.
    pub(super) fn check_changes(&mut self, db: &Connection) -> Result<()> {
        self.pure_uses.clear();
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

    /// Checks that `function` may have read the time.
    ///
    /// SQLite refuses that in an index, a generated column or a `CHECK` constraint. A replaced function cannot tell where
    /// it is called, so the rule applies to all calls of a function that the schema uses in such a place.
    pub(super) fn check_clock(&mut self, db: &Connection, function: &'static str) -> Result<()> {
        if !self.pure_uses.contains_key(function) {
            self.pure_uses.insert(function, Self::pure_use(db, function)?);
        }
        let Some(table) = &self.pure_uses[function] else { return Ok(()) };
        Err(refusal(format!(
            "a command cannot pass 'now' to {function}(), because an index, a generated column or a CHECK constraint of \
             `{table}` uses that function; pass CURRENT_TIMESTAMP instead"
        )))
    }

    /// Returns a table for whose rows SQLite calls `function` as a pure function.
    fn pure_use(db: &Connection, function: &str) -> Result<Option<String>> {
        let candidates = format!(
            "SELECT DISTINCT tbl_name FROM main.sqlite_schema WHERE rootpage AND lower(sql) GLOB '*{function}*(*' ORDER BY 1"
        );
        for table in names(db, &candidates)? {
            // The program includes the triggers, and thus the tables that they change.
            let Ok(mut program) = classify(
                db.prepare(&format!("EXPLAIN INSERT INTO main.{} DEFAULT VALUES", quoted(&table))),
            )?
            else {
                return Ok(Some(table));
            };
            let mut steps = program.query([])?;
            while let Some(step) = steps.next()? {
                if step.get_ref("opcode")? == "PureFunc".into()
                    && step.get::<_, String>("p4")?.split('(').next() == Some(function)
                {
                    return Ok(Some(table));
                }
            }
        }
        Ok(None)
    }
}

/// Checks the foreign keys after a migration.
pub(super) fn check_foreign_keys(db: &Connection) -> Result<()> {
    let first = db.query_row("PRAGMA main.foreign_key_check", [], |row| {
        let (child, parent): (String, String) = (row.get("table")?, row.get("parent")?);
        Ok(format!("FOREIGN KEY constraint failed: after the migration, a row of `{child}` has no parent in `{parent}`"))
    });
    first.optional()?.map_or(Ok(()), |message| Err(refusal(message)))
}
