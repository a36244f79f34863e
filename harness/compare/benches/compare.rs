//! Benchmarks the four patterns with the same workload through the same trait, and prints a table with the winner of
//! each row.
//!
//! Simulator times are virtual, so they measure the protocol (round trips, syncs, timeouts) and not the machine. Times
//! in the `threads` world are real.

#![allow(clippy::print_stdout)]

#[path = "../../benches/common/mod.rs"]
mod common;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster::Cluster;
use comfy_table::ContentArrangement;
use comfy_table::presets::UTF8_FULL;
use criterion::{Criterion, Throughput};
use failures::implementation::{Implementation, World};
use failures::implementations;
use failures::measure::Bench;
use raft::Raft;

use crate::common::{has_flag, leader, min_median_max, simulate, table};

/// The number of nodes in each cluster.
const NODES: usize = 5;
/// The names of the compared patterns.
const PATTERNS: [&str; 4] = ["bully", "raft", "dlock", "quorum"];

/// The width of the table, in columns.
const WIDTH: u16 = 110;

/// The samples in seconds per unit of work, by row and implementation.
type Results = BTreeMap<&'static str, BTreeMap<&'static str, Vec<f64>>>;

/// Returns each pattern with its default configuration, because the suite's configurations compact their logs
/// constantly. `raft` uses the suite's registers, which also store a digest of every write.
fn patterns() -> [Implementation; PATTERNS.len()] {
    let machine = implementations::raft::Registers::default();
    [
        implementations::bully::with(bully::Config::default()),
        implementations::raft::with(raft::Config::new(machine)),
        implementations::dlock::with(dlock::Config::default()),
        implementations::quorum::with(quorum::Config::default()),
    ]
}

/// Benchmarks every pattern for one row. `measure` returns the time taken by the given number of work units.
fn row(
    criterion: &mut Criterion,
    results: &mut Results,
    name: &'static str,
    mut measure: impl FnMut(&Implementation, u64) -> Duration,
) {
    let mut group = criterion.benchmark_group(name);
    group.sample_size(10).warm_up_time(Duration::from_millis(500));
    group.measurement_time(Duration::from_secs(2));
    for implementation in patterns() {
        group.bench_function(implementation.name, |bencher| {
            bencher.iter_custom(|units| {
                let spent = measure(&implementation, units);
                let row = results.entry(name).or_default();
                let seconds = spent.as_secs_f64() / units as f64;
                row.entry(implementation.name).or_default().push(seconds);
                spent
            });
        });
    }
    group.finish();
}

fn start(implementation: &Implementation, world: World, seed: u64) -> Bench {
    Bench::start(implementation, world, NODES, seed).expect("the defaults are valid")
}

fn time_to_first_service(criterion: &mut Criterion, results: &mut Results) {
    let mut seeds = 1..;
    for (world, name) in [
        (World::Sim, "sim: start to first service (virtual)"),
        (World::Threads, "threads: start to first service"),
    ] {
        row(criterion, results, name, |implementation, units| {
            let measure = |seed| start(implementation, world, seed).until_served();
            let times = seeds.by_ref().take(units as usize).map(measure);
            times.map(|time| time.expect("the cluster serves")).sum()
        });
    }
}

fn time_to_fail_over(criterion: &mut Criterion, results: &mut Results) {
    let mut seeds = 1..;
    for (world, name) in [
        (World::Sim, "sim: leader's death to service (virtual)"),
        (World::Threads, "threads: leader's death to service"),
    ] {
        row(criterion, results, name, |implementation, units| {
            let measure = |seed| {
                let mut bench = start(implementation, world, seed);
                bench.until_served().expect("the cluster serves");
                bench.failover().expect("the cluster fails over")
            };
            seeds.by_ref().take(units as usize).map(measure).sum()
        });
    }
}

fn requests(criterion: &mut Criterion, results: &mut Results) {
    // `least` is the minimum number of requests per sample. It must be large enough to amortize startup and to keep
    // `in_flight` requests outstanding. It is equal for 64 and 1024, because acquired locks accumulate. They cost much
    // more in the simulator, whose monitors inspect every lock after each step.
    for (world, in_flight, least, name) in [
        (World::Sim, 1, 200, "sim: one request (virtual)"),
        (World::Sim, 64, 2_048, "sim: a request, 64 in flight (virtual)"),
        (World::Sim, 1024, 2_048, "sim: a request, 1024 in flight (virtual)"),
        (World::Threads, 1, 2_000, "threads: one request"),
        (World::Threads, 64, 100_000, "threads: a request, 64 in flight"),
        (World::Threads, 1024, 100_000, "threads: a request, 1024 in flight"),
    ] {
        let mut seed = 0;
        row(criterion, results, name, |implementation, units| {
            seed += 1;
            let mut bench = start(implementation, world, seed);
            bench.until_served().expect("the cluster serves");
            let least = if has_flag("--test") { 2 * in_flight as u64 } else { least };
            let requests = units.max(least);
            let spent = bench.serve(requests, in_flight).expect("the cluster keeps serving");
            spent.mul_f64(units as f64 / requests as f64)
        });
    }
}

