//! Restarts, and damaged, deleted or edited databases, on real servers.

use cluster::Rng;
use raft::sqlite::rusqlite::Connection;
use testkit::eventually;

use crate::cluster::{Cluster, id};
use crate::machine::ENDLESS;
use crate::rules::damage;

const TABLE: &str = "CREATE TABLE t (k PRIMARY KEY, v DEFAULT (random() % 1000000)) WITHOUT ROWID; CREATE INDEX i ON t (v)";

#[test]
fn writes_take_effect_once_across_random_restarts() {
    let (mut cluster, mut rng, mut sum) = (Cluster::with(TABLE), Rng::from_seed(1), 0);
    for round in 0..6 {
        let victim = rng.index(3);
        let db = cluster.db((victim + 1) % 3).clone();
        // Every key is sent twice, and the second attempt rolls its transaction back.
        let insert = |key| {
            db.execute(
                "INSERT OR ROLLBACK INTO t (k) VALUES (?) RETURNING v",
                [100 * round + key / 2],
            )
        };
        let (calls, stop_at, mut added) = (Vec::from_iter((0..80).map(insert)), rng.index(80), 0);
        for (place, call) in calls.into_iter().enumerate() {
            if place == stop_at {
                cluster.stop(victim);
            }
            if let Ok(executed) = call.wait() {
                (added, sum) = (added + 1, sum + executed.rows::<i64>().unwrap()[0]);
            }
        }
        cluster.start(victim);
        assert_eq!((added, db.query_one("SELECT sum(v) FROM t", ()).wait()), (40, Ok(sum)));
    }
    cluster.await_number("SELECT sum(v) FROM t", sum);
    assert_eq!([0, 1, 2].map(|place| cluster.gauge(place, "diverged peers")), [0; 3]);
}

#[test]
fn node_stops_if_its_database_is_damaged_or_deleted() {
    let mut cluster = Cluster::with(TABLE);
    cluster.stop(0);
    damage(&cluster.file(0), "i");
    cluster.start(0);
    let failure =
        |place| eventually("the node stops", || cluster.server(place).refusal()).to_string();
    assert!(failure(0).contains("app.db is damaged"), "{}", failure(0));
    std::fs::remove_file(cluster.file(1)).unwrap();
    assert!(failure(1).contains("app.db was deleted"), "{}", failure(1));
}

#[test]
fn node_with_one_wrong_row_is_outvoted_and_hands_over() {
    let mut cluster = Cluster::with(&format!(
        "{TABLE}; {ENDLESS} INSERT INTO t SELECT i, zeroblob(999) FROM n LIMIT 300"
    ));
    cluster.stop(2);
    Connection::open(cluster.file(2))
        .unwrap()
        .execute_batch("UPDATE t SET v = 1 WHERE k = 150")
        .unwrap();
    cluster.start(2);
    let diverged = || [0, 1, 2].map(|place| cluster.gauge(place, cluster::DIVERGED));
    eventually("n3 is outvoted", || (diverged() == [0, 0, 1]).then_some(()));
    eventually("n3 leads", || cluster.db(0).client().transfer(Some(id(2))).wait().ok());
    eventually("n3 hands over", || (!cluster.server(2).state().leads()).then_some(()));
}

#[test]
fn damage_that_no_statement_has_met_fails_a_backup() {
    let cluster = Cluster::with(TABLE);
    for place in 0..3 {
        // The pages of the index now belong to nothing.
        let orphan = "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 'i'";
        Connection::open(cluster.file(place)).unwrap().execute_batch(orphan).unwrap();
    }
    assert!(
        cluster
            .db(0)
            .client()
            .with_timeout(std::time::Duration::from_secs(2))
            .backup(Vec::new())
            .is_err()
    );
}
