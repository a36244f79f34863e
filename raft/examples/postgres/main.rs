//! PostgreSQL with automatic failover. An agent next to each server uses leader election to choose the primary.
//!
//! `cargo run -p raft --features net --example postgres` starts three servers and kills the primary 20 times while a
//! client writes. It then pauses the primary's agent and kills all servers at once, twice each. The drill runs first
//! with `raft` as the election, then with `bully`. It fails if clients cannot write for five seconds, or if an
//! acknowledged row is lost. Pass a number to change the number of kills, and `async` to see the effect of asynchronous
//! replication.
//!
//! | file | contents |
//! |---|---|
//! | `agent.rs` | the rules for promoting a primary and for following it |
//! | `database.rs` | control of a PostgreSQL server |
//! | `drill.rs` | the fault injection, and the client that records acknowledged rows |

#![allow(clippy::print_stdout)]

mod agent;
mod database;
mod drill;
mod election;

use std::time::Duration;

use anyhow::Context;
use drill::Report;
use election::{Election, run_agent};

fn main() -> anyhow::Result<()> {
    if run_agent()? {
        return Ok(());
    }
    let words: Vec<String> = std::env::args().skip(1).collect();
    let waits = !words.iter().any(|word| word == "async");
    let kills = words.iter().find(|word| *word != "async").map(|word| word.parse());
    let kills = kills.transpose().context("expected a number of kills, or async")?.unwrap_or(20);
    println!("           no row can be written: median, longest    became    rows      of them");
    println!("election   after a kill     at its return    a hang   primary   written   lost");
    for election in [Election::Raft, Election::Bully] {
        let report = drill::run(election, kills, waits, &std::env::temp_dir())?;
        let (killed, returned) = (summary(&report.killed), summary(&report.returned));
        let Report { hung, primaries, rows, lost, .. } = report;
        println!(
            "{:<9}  {killed:<15}  {returned:<15}  {hung:<7.1?}  {primaries:<8}  {rows:<8}  {lost}",
            election.name()
        );
        report.check()?;
    }
    Ok(())
}

/// Formats the median and the maximum of `times`.
fn summary(times: &[Duration]) -> String {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    let (median, greatest) = (sorted.get(sorted.len() / 2), sorted.last());
    let (median, greatest) = (median.copied(), greatest.copied());
    format!("{:.1?}, {:.1?}", median.unwrap_or_default(), greatest.unwrap_or_default())
}