/// Measures the simulator's speed in events per wall-clock second, with a five-node `raft` cluster under load.
fn simulated_events(criterion: &mut Criterion) {
    const IN_FLIGHT: usize = 64;
    let requests = if has_flag("--test") { 200 } else { 20_000 };
    let mut group = criterion.benchmark_group("sim: events a second of a 5-node raft under load");
    group.sample_size(10);
    let mut seed = 0;
    let mut run = move || {
        seed += 1;
        load(seed, requests, IN_FLIGHT)
    };
    group.throughput(Throughput::Elements(run()));
    let mut rates = Vec::new();
    group.bench_function("raft", |bencher| {
        bencher.iter_custom(|runs| {
            let start = Instant::now();
            let handled: u64 = (0..runs).map(|_| run()).sum();
            let spent = start.elapsed();
            rates.push(handled as f64 / spent.as_secs_f64());
            spent
        });
    });
    group.finish();
    if !rates.is_empty() {
        let [min, median, max] = min_median_max(rates).map(|rate| rate / 1e6);
        println!("simulated events per second: median {median:.2} M ({min:.2} M to {max:.2} M)");
    }
}

/// Runs a simulated `raft` cluster under load. Returns the number of handled inputs.
fn load(seed: u64, requests: u64, in_flight: usize) -> u64 {
    use implementations::raft::{Command, Registers};
    let config = raft::Config::new(Registers::default());
    let mut sim = simulate::<Raft<Registers>>(config, NODES, seed);
    let (mut served, mut asked, mut value) = (0, 0_usize, 0);
    while served < requests {
        let Some(leader) = leader(&sim) else {
            let later = sim.now() + Duration::from_millis(10);
            while sim.poll(later).is_some() {
                asked -= 1;
            }
            continue;
        };
        while asked < in_flight {
            value += 1;
            asked += 1;
            let command = Command { key: (value % 64) as u32, value };
            sim.submit(leader, raft::Request::Write(command));
        }
        let later = sim.now() + Duration::from_secs(1);
        if let Some(completion) = sim.poll(later) {
            asked -= 1;
            served += u64::from(matches!(completion.outcome, Ok(Ok(_))));
        }
    }
    sim.events()
}

/// Formats a time with three significant digits.
fn time(seconds: f64) -> String {
    let decimals = 2 - (seconds.log10().floor() as i32).rem_euclid(3) as usize;
    format!("{:.decimals$?}", Duration::from_secs_f64(seconds))
}

/// Prints the median and range for each row and pattern, and the fastest pattern of each row.
fn print_results(results: Results) {
    if results.is_empty() {
        return;
    }
    let mut table = table(["median\nmin–max"].into_iter().chain(PATTERNS).chain(["winner"]));
    table
        .load_style(UTF8_FULL)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(WIDTH);
    for (name, mut row) in results {
        let mut cells = vec![name.to_owned()];
        let mut best: Option<(&str, f64)> = None;
        for pattern in PATTERNS {
            let Some(samples) = row.remove(pattern) else {
                cells.push("–".to_owned());
                continue;
            };
            let [low, median, high] = min_median_max(samples);
            cells.push(format!("{}\n{}–{}", time(median), time(low), time(high)));
            if best.is_none_or(|(_, least)| median < least) {
                best = Some((pattern, median));
            }
        }
        cells.push(best.map_or("–", |(pattern, _)| pattern).to_owned());
        table.add_row(cells);
    }
    println!(
        "{NODES} nodes, one client; time for one unit of work:\nbully returns the leader (and replicates \
         nothing), raft and quorum write, dlock grants a lock\n{table}"
    );
}

fn main() {
    // Plotting every cell would take longer than the measurements, and the table is sufficient.
    let mut criterion = Criterion::default().without_plots().configure_from_args();
    let mut results = Results::new();
    time_to_first_service(&mut criterion, &mut results);
    time_to_fail_over(&mut criterion, &mut results);
    requests(&mut criterion, &mut results);
    simulated_events(&mut criterion);
    criterion.final_summary();
    print_results(results);
}
