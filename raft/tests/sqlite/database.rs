//! The client of the ready-made machine.

use std::assert_matches;
use std::time::{Duration, UNIX_EPOCH};

use raft::ReadLevel;
use raft::sqlite::rusqlite::Connection;
use raft::sqlite::{Error, Replica, SqlCommand, Statement};
use serde::Deserialize;
use testkit::eventually;

use crate::cluster::Cluster;
use crate::machine::ENDLESS;

const USERS: &str =
    "CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT UNIQUE, admin DEFAULT 0, photo,
    token DEFAULT (random()), since DEFAULT (unixepoch()))";
const ADD: &str = "INSERT INTO users (name) VALUES (?)";
const COUNT: &str = "SELECT count(*) FROM users";

#[derive(Debug, PartialEq, Deserialize)]
struct User {
    name: String,
    admin: bool,
    photo: Option<Vec<u8>>,
}

#[test]
fn statements_take_parameters_and_return_typed_rows() {
    let (cluster, before) = (Cluster::with(USERS), UNIX_EPOCH.elapsed().unwrap().as_secs());
    let (db, name) = (cluster.db(1), "'); DROP TABLE users; --");
    let sql =
        "INSERT INTO users (name, admin, photo) VALUES (?, ?, ?) RETURNING token, since; -- one";
    let added = db.execute(sql, (name, true, vec![1_u8, 2])).wait().unwrap();
    let (token, since): (i64, u64) = added.rows().unwrap()[0];
    assert_eq!((added.changes, added.last_insert_rowid), (1, 1));
    assert!((before..=UNIX_EPOCH.elapsed().unwrap().as_secs()).contains(&since));
    cluster.await_number("SELECT token FROM users", token);
    let user = User { name: name.into(), admin: true, photo: Some(vec![1, 2]) };
    assert_eq!(db.query("SELECT * FROM users", ()).wait(), Ok(vec![user]));
    assert_eq!(db.query_optional::<User>("SELECT * FROM users WHERE id = ?", [2]).wait(), Ok(None));

    for (result, cause) in [
        (
            db.transaction(["bob", name].map(|it| Statement::new(ADD, [it]))).wait().map(drop),
            "statement 2: UNIQUE",
        ),
        (db.execute("DELETE FROM users; SELECT 1", ()).wait().map(drop), "one statement"),
        (db.execute(" -- nothing", ()).wait().map(drop), "one statement"),
        (db.execute("DELETE FROM users\0 WHERE 0", ()).wait().map(drop), "zero byte"),
        (db.execute(ADD, ()).wait().map(drop), "parameters"),
        (
            db.execute(&format!("{ENDLESS} SELECT zeroblob(99999) FROM n"), ()).wait().map(drop),
            "4 MiB",
        ),
        (db.query::<i64>("DELETE FROM users RETURNING id", ()).wait().map(drop), "readonly"),
        (
            db.query::<i64>("SELECT NULL AS n", ()).wait().map(drop),
            "column `n`: invalid type: NULL",
        ),
        (db.query_one::<i64>("VALUES (1), (2)", ()).wait().map(drop), "2 rows"),
    ] {
        assert!(
            result.as_ref().is_err_and(|it| it.to_string().contains(cause)),
            "{cause}: {result:?}"
        );
    }
    db.client()
        .write_sessionless(SqlCommand::Transaction(vec![Statement::new(ADD, ["eve"])]))
        .wait()
        .unwrap()
        .unwrap();
    cluster.await_number(COUNT, 2);
}

#[test]
fn migrations_run_once_beside_older_versions() {
    let cluster = Cluster::with(USERS);
    let newer = [USERS, "INSERT INTO users DEFAULT VALUES"];
    let saved_on_windows = format!("\u{feff}{}\r\n", USERS.replace('\n', "\r\n"));
    let calls = [
        cluster.db(0).migrate(&newer),
        cluster.db(1).migrate(&[saved_on_windows]),
        cluster.db(2).migrate(&newer),
    ];
    assert_eq!(calls.map(|call| call.wait()), [Ok(()), Ok(()), Ok(())]);
    let edited = cluster.db(0).migrate(&[USERS, "DELETE FROM users"]).wait().unwrap_err();
    assert!(edited.to_string().starts_with("migration 2: another script"), "{edited}");
    assert_eq!(cluster.db(0).query_one(COUNT, ()).wait(), Ok(1));
}

