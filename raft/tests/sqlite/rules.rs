//! The rules for commands and queries, and the checks of the file, on one machine.

use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft::DurableMachine;
use raft::durable::stamped::Deadline;
use raft::sqlite::rusqlite::Connection;

use crate::machine::{CARELESS, ENDLESS, MIGRATION, Node, run};

fn node(schema: &str) -> Node {
    let mut node = Node::new("");
    node.write(schema).unwrap();
    node
}

/// Zeroes the root page of the index `name` in a database that no node has open.
pub(crate) fn damage(path: &std::path::Path, name: &str) {
    let sql = format!("SELECT rootpage FROM sqlite_schema WHERE name = '{name}'");
    let page: u64 = run(&Connection::open(path).unwrap(), &sql).unwrap().parse().unwrap();
    std::fs::File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(&[0; 4096], (page - 1) * 4096)
        .unwrap();
}

#[test]
fn rejected_command_names_its_cause_and_spares_its_neighbours() {
    let mut node = node(
        "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v); CREATE INDEX day ON t (date(v))",
    );
    let cases = [
        ("INSERT OR ROLLBACK INTO t VALUES (1, 1)", "UNIQUE"),
        ("COMMIT", "already is a transaction"),
        ("VACUUM", "within a transaction"),
        ("ATTACH '' || '' AS other", "ATTACH"),
        ("PRAGMA foreign_keys = OFF", "migration"),
        ("PRAGMA Writable_Schema = ON", "writable_schema"),
        ("CREATE TEMP VIEW w AS SELECT 1", "`w`"),
        ("DROP TABLE _RAFT", "`_raft`"),
        ("CREATE TABLE u (v REFERENCES _raft (applied))", "`_raft`"),
        ("CREATE TRIGGER x AFTER INSERT ON _raft BEGIN SELECT 1; END", "`_raft`"),
        (
            "CREATE TABLE u (v DEFAULT (total_changes())); INSERT INTO u DEFAULT VALUES",
            "total_changes()",
        ),
        ("CREATE VIRTUAL TABLE f USING fts5(v); DELETE FROM f_data", "may not be modified"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(v, content = t); INSERT INTO f (f, rowid, v) VALUES ('delete', 1, 'x')",
            "malformed",
        ),
        (
            "CREATE TABLE u (v REFERENCES t DEFERRABLE INITIALLY DEFERRED); INSERT INTO u VALUES (0)",
            "FOREIGN KEY",
        ),
        (
            "CREATE TABLE u (rootpage, v); UPDATE u SET rootpage = 0, v = (SELECT rootpage FROM sqlite_schema)",
            "`rootpage`",
        ),
        ("INSERT INTO t (v) VALUES ('NOW')", "pass CURRENT_TIMESTAMP"),
        ("SELECT time('now', 'localtime')", "time zone"),
        ("INSERT INTO t VALUES (9223372036854775807, 1)", "at random"),
        (
            "UPDATE sqlite_sequence SET seq = 9223372036854775807; INSERT INTO t (v) VALUES (1)",
            "AUTOINCREMENT",
        ),
        (&format!("{ENDLESS} SELECT max(i) FROM n"), "100000 steps"),
        (&format!("{ENDLESS} INSERT INTO t (v) SELECT zeroblob(99999) FROM n"), "2097152 bytes"),
    ];
    let insert = || "INSERT INTO t (v) VALUES (0)".to_owned();
    for (round, (sql, cause)) in (1..).zip(cases) {
        let outputs =
            node.apply(&[insert(), format!("UPDATE t SET v = 1; {sql}"), insert()]).unwrap();
        assert!(
            outputs[1].as_ref().is_err_and(|it| it.message.contains(cause)),
            "{sql}: {outputs:?}"
        );
        assert_eq!(
            node.read("SELECT count(*), sum(v) FROM t"),
            Ok(format!("{}|0", 2 * round)),
            "{sql}"
        );
    }
}

