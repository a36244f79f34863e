//! Draws schemas and scripts from a grammar. `{name}` stands for any alternative of that rule.

use cluster::Rng;

use crate::machine::{ENDLESS, MIGRATION, VACUUM};

/// The table `noise` receives the values that plain SQLite would choose differently.
const SCHEMA: &[&str] = &[
    "CREATE TABLE noise (v, drawn DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP); CREATE TABLE trail (v)",
    "CREATE TABLE p {shape}; CREATE TABLE q {shape}",
    "CREATE TABLE r (id INTEGER PRIMARY KEY, a REFERENCES p {action} {deferral}, b)",
    "INSERT INTO p (id, a, b) VALUES (1, 1, 'red fox'), (2, 2, 'blue'), (3, 3, 3); INSERT INTO r VALUES (1, 1, 1), (2, 2, 2)",
];

#[rustfmt::skip]
fn alternatives(rule: &str) -> &'static [&'static str] {
    match rule {
        "t" => &["p", "q", "r"],
        "c" => &["a", "b"],
        "n" => &["1", "2", "3", "4", "5", "6", "7", "8", "9"],
        "id" => &["{n}", "{n}", "{n}{n}", "{n}{n}", "NULL", "NULL", "{v}"],
        "v" => &["{n}", "{n}", "1", "2", "3", "NULL", "'{word} {word}'", "'2024-02-2{n}'", "{extreme}"],
        "word" => &["red", "blue", "fox", "größe"],
        "extreme" => &[
            "9223372036854775807", "-9223372036854775808", "1e308 * 10", "-0.0", "0.1", "''", "x''", "x'00ff'", "'now'",
            "CAST(x'ff' AS TEXT)", "char(0) || 'a'", "zeroblob(20000)", "hex(zeroblob(1000000001))", "json('[')",
            "abs(-9223372036854775808)", "json_array(1, 2)", "length(randomblob({n}))", "{time}",
        ],
        "time" => &[
            "date('2024-01-31', '+{n} month')", "strftime('%j %f', {n}00000.5, 'unixepoch')", "julianday('1999-0{n}-01')",
            "timediff('2024-0{n}-01', '2020-02-29')", "length(datetime('subsec'))", "unixepoch() > 0", "time(NULL)",
        ],
        "conflict" => &["ROLLBACK", "ABORT", "FAIL", "IGNORE", "REPLACE"],
        "or" => &["", "", "OR {conflict}"],
        "constraint" => &[
            "", "", "", "UNIQUE", "UNIQUE ON CONFLICT {conflict}", "NOT NULL ON CONFLICT {conflict} DEFAULT 0",
            "CHECK (a IS NOT 7)", "TEXT COLLATE NOCASE",
        ],
        "shape" => &[
            "(id INTEGER PRIMARY KEY, a {constraint}, b {constraint})",
            "(id INTEGER PRIMARY KEY AUTOINCREMENT, a {constraint}, b)",
            "(id PRIMARY KEY DESC, a {constraint}, b) WITHOUT ROWID",
            "(id INTEGER PRIMARY KEY, a INT, b ANY) STRICT",
            "(id PRIMARY KEY, a, b, s AS (abs(a)) STORED)",
        ],
        "action" => &["", "ON DELETE CASCADE", "ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE SET NULL", "ON DELETE RESTRICT"],
        "deferral" => &["", "", "", "DEFERRABLE INITIALLY DEFERRED"],
        "derived" => &["json_extract(b, '$[0]')", "abs(a)", "date(b)", "a || b"],
        "row" => &["({id}, {v}, {v})"],
        "where" => &["id = {n}", "id = {n}", "{c} = {v}", "id % 3 = 0", "id > {n}{n}"],
        "write" => &[
            "INSERT {or} INTO {t} (id, a, b) VALUES {row}",
            "INSERT {or} INTO {t} (id, a, b) VALUES {row}, {row} RETURNING *",
            "INSERT INTO {t} (id, a, b) VALUES {row} ON CONFLICT DO UPDATE SET b = excluded.b",
            "INSERT {or} INTO {t} (a, b) SELECT a, b FROM {t} LIMIT 3",
            "UPDATE {or} {t} SET {c} = {v} WHERE {where}",
            "UPDATE {or} {t} SET id = id + {n} WHERE {where}; SELECT changes()",
            "DELETE FROM {t} WHERE {where} RETURNING id",
            "SELECT * FROM {t} WHERE {where}",
            "INSERT INTO noise (v) VALUES ({noise})",
        ],
        "noise" => &["last_insert_rowid()", "changes()", "randomblob({n})", "julianday()", "strftime('%f')", "date('now')"],
        "reaction" => &[
            "INSERT INTO trail VALUES (new.a)", "INSERT INTO noise (v) VALUES ({noise})", "SELECT RAISE(IGNORE)",
            "SELECT RAISE(ROLLBACK, 'no')", "SELECT RAISE(FAIL, 'no')", "UPDATE {t} SET b = {n} WHERE id = new.a",
        ],
        "rebuild" => &["CREATE TABLE next {shape}; INSERT INTO next (id, a, b) SELECT id, a, b FROM p; DROP TABLE p; ALTER TABLE next RENAME TO p"],
        "define" => &[
            "CREATE INDEX i{n} ON {t} ({c})", "CREATE UNIQUE INDEX i{n} ON {t} ({c}) WHERE id > 2", "CREATE INDEX i{n} ON {t} ({derived})",
            "DROP INDEX IF EXISTS i{n}", "ALTER TABLE {t} ADD COLUMN g{n} AS ({derived})", "ALTER TABLE {t} ADD COLUMN g{n} DEFAULT 1 CHECK (a IS NOT 9)",
            "CREATE TRIGGER t{n} AFTER INSERT ON {t} WHEN new.id % 2 BEGIN {reaction}; END",
            "CREATE TRIGGER t{n} BEFORE UPDATE ON {t} BEGIN {reaction}; END", "DROP TRIGGER IF EXISTS t{n}",
            "CREATE VIEW v{n} AS SELECT {derived} FROM q", "DROP TABLE q; CREATE TABLE q {shape}", "{rebuild}", "ANALYZE", "REINDEX",
            "UPDATE sqlite_sequence SET seq = {extreme}", "PRAGMA user_version = {n}", "PRAGMA user_version", "PRAGMA table_xinfo({t})",
        ],
        "index" => &[
            "CREATE VIRTUAL TABLE f USING fts5(b)", "CREATE VIRTUAL TABLE f USING fts5(b, content = '')",
            "CREATE VIRTUAL TABLE f USING fts5(b, content = r, content_rowid = id);
            CREATE TRIGGER indexed AFTER INSERT ON r BEGIN INSERT INTO f (rowid, b) VALUES (new.id, new.b); END;
            CREATE TRIGGER unindexed AFTER DELETE ON r BEGIN INSERT INTO f (f, rowid, b) VALUES ('delete', old.id, old.b); END",
        ],
        "search" => &[
            "INSERT INTO f (rowid, b) VALUES ({n}{n}, '{word} {word}')", "INSERT {or} INTO f (rowid, b) VALUES ({id}, {v})",
            "DELETE FROM f WHERE rowid % 3 = 1", "INSERT INTO f (f, rowid, b) VALUES ('delete', {n}, '{word}')",
            "SELECT rowid, rank FROM f('{word}')", "INSERT INTO f (f) VALUES ('{upkeep}')", "{search}; {write}",
            "INSERT INTO noise (v) SELECT f FROM f('{word}')",
        ],
        "upkeep" => &["rebuild", "optimize", "integrity-check"],
        "scoped" => &[
            "SAVEPOINT s; {write}; ROLLBACK TO s; {write}; RELEASE s", "SAVEPOINT s; {write}", "{write}; ROLLBACK TO s", "RELEASE _raft",
            "CREATE TEMP TABLE x AS SELECT a FROM {t}; INSERT INTO trail SELECT count(*) FROM x; DROP TABLE x",
            "PRAGMA defer_foreign_keys = ON; {write}; {write}", "PRAGMA foreign_keys = ON; {write}",
            "{endless} SELECT count(*) FROM (SELECT i FROM n LIMIT {n}{n}00)", "INSERT INTO trail VALUES (zeroblob({n}00000)); DELETE FROM trail",
        ],
        "leak" => &[
            "PRAGMA recursive_triggers = ON", "PRAGMA reverse_unordered_selects = ON", "PRAGMA query_only = ON",
            "PRAGMA ignore_check_constraints = ON", "CREATE TEMP TABLE q (id, a, b)", "ATTACH ':memory:' AS other", "BEGIN", "COMMIT", "ROLLBACK",
            "CREATE TEMP TRIGGER x AFTER INSERT ON p BEGIN INSERT INTO trail VALUES (0); END",
        ],
        "local" => &[
            "total_changes()", "datetime(0, 'localtime')", "max(rootpage) FROM sqlite_schema", "* FROM pragma_page_count",
            "count(*) FROM _raft", "count(*) FROM dbstat", "* FROM pragma_data_version",
        ],
        "unusual" => &[
            "{leak}", "{write}; {leak}", "INSERT INTO trail SELECT {local}", "{endless} INSERT INTO trail SELECT i FROM n",
            "PRAGMA foreign_keys = OFF; {rebuild}; PRAGMA foreign_keys = ON", "{migration} {rebuild}", "{migration} {define}; {write}",
            "{vacuum} SELECT 1", "CREATE TABLE copy {copy}",
        ],
        "copy" => &[
            "(id INTEGER PRIMARY KEY, a INT, b); INSERT INTO copy SELECT * FROM _raft",
            "(a TEXT, b TEXT, c TEXT, d INT, e TEXT); INSERT INTO copy SELECT * FROM sqlite_schema",
        ],
        "command" => &[
            "{write}", "{write}", "{write}", "{write}", "{write}", "{write}", "{write}", "{write}; {write}", "{define}",
            "{write}; {define}; {write}", "{scoped}", "{unusual}",
        ],
        "query" => &["{leak}", "{write}"],
        "endless" => &[ENDLESS],
        "migration" => &[MIGRATION],
        "vacuum" => &[VACUUM],
        _ => panic!("no rule is named {rule}"),
    }
}

pub(crate) fn expand(text: &str, rng: &mut Rng) -> String {
    let Some((before, rest)) = text.split_once('{') else { return text.to_owned() };
    let (rule, after) = rest.split_once('}').unwrap();
    let chosen = rng.pick(alternatives(rule)).unwrap();
    format!("{before}{}{}", expand(chosen, rng), expand(after, rng))
}

/// Returns the commands of one run. A third of the runs have a full-text index.
pub(crate) fn commands(rng: &mut Rng) -> Vec<String> {
    let has_index = rng.below(3) == 0;
    let mut texts = Vec::from_iter(SCHEMA.iter().copied().chain(has_index.then_some("{index}")));
    texts.extend(
        (0..40).map(|_| if has_index && rng.below(3) == 0 { "{search}" } else { "{command}" }),
    );
    texts.into_iter().map(|text| expand(text, rng)).collect()
}
