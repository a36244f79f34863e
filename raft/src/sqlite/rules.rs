//! The decisions of SQLite's authorizer: what a command, a query and `setup` may do.

use std::collections::BTreeSet;

use rusqlite::hooks::{AuthAction as Action, AuthContext, Authorization, TransactionOperation};

/// The pragmas that only describe the schema or the rows, with or without an argument.
const DESCRIBING: &[&str] = &[
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_list",
    "table_xinfo",
];
/// The pragmas whose values are part of the database.
const STORED: &[&str] = &["application_id", "user_version"];
/// The settings that a command may read, because `setup` makes them equal on all nodes.
const SETTINGS: &[&str] =
    &["auto_vacuum", "encoding", "foreign_keys", "journal_mode", "page_size", "recursive_triggers"];
/// The pragmas that have an effect without a value.
const ACTING: &[&str] = &["incremental_vacuum", "optimize", "wal_checkpoint"];
/// The tables whose rows differ between nodes.
const LOCAL: &[&str] =
    &["_raft", "bytecode", "dbstat", "pragma_data_version", "sqlite_dbpage", "sqlite_stmt"];

/// A permission, or the reason for a rejection.
pub(super) type Verdict = Result<Authorization, String>;

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

/// The rules for one command, and what its statements have done to the connection.
#[derive(Default)]
pub(super) struct CommandRules {
    is_migration: bool,
    has_foreign_keys: bool,
    /// Whether a statement may have changed the schema.
    pub(super) defines: bool,
    /// Whether the connection may now differ from a new one in another way.
    pub(super) taints: bool,
    pub(super) has_savepoints: bool,
    /// The tables that the newly prepared statements use.
    pub(super) tables: BTreeSet<String>,
    /// Those of them from which a column with the table's own name is read. In FTS5, it numbers the connection's cursors.
    pub(super) self_named: BTreeSet<String>,
    /// Whether the previous action was SQLite's own update of a root page.
    moves_root: bool,
}

impl CommandRules {
    pub(super) fn new(is_migration: bool, has_foreign_keys: bool) -> Self {
        Self { is_migration, has_foreign_keys, ..Self::default() }
    }

    pub(super) fn decide(&mut self, context: AuthContext<'_>) -> Verdict {
        let moved_root = std::mem::replace(
            &mut self.moves_root,
            matches!(
                context.action,
                Action::Update {
                    table_name: "sqlite_master" | "sqlite_temp_master",
                    column_name: "rootpage"
                }
            ),
        );
        let table = match context.action {
            Action::Select
            | Action::Recursive
            | Action::Function { .. }
            | Action::Reindex { .. } => "",
            Action::Savepoint { .. } => {
                self.has_savepoints = true;
                ""
            }
            Action::Pragma { pragma_name, pragma_value } => {
                return self.pragma(
                    &pragma_name.to_ascii_lowercase(),
                    pragma_value,
                    context.database_name,
                );
            }
            Action::Transaction { operation }
                if self.is_migration && operation != TransactionOperation::Rollback =>
            {
                return Ok(Authorization::Ignore);
            }
            Action::Transaction { .. } if self.is_migration => {
                return Err("a command cannot use ROLLBACK".into());
            }
            Action::Transaction { .. } => {
                return Err("a command cannot use BEGIN, COMMIT or ROLLBACK, because it already is a transaction".into());
            }
            // An `ATTACH` whose file name is an expression is `Unknown`.
            Action::Attach { .. } | Action::Detach { .. } | Action::Unknown { .. } => {
                return Err(
                    "a command cannot use ATTACH or DETACH, because other files are not replicated"
                        .into(),
                );
            }
            Action::Read { table_name, column_name: "rootpage" }
                if table_name.starts_with("sqlite_") && !moved_root =>
            {
                return Err(differs("the column `rootpage`"));
            }
            Action::Read { table_name, column_name } => {
                self.self_named.extend(
                    table_name.eq_ignore_ascii_case(column_name).then(|| table_name.to_owned()),
                );
                table_name
            }
            Action::Insert { table_name: "sqlite_stat4" }
            | Action::Update { table_name: "sqlite_stat4", .. } => {
                return Err("a command cannot edit `sqlite_stat4`; use ANALYZE".into());
            }
            Action::Insert { table_name }
            | Action::Update { table_name, .. }
            | Action::Delete { table_name } => {
                match context.database_name {
                    Some("main") | None => self.taints |= table_name.starts_with("sqlite_stat"),
                    Some("temp") => self.taints = true,
                    Some(other) => {
                        return Err(format!(
                            "a command cannot change `{other}`, which is not replicated"
                        ));
                    }
                }
                table_name
            }
            Action::Analyze { table_name } => {
                self.taints = true;
                return Ok(if table_name == "_raft" {
                    Authorization::Ignore
                } else {
                    Authorization::Allow
                });
            }
            definition => {
                self.defines = true;
                match definition {
                    Action::CreateIndex { table_name, .. }
                    | Action::CreateTrigger { table_name, .. }
                    | Action::CreateTempTrigger { table_name, .. }
                    | Action::AlterTable { table_name, .. }
                    | Action::DropTable { table_name }
                    | Action::CreateVtable { module_name: table_name, .. } => table_name,
                    _ => "",
                }
            }
        };
        if !self.tables.contains(table) {
            self.tables.insert(table.to_owned());
        }
        if is_among(table, LOCAL) {
            Err(differs(&format!("`{table}`")))
        } else {
            Ok(Authorization::Allow)
        }
    }

