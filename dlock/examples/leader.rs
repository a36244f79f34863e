//! Uses a lock as a simple leader election: only one of three copies of a program acts at a time.

#![allow(clippy::print_stdout)]

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Members;
use cluster::threads::{Options, Threads};
use dlock::{Config, FencedResource, LockNode, Locks};

const TTL: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(60);

/// The resource that the leader modifies. It rejects the tokens of earlier leaders.
type Journal = Mutex<FencedResource<Vec<String>>>;

/// Runs a copy of the program, which waits to become leader, acts three times, and steps down.
fn run(copy: &str, locks: &Locks, journal: &Journal) -> anyhow::Result<()> {
    let lease = locks.acquire("leader", Some(TTL), PATIENCE).wait()?;
    let leading = locks.keep(lease, TTL); // renewed until dropped
    for _ in 0..3 {
        leading.lease()?; // stop if another copy may be the leader
        let mut journal = journal.lock().expect("no copy panics");
        journal.access(leading.token())?.push(format!("{copy}, token {}", leading.token()));
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let (config, members) = (Config::default(), Members::first(3)?);
    let cluster = Threads::<LockNode>::start(config, members, Options::default())?;
    let journal = Journal::new(FencedResource::new(Vec::new()));
    thread::scope(|scope| {
        let copies = ["copy a", "copy b", "copy c"].map(|copy| {
            let (locks, journal) = (Locks::new(cluster.caller(), copy), &journal);
            scope.spawn(move || run(copy, &locks, journal).context(copy))
        });
        copies.into_iter().try_for_each(|copy| copy.join().expect("no copy panics"))
    })?;
    cluster.shutdown();
    let acts = journal.into_inner().expect("no copy panics").into_inner();
    acts.iter().for_each(|act| println!("{act}"));
    let is_one_leader = acts.chunks(3).all(|acts| acts.iter().all(|act| *act == acts[0]));
    ensure!(acts.len() == 9 && is_one_leader, "two copies led at once: {acts:?}");
    Ok(())
}
