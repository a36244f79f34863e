//! Runs random scripts on three replicas and on one plain connection. `SQLITE_SEEDS=0..10000` selects the seeds.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, ensure};
use cluster::Rng;
use raft::sqlite::rusqlite::{self, Connection};
use raft::{DurableMachine, LogIndex};

use crate::generator::{commands, expand};
use crate::machine::{MIGRATION, Node, Output, VACUUM, run};

const QUICK_SEEDS: &str = "0..100";
/// The start of the message for a command that breaks one of our rules.
const REFUSAL: &str = "a command cannot ";

/// The numbers of commands by outcome.
#[derive(Debug, Default)]
struct Tally {
    succeeded: usize,
    failed_in_sqlite_too: usize,
    refused: BTreeMap<String, usize>,
}

#[test]
fn replicas_agree_with_each_other_and_with_plain_sqlite() {
    let seeds = std::env::var("SQLITE_SEEDS").unwrap_or(QUICK_SEEDS.into());
    let (first, end) = seeds.split_once("..").expect("SQLITE_SEEDS is a range");
    let (seeds, mut tally) =
        (first.parse::<u64>().unwrap()..end.parse().unwrap(), Tally::default());
    for seed in seeds.clone() {
        let mut rng = Rng::from_seed(seed);
        let log = commands(&mut rng);
        if let Err(error) = check(&log, &mut rng, &mut tally) {
            (0..).zip(&log).for_each(|(place, script)| println!("{place}: {script}"));
            panic!("seed {seed}: {error:#}");
        }
    }
    let refused: usize = tally.refused.values().sum();
    let total = tally.succeeded + tally.failed_in_sqlite_too + refused;
    println!("{refused} of {total} commands were refused: {tally:#?}");
    // The grammar aims about one command in twenty at a rule.
    assert!(seeds.count() < 100 || refused * 100 < total * 8 && tally.succeeded * 100 > total * 60);
}

fn check(log: &[String], rng: &mut Rng, tally: &mut Tally) -> Result<()> {
    let (mut nodes, outputs) = replicate(log, rng)?;
    let plain = Connection::open_in_memory()?;
    for (place, (script, output)) in log.iter().zip(outputs).enumerate() {
        if let Some(rule) = output.as_ref().err().and_then(|it| it.message.split(REFUSAL).nth(1)) {
            *tally.refused.entry(rule.split([',', ';']).take(1).collect()).or_default() += 1;
            continue;
        }
        let expected = transact(&plain, script)?;
        let agrees = match (&output, &expected) {
            (Ok(rows), Ok(expected)) => rows == expected,
            // A replica refuses such a use of the time only if the command has no other error.
            (Err(rejected), Err(expected)) => {
                rejected.message.starts_with(expected) || expected.contains("non-deterministic")
            }
            _ => false,
        };
        ensure!(agrees, "command {place} returns {output:?}, but {expected:?} in plain SQLite");
        *if output.is_ok() { &mut tally.succeeded } else { &mut tally.failed_in_sqlite_too } += 1;
    }
    let tables = ["p", "q", "r"].map(|table| format!("SELECT id, a, b FROM {table} NOT INDEXED"));
    let schema = "SELECT name, sql FROM sqlite_schema WHERE name <> '_raft' ORDER BY name";
    let others = [
        schema,
        "SELECT * FROM trail",
        "SELECT count(*) FROM noise",
        "SELECT rowid FROM f('red OR fox')",
        "PRAGMA user_version",
    ];
    for sql in tables.iter().map(String::as_str).chain(others) {
        let expected = run(&plain, sql).ok();
        for found in nodes.iter_mut().map(|node| node.read(sql).ok()) {
            ensure!(
                found == expected,
                "`{sql}` returns {found:?}, but {expected:?} in plain SQLite"
            );
        }
    }
    let state = |node: &mut Node| {
        Ok((node.audit()?, node.machine.digest(LogIndex::ZERO)?, node.read("SELECT * FROM noise")?))
    };
    let states: Result<Vec<_>, raft::durable::MachineError> = nodes.iter_mut().map(state).collect();
    let states = states.map_err(|it| anyhow!("a node stops in its audit: {it}"))?;
    ensure!(states.iter().all(|it| *it == states[0]), "the replicas differ: {states:?}");
    Ok(())
}

/// Applies `log` on three nodes with their own batches, commits, queries, restarts and snapshots.
fn replicate(log: &[String], rng: &mut Rng) -> Result<(Vec<Node>, Vec<Output>)> {
    let (mut nodes, mut outputs) = (Vec::from([""; 3].map(Node::new)), Vec::new());
    while nodes.iter().any(|node| node.applied < log.len()) {
        let mut node = nodes.swap_remove(rng.index(3));
        match rng.below(16) {
            0 => node = node.restart(),
            1 if nodes[0].applied == outputs.len() => {
                node.install(&mut nodes[0]).map_err(|it| anyhow!(it))?;
            }
            2..=4 => node.commit(),
            5 => drop(node.read(&expand("{query}", rng))),
            _ => {
                let places = node.applied..log.len().min(node.applied + (1 << rng.below(5)));
                let batch = node
                    .apply(&log[places.clone()])
                    .map_err(|it| anyhow!("a node stops in {places:?}: {it}"))?;
                for (place, output) in places.zip(batch) {
                    match outputs.get(place) {
                        Some(other) => ensure!(
                            output == *other,
                            "command {place} returns {output:?} and {other:?}"
                        ),
                        None => outputs.push(output),
                    }
                }
            }
        }
        nodes.push(node);
    }
    Ok((nodes, outputs))
}

/// Runs `script` as one transaction, as a program with its own connection would.
fn transact(db: &Connection, script: &str) -> Result<Result<String, String>> {
    if script.starts_with(MIGRATION) || script.starts_with("PRAGMA foreign_keys = OFF") {
        db.execute_batch("PRAGMA foreign_keys = OFF")?;
    }
    let attempt = || {
        db.execute_batch(if script.starts_with(VACUUM) { "VACUUM; BEGIN" } else { "BEGIN" })?;
        let rows = run(db, script)?;
        if script.starts_with(MIGRATION) && !run(db, "PRAGMA foreign_key_check")?.is_empty() {
            return Err(rusqlite::Error::UserFunctionError("FOREIGN KEY constraint failed".into()));
        }
        db.execute_batch("COMMIT").map(|()| rows)
    };
    let result = attempt().map_err(|error| error.to_string());
    if !db.is_autocommit() {
        db.execute_batch("ROLLBACK")?;
    }
    // The order in which SQLite uses indexes and triggers can change when it reads the schema again.
    db.flush_prepared_statement_cache();
    db.execute_batch("PRAGMA foreign_keys = ON; PRAGMA writable_schema = RESET")
        .context("reset")?;
    Ok(result)
}