    fn pragma(&mut self, name: &str, value: Option<&str>, database: Option<&str>) -> Verdict {
        let current = if self.has_foreign_keys {
            ["on", "1", "true", "yes"]
        } else {
            ["off", "0", "false", "no"]
        };
        match (name, value) {
            _ if is_among(name, DESCRIBING) => {}
            _ if is_among(name, STORED) && database.is_none_or(|it| it == "main") => {}
            (_, None) if is_among(name, SETTINGS) => {}
            // FTS5 runs this pragma to validate its cache.
            ("data_version", None) if database.is_some() => {}
            // This setting ends with the transaction.
            ("defer_foreign_keys", _) => self.taints = true,
            ("legacy_alter_table", _) if self.is_migration => {}
            ("foreign_keys", Some(value)) if self.is_migration || is_among(value, &current) => {
                return Ok(Authorization::Ignore);
            }
            ("foreign_keys", _) => {
                return Err(
                    "a command cannot change PRAGMA foreign_keys; rebuild tables in a migration"
                        .into(),
                );
            }
            ("optimize", _) => return Err(differs("PRAGMA optimize") + "; use ANALYZE"),
            _ => {
                return Err(format!(
                    "a command cannot use PRAGMA {name}, which concerns one node's connection or file"
                ));
            }
        }
        Ok(Authorization::Allow)
    }
}

pub(super) fn differs(what: &str) -> String {
    format!("a command cannot use {what}, which can differ between nodes")
}

/// Refuses everything that the rollback after a query would not undo.
pub(super) fn for_query(context: AuthContext<'_>) -> Verdict {
    match context.action {
        Action::Transaction { .. } => Err("a query cannot use BEGIN, COMMIT or ROLLBACK".into()),
        Action::Attach { .. } | Action::Detach { .. } | Action::Unknown { .. } => {
            Err("a query cannot use ATTACH or DETACH".into())
        }
        Action::Pragma { pragma_name: name, pragma_value }
            if is_among(name, ACTING) || pragma_value.is_some() && !is_among(name, DESCRIBING) =>
        {
            Err(format!("a query cannot change anything with PRAGMA {name}"))
        }
        _ => Ok(Authorization::Allow),
    }
}

/// Also refuses what SQLite may do for a whole table in one step, which a deadline cannot interrupt.
pub(super) fn for_inline_query(context: AuthContext<'_>) -> Verdict {
    match context.action {
        Action::Function { function_name: "count" }
        | Action::Pragma { .. }
        | Action::Read { table_name: "dbstat", .. } => Err("the query may take long".into()),
        _ => for_query(context),
    }
}

/// Skips the statements of `setup` that would lock out the node's other connections or change one node's query plans.
/// A reader also skips all changes of the file, which the writer has made already.
pub(super) fn for_setup(context: AuthContext<'_>, is_reader: bool) -> Authorization {
    let is_skipped = match context.action {
        Action::Pragma { pragma_name: name, pragma_value: value } => {
            let is_set = |names| {
                value.is_some_and(|it| !is_among(it, &["wal", "normal"])) && is_among(name, names)
            };
            is_set(&["journal_mode", "locking_mode"])
                || is_among(name, &["optimize"])
                || is_reader
                    && (is_set(STORED) || is_set(&["auto_vacuum"]) || is_among(name, ACTING))
        }
        Action::Transaction { .. } => is_reader,
        Action::Insert { .. } | Action::Delete { .. } => {
            is_reader && context.database_name == Some("main")
        }
        _ => false,
    };
    if is_skipped { Authorization::Ignore } else { Authorization::Allow }
}