#[test]
fn whole_copy_of_a_local_table_is_rejected() {
    let ledger = "(id INTEGER PRIMARY KEY, applied INT, metadata BLOB)";
    let schema = "(a TEXT, b TEXT, c TEXT, d BIGINT, e TEXT)";
    for (columns, source, cause) in
        [(ledger, "_raft", "`_raft`"), (schema, "sqlite_master", "`rootpage`")]
    {
        let mut node = node(&format!("CREATE TABLE t {columns}; INSERT INTO t DEFAULT VALUES"));
        let copy = |table| format!("INSERT INTO {table} SELECT * FROM {source}");
        for sql in [
            copy("t"),
            format!("DELETE FROM t; {}", copy("t")),
            format!("CREATE TABLE u {columns}; {}", copy("u")),
            format!("{}; ALTER TABLE t RENAME TO u", copy("t")),
        ] {
            let output = node.write(&sql);
            assert!(format!("{output:?}").contains(cause), "{sql}: {output:?}");
        }
        node.write(&format!("CREATE TABLE u {columns}; INSERT INTO u SELECT * FROM t")).unwrap();
        assert_eq!(node.read("SELECT count(*) FROM u").unwrap(), "1");
    }
}

#[test]
fn cursor_id_of_a_new_search_table_is_independent_of_earlier_commands() {
    let [new, used] = ["SELECT 1", "SELECT v FROM old('x')"].map(|earlier| {
        let mut node = node("CREATE VIRTUAL TABLE old USING fts5(v)");
        node.write(earlier).unwrap();
        let sql = "CREATE VIRTUAL TABLE f USING fts5(v); INSERT INTO f VALUES ('x'); SELECT f FROM f('x')";
        node.write(sql).unwrap()
    });
    assert_eq!(new, used);
}

#[test]
fn command_that_ignores_a_refusal_or_a_rollback_has_no_effect() {
    let mut node = node("CREATE TABLE t (v UNIQUE); INSERT INTO t VALUES (1)");
    let conflict = "INSERT OR ROLLBACK INTO t VALUES (1)";
    for sql in ["PRAGMA foreign_keys = 0", conflict, &format!("{conflict}; SAVEPOINT s")] {
        assert!(node.write(&format!("{CARELESS} {sql}; DELETE FROM t")).is_err(), "{sql}");
        assert_eq!(node.read("SELECT * FROM t").unwrap(), "1", "{sql}");
    }
}

#[test]
fn time_and_random_numbers_come_from_the_stamp() {
    let mut node = node(
        "CREATE TABLE t (at DEFAULT CURRENT_TIMESTAMP, tomorrow DEFAULT (date('now', '+1 day')))",
    );
    assert_eq!(
        node.write("INSERT INTO t DEFAULT VALUES RETURNING *").unwrap(),
        "2027-01-15 08:00:02|2027-01-16"
    );
    let others =
        "SELECT unixepoch(), time('subsec'), strftime('%Y'), last_insert_rowid(), changes()";
    assert_eq!(node.write(others).unwrap(), "1800000003|08:00:03.000|2027|0|0");
    // Nodes of later releases must draw and hash the same.
    assert_eq!(
        (node.write("SELECT random(), hex(randomblob(3))").unwrap(), node.audit().unwrap()),
        ("-2288432588202802680|51F705".into(), 6273072799567928679)
    );
}

#[test]
fn migration_rebuilds_a_table_and_leaves_no_orphans() {
    let mut node = node(
        "CREATE TABLE users (id INTEGER PRIMARY KEY); CREATE TABLE orders (user REFERENCES users ON DELETE CASCADE);
        INSERT INTO users VALUES (1); INSERT INTO orders VALUES (1)",
    );
    let rebuild = "PRAGMA foreign_keys = OFF; BEGIN; CREATE TABLE next (id INTEGER PRIMARY KEY, name);
        INSERT INTO next SELECT id, '' FROM users; DROP TABLE users; ALTER TABLE next RENAME TO users; COMMIT; PRAGMA foreign_keys = ON";
    node.write(&format!("{MIGRATION} {rebuild}")).unwrap();
    assert!(
        node.write(&format!("{MIGRATION} DELETE FROM users"))
            .unwrap_err()
            .message
            .contains("`orders`")
    );
    let count = "SELECT count(*) FROM orders";
    assert_eq!(node.write(&format!("{count}; DELETE FROM users; {count}")).unwrap(), "1;0");
}