#[test]
fn endless_query_blocks_nothing_and_ends_with_its_timeout_or_its_node() {
    let cluster = Cluster::with(USERS);
    let (db, endless) = (cluster.db(0), format!("{ENDLESS} SELECT max(i), ({COUNT}) FROM n"));
    let hasty = db.with_level(ReadLevel::Local).with_timeout(Duration::from_millis(100));
    assert_matches!(hasty.query::<i64>(&endless, ()).wait(), Err(Error::Call(_)));
    // A running query would keep SQLite from emptying its log.
    let outside = Connection::open(cluster.file(0)).unwrap();
    let is_busy =
        || outside.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get::<_, bool>(0));
    eventually("the query ends", || (is_busy() == Ok(false)).then_some(()));

    let _running = db.with_timeout(Duration::MAX).query::<i64>(&endless, ());
    for count in 1..20 {
        db.execute(ADD, [count]).wait().unwrap();
        assert_eq!(db.query_one(COUNT, ()).wait(), Ok(count));
    }
}

#[test]
fn imported_file_shrinks_and_is_restored_from_a_backup() {
    let (mut old, mut new) = (Cluster::stopped(), Cluster::stopped());
    let [source, backup] = ["source.db", "backup"].map(|name| old.root.path().join(name));
    let import = || Replica::new(old.file(0)).config().import(&source, &old.directories());
    assert!(import().unwrap_err().to_string().contains("source.db"));
    let open = Connection::open(&source).unwrap();
    open.execute_batch(&format!("PRAGMA journal_mode = WAL; {USERS}; INSERT INTO users (photo) VALUES (zeroblob(2000000)), (1)")).unwrap();
    let onto_itself =
        Replica::new(&source).config().import(&source, &Cluster::stopped().directories());
    assert!(onto_itself.unwrap_err().to_string().contains("no node has created"));
    import().unwrap();
    (0..3).for_each(|place| old.start(place));
    old.await_number(COUNT, 2);
    old.db(0).execute("DELETE FROM users WHERE id = 1", ()).wait().unwrap();
    old.db(0).vacuum().wait().unwrap();
    eventually("the files shrink", || {
        (0..3).all(|it| old.file(it).metadata().unwrap().len() < 100_000).then_some(())
    });

    raft::backup::save(&backup, |file| old.db(0).client().backup(file)).unwrap();
    let truncated = backup.with_extension("part");
    std::fs::write(&truncated, &std::fs::read(&backup).unwrap()[..3000]).unwrap();
    assert!(Replica::new(new.file(0)).config().restore(truncated, &new.directories()).is_err());
    Replica::new(new.file(0)).config().restore(&backup, &new.directories()).unwrap();
    (0..3).for_each(|place| new.start(place));
    new.db(2).execute(ADD, ["ada"]).wait().unwrap();
    new.await_number("SELECT sum(id) FROM users", 5);
}

#[test]
fn nodes_in_one_process_cannot_share_a_replica() {
    let root = crate::machine::directory();
    let replica = raft::sqlite::Replica::new(root.path().join("app.db"));
    let started = raft::Client::builder("sql", replica.config()).directory(root.path()).start(3);
    let error = started.err().expect("two nodes are refused").to_string();
    assert!(error.contains("a `Replica` serves one node"), "{error}");
}

/// SQLite recurses for each wildcard.
#[test]
fn longest_pattern_overflows_no_stack() {
    let cluster = Cluster::with(USERS);
    let (db, pattern) = (cluster.db(0).with_level(ReadLevel::Local), "%a".repeat(24_999));
    db.execute(ADD, ["a".repeat(30_000)]).wait().unwrap();
    cluster.await_number(COUNT, 1);
    assert_eq!(db.query_one("SELECT id FROM users WHERE name LIKE ?", [&pattern]).wait(), Ok(1));
    db.execute("DELETE FROM users WHERE name LIKE ?", [&pattern]).wait().unwrap();
    cluster.await_number(COUNT, 0);
}
