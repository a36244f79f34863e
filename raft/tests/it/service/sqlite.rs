//! The files of the SQLite machine, and its unstamped commands.

use std::fs;
use std::io::Read;
use std::sync::atomic::Ordering;

use raft::durable::{AppliedState, MachineError};
use raft::sqlite::{Rejected, Sqlite};
use raft::{DurableMachine, LogIndex};
use tempfile::{TempDir, tempdir};

use super::machine::{COUNT, INSERT, Sql};

fn open(directory: &TempDir, name: &str) -> Sqlite<Sql> {
    Sqlite::open(directory.path().join(name), Sql::default()).unwrap()
}

fn apply(machine: &mut Sqlite<Sql>, sql: &str) -> Result<Result<i64, Rejected>, MachineError> {
    Ok(machine.apply(&[(LogIndex::new(1), &sql.to_owned())])?.remove(0))
}

fn at(index: u64) -> AppliedState {
    AppliedState::new(LogIndex::new(index), vec![index as u8])
}

/// Inserts `rows` rows, and commits with the total number of rows as the index.
fn grow(machine: &mut Sqlite<Sql>, rows: usize) {
    let total = apply(machine, &vec![INSERT; rows].join(";")).unwrap().unwrap();
    machine.commit(&at(total as u64)).unwrap();
}

fn number(machine: &mut Sqlite<Sql>, sql: &str) -> i64 {
    machine.query(&sql.into()).unwrap().unwrap()
}

#[test]
fn rejected_commands_and_queries_change_nothing() {
    let directory = tempdir().unwrap();
    let mut machine = open(&directory, "a");
    grow(&mut machine, 1);
    for rows in [1, 2] {
        assert_eq!(number(&mut machine, "DELETE FROM t RETURNING 7"), 7);
        assert_eq!(apply(&mut machine, INSERT).unwrap(), Ok(rows + 1));
    }
    let rejected = apply(&mut machine, "DELETE FROM t; INSERT INTO t (v) VALUES (NULL)");
    assert!(rejected.unwrap().unwrap_err().message.contains("NOT NULL"));
    let rejected =
        apply(&mut machine, "DELETE FROM t; CREATE TABLE u (v UNIQUE ON CONFLICT\n rollback)");
    assert!(rejected.unwrap().unwrap_err().message.contains("`u`"));
    assert_eq!(number(&mut machine, COUNT), 3);
}

#[test]
fn command_cannot_end_the_shared_transaction() {
    let directory = tempdir().unwrap();
    grow(&mut open(&directory, "a"), 1);
    for sql in ["COMMIT", "ROLLBACK", "ROLLBACK; BEGIN", "INSERT OR ROLLBACK INTO t VALUES (1, 1)"]
    {
        let mut machine = open(&directory, "a");
        assert_eq!(machine.applied().unwrap(), Some(at(1)));
        assert_eq!(apply(&mut machine, INSERT).unwrap(), Ok(2));
        assert!(apply(&mut machine, sql).unwrap().is_err(), "{sql}");
        assert_eq!(number(&mut machine, COUNT), 2, "{sql}");
    }
}

#[test]
fn failed_repetition_of_undone_commands_loses_none_of_them() {
    let (directory, sql) = (tempdir().unwrap(), Sql::default());
    let mut machine = Sqlite::open(directory.path().join("a"), sql.clone()).unwrap();
    assert_eq!(apply(&mut machine, INSERT).unwrap(), Ok(1));
    assert!(apply(&mut machine, "ROLLBACK").unwrap().is_err());
    sql.fails_once.store(true, Ordering::Relaxed);
    assert!(machine.query(&COUNT.into()).is_err());
    machine.commit(&at(1)).unwrap();
    assert_eq!(number(&mut machine, COUNT), 1);
}

#[test]
fn overlapping_snapshots_keep_their_states_while_the_database_changes() {
    let directory = tempdir().unwrap();
    let mut source = open(&directory, "source");
    let mut snapshots = Vec::new();
    for rows in [10, 20, 30] {
        grow(&mut source, 10);
        snapshots.push((rows, source.snapshot().unwrap()));
    }
    let mut target = open(&directory, "target");
    for (rows, mut snapshot) in snapshots {
        let mut bytes = vec![0; 5000];
        snapshot.read_exact(&mut bytes).unwrap();
        // This is enough to trigger SQLite's automatic checkpoint.
        apply(&mut source, "DELETE FROM t").unwrap().unwrap();
        grow(&mut source, 1200);
        snapshot.read_to_end(&mut bytes).unwrap();

        apply(&mut target, INSERT).unwrap().unwrap();
        target.receive(0, &bytes[..3]).unwrap();
        for (offset, part) in (3..).step_by(777).zip(bytes[3..].chunks(777)) {
            target.receive(offset, part).unwrap();
        }
        target.install(&at(99)).unwrap();
        assert_eq!((number(&mut target, COUNT), target.applied().unwrap()), (rows, Some(at(99))));
        assert_eq!(
            number(&mut target, "SELECT integrity_check = 'ok' FROM pragma_integrity_check"),
            1
        );
    }
}

#[test]
fn opening_completes_an_accepted_installation_and_discards_a_partial_one() {
    let directory = tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let mut machine = open(&directory, "a");
    grow(&mut machine, 1);
    machine.receive(0, &[9; 100]).unwrap();
    let wal = fs::read(path("a-wal")).unwrap();
    drop(machine);
    assert_eq!(number(&mut open(&directory, "a"), COUNT), 1);
    assert!(!path("a.incoming").exists());

    fs::write(path("a-wal"), wal).unwrap();
    grow(&mut open(&directory, "a.ready"), 5);
    assert_eq!(number(&mut open(&directory, "a"), COUNT), 5);
}

#[test]
fn digest_samples_the_middle_of_large_tables_and_covers_tables_without_row_ids() {
    let directory = tempdir().unwrap();
    let mut machines = ["a", "b"].map(|name| open(&directory, name));
    for machine in &mut machines {
        let sql = r#"CREATE TABLE "o""dd" (k COLLATE NOCASE, v, PRIMARY KEY (k DESC)) WITHOUT ROWID;
            INSERT INTO "o""dd" VALUES ('k', 1)"#;
        apply(machine, sql).unwrap().unwrap();
        grow(machine, 100);
    }
    let [one, other] = &mut machines;
    let mut mismatches = |sql| {
        apply(one, sql).unwrap().unwrap();
        (0..50)
            .map(LogIndex::new)
            .filter(|&at| one.digest(at).unwrap() != other.digest(at).unwrap())
            .count()
    };
    assert_eq!(mismatches("CREATE TABLE empty (v)"), 0);
    assert!((1..50).contains(&mismatches("UPDATE t SET v = 0 WHERE id = 50")));
    assert_eq!(mismatches(r#"UPDATE "o""dd" SET v = '1'"#), 50);
}

#[test]
fn unusable_database_is_refused_with_its_path() {
    let directory = tempdir().unwrap();
    fs::write(
        directory.path().join("text"),
        "not a database, but long enough for a header".repeat(9),
    )
    .unwrap();
    for (name, cause) in [("text", "not a database"), ("no/such", "No such file")] {
        let error =
            Sqlite::open(directory.path().join(name), Sql::default()).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains(cause), "{error}");
    }
}