#[test]
fn query_leaves_nothing_behind_whatever_setup_does() {
    let mut node = Node::new(
        "PRAGMA journal_mode = DELETE; PRAGMA locking_mode = EXCLUSIVE; PRAGMA user_version = 3; PRAGMA auto_vacuum = FULL;
        BEGIN IMMEDIATE; CREATE TABLE IF NOT EXISTS t (v); DROP VIEW IF EXISTS w; CREATE VIEW w AS SELECT v FROM t; COMMIT;
        CREATE TEMP VIEW own AS SELECT v FROM w",
    );
    node.write("INSERT INTO t VALUES ('A'); CREATE TABLE u (v); DROP TABLE u").unwrap();
    for sql in ["DELETE FROM t", "PRAGMA case_sensitive_like = ON", "COMMIT", "ATTACH '' AS other"]
    {
        assert!(node.read(sql).is_err(), "{sql}");
    }
    node.read("CREATE TEMP TABLE t (v)").unwrap();
    assert_eq!(node.read("SELECT * FROM t, own WHERE t.v LIKE 'a'").unwrap(), "A|A");
}

#[test]
fn audit_covers_every_kind_of_table() {
    let mut node = node(&format!(
        "CREATE TABLE t (k PRIMARY KEY, v) WITHOUT ROWID; {ENDLESS} INSERT INTO t SELECT i, zeroblob(999) FROM n LIMIT 300;
        ALTER TABLE t ADD COLUMN broken AS (json(k || '[')); CREATE VIRTUAL TABLE words USING fts5(v, content = '');
        CREATE VIRTUAL TABLE notes USING fts5(v UNINDEXED); CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)"
    ));
    let mut hashes = vec![node.audit().unwrap()];
    for sql in [
        "DELETE FROM t WHERE k = 150",
        "INSERT INTO words VALUES ('a')",
        "INSERT INTO notes VALUES ('a')",
        "INSERT INTO boxes VALUES (1, 2, 3)",
    ] {
        node.write(sql).unwrap();
        let hash = node.audit().unwrap();
        assert!(!hashes.contains(&hash), "{sql}");
        hashes.push(hash);
    }
}

#[test]
fn damaged_snapshot_is_not_installed() {
    let mut source = node("CREATE TABLE t (v); CREATE INDEX i ON t (v)");
    source.commit();
    source = source.restart();
    damage(&source.path(), "i");
    let mut target = node("CREATE TABLE intact AS SELECT 1");
    target.commit();
    assert!(target.install(&mut source).unwrap_err().to_string().contains("damaged"));
    assert_eq!(target.restart().read("SELECT * FROM intact").unwrap(), "1");
    assert!(source.machine.query(&"SELECT v FROM t WHERE v = 1".into()).is_err());
    assert!(
        source
            .machine
            .as_stamped()
            .unwrap()
            .check()
            .unwrap_err()
            .to_string()
            .contains("lost machine")
    );
}

#[test]
fn outside_reader_gets_an_error_after_a_snapshot_is_installed() {
    let (mut old, mut new) =
        (node("CREATE TABLE t AS SELECT 1"), node("CREATE TABLE t AS SELECT 2"));
    let outside = Connection::open(old.path()).unwrap();
    assert_eq!(
        (run(&outside, "SELECT * FROM t").unwrap(), old.read("SELECT * FROM t").unwrap()),
        ("1".into(), "1".into())
    );
    old.install(&mut new).unwrap();
    assert!(run(&outside, "SELECT * FROM t").is_err());
    drop(outside);
    old.commit();
    assert_eq!(old.read("SELECT * FROM t").unwrap(), "2");
}

