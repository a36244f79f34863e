//! Measures each backend of `dlock::connect` on a real engine with durable settings.
//!
//! `cargo xtask bench locks --rivals` runs everything. To select engines or a table, name them:
//! `cargo bench --package lockbench --bench locks -- redis etcd rates`.

#![allow(clippy::print_stdout)]

mod bare;
#[path = "../../../benches/common/mod.rs"]
mod common;
mod crowds;
mod engine;
mod held;
mod locker;
mod rates;
#[cfg(feature = "rivals")]
mod rivals;

use std::alloc::System;

use anyhow::{Result, ensure};
use engine::{ENGINES, Engine};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TABLES: [&str; 3] = ["rates", "crowds", "held"];

fn main() -> Result<()> {
    let (tables, engines): (Vec<_>, Vec<_>) =
        common::filters().partition(|word| TABLES.contains(&word.as_str()));
    for word in &engines {
        let names = ENGINES.map(|(name, _)| name);
        ensure!(names.contains(&word.as_str()), "{word} is none of {names:?} and {TABLES:?}");
    }
    // `cargo test` only checks that the benchmark runs.
    let is_smoke_test = common::has_flag("--test") || !common::has_flag("--bench");
    let runtime = tokio::runtime::Runtime::new()?;
    let (mut rates, mut held) =
        (rates::Report::new(is_smoke_test), held::Report::new(is_smoke_test));
    let mut crowds = crowds::Report::new(is_smoke_test);
    for (name, start) in ENGINES.into_iter().filter(|(name, _)| common::is_selected(name, &engines))
    {
        let Some(engine): Option<Engine> = engines::or_skip(start()) else { continue };
        println!("measuring {name}");
        if common::is_selected("rates", &tables) {
            runtime.block_on(rates.measure(name, &engine))?;
        }
        if common::is_selected("crowds", &tables) {
            let client = dlock::Client::new(runtime.block_on(locker::open(&engine.url))?);
            crowds.measure(name, &engine, &client)?;
        }
        if common::is_selected("held", &tables) {
            runtime.block_on(held.measure(name, &engine))?;
        }
    }
    rates.print();
    crowds.print();
    held.print();
    Ok(())
}
