//! Uses a lock as a simple leader election: only one of three copies of a program acts at a time.

#![allow(clippy::print_stdout)]

use std::sync::Mutex;
use std::thread;

use anyhow::{Context, ensure};
use dlock::{Client, FencedResource};

/// The resource that the leader modifies. It rejects the tokens of earlier leaders.
type Journal = Mutex<FencedResource<Vec<String>>>;

/// Runs a copy of the program, which waits to become leader, acts three times, and steps down.
fn run(copy: &str, locks: &Client, journal: &Journal) -> anyhow::Result<()> {
    let leading = locks.lock("leader").wait()?; // renewed until dropped
    for _ in 0..3 {
        leading.check()?; // stop if another copy may be the leader
        let mut journal = journal.lock().expect("no copy panics");
        journal.access(leading.token())?.push(format!("{copy}, token {}", leading.token()));
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let locks = dlock::connect("memory:").wait()?; // separate processes need another URL
    let journal = Journal::new(FencedResource::new(Vec::new()));
    thread::scope(|scope| {
        let copies = ["copy a", "copy b", "copy c"].map(|copy| {
            let (locks, journal) = (&locks, &journal);
            scope.spawn(move || run(copy, locks, journal).context(copy))
        });
        copies.into_iter().try_for_each(|copy| copy.join().expect("no copy panics"))
    })?;
    let acts = journal.into_inner().expect("no copy panics").into_inner();
    acts.iter().for_each(|act| println!("{act}"));
    let is_one_leader = acts.chunks(3).all(|acts| acts.iter().all(|act| *act == acts[0]));
    ensure!(acts.len() == 9 && is_one_leader, "two copies led at once: {acts:?}");
    Ok(())
}