#[test]
fn failure_names_the_command_within_its_batch() {
    let error =
        Node::new("").apply(&["SELECT 1", "panic", "SELECT 1"].map(String::from)).unwrap_err();
    assert_eq!(error.to_string(), "at the command i2: it panicked: deliberate panic");
}

#[test]
fn rules_spare_the_statements_next_to_them() {
    let mut node = node(
        "CREATE TABLE checked (v CHECK (date(v) NOTNULL)); CREATE TABLE f_content (v DEFAULT (date('now')));
        CREATE VIRTUAL TABLE f USING fts5(v, content = f_content); CREATE TABLE tree (id PRIMARY KEY, up REFERENCES tree)",
    );
    for _ in 0..2 {
        node.write("INSERT INTO f_content DEFAULT VALUES").unwrap();
        assert!(node.write("INSERT INTO checked VALUES ('now')").is_err());
    }
    Connection::open(node.path())
        .unwrap()
        .execute_batch("PRAGMA foreign_keys = OFF; INSERT INTO tree VALUES (1, 0)")
        .unwrap();
    node.write(&format!("{MIGRATION} INSERT INTO tree VALUES (2, 1)")).unwrap();
    assert!(node.write(&format!("{MIGRATION} INSERT INTO tree VALUES (3, 0)")).is_err());
}

#[test]
fn new_column_cannot_change_the_meaning_of_an_index() {
    let mut node = node(
        r#"CREATE TABLE "t" (name, status); CREATE INDEX "i" ON "t" ("name") WHERE status <> "deleted";
        INSERT INTO t VALUES ('a', 'deleted')"#,
    );
    for table in ["t", "t RENAME TO u; ALTER TABLE u"] {
        let rejected = node.write(&format!("ALTER TABLE {table} ADD COLUMN Deleted")).unwrap_err();
        assert!(rejected.message.contains("single quotes"), "{rejected}");
    }
    for sql in ["ADD COLUMN t", "ADD COLUMN i", "RENAME name TO title"] {
        node.write(&format!("ALTER TABLE t {sql}")).unwrap();
    }
    node.write("DELETE FROM t").unwrap();
}

#[test]
fn write_behind_a_search_table_is_rejected_or_has_the_same_effect_after_a_restart() {
    let mut named_alike = node("CREATE VIRTUAL TABLE f USING fts5(f_content)");
    assert!(named_alike.write("DELETE FROM f_config").is_err());
    let [kept, restarted] = [false, true].map(|restarts| {
        let mut node = node(
            "CREATE TABLE f_content (v); CREATE VIRTUAL TABLE f USING fts5(v, cont = 'f_content')",
        );
        node.write("INSERT INTO f VALUES ('a')").unwrap();
        node.write("DELETE FROM f_config").unwrap();
        node.commit();
        if restarts { node.restart() } else { node }.write("INSERT INTO f VALUES ('b')")
    });
    assert_eq!(kept, restarted);
}

#[test]
fn overlapping_queries_do_not_let_the_log_of_sqlite_grow_forever() {
    let mut node = Node::on_disk();
    node.write("CREATE TABLE t AS SELECT 0 AS v").unwrap();
    let (readers, wal) = (node.machine.as_stamped().unwrap().readers().unwrap(), node.path());
    let (endless, is_done) = (format!("{ENDLESS} SELECT max(i) FROM n, t"), AtomicBool::new(false));
    let has_shrunk = std::thread::scope(|scope| {
        for millis in [31, 43, 59] {
            let (readers, endless, is_done) = (&readers, &endless, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let deadline = Deadline::default().after(Some(Duration::from_millis(millis)));
                    assert!(readers.query(endless, None, &deadline).is_err());
                }
            });
        }
        let mut largest = 0;
        let has_shrunk = (0..1_000).any(|_| {
            node.write("UPDATE t SET v = randomblob(1000000)").unwrap();
            node.machine.as_stamped().unwrap().check().unwrap();
            let size = wal.with_file_name("db-wal").metadata().unwrap().len();
            size < std::mem::replace(&mut largest, size)
        });
        is_done.store(true, Ordering::Relaxed);
        has_shrunk
    });
    assert!(has_shrunk);
}
