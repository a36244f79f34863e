//! The summary table, which has a column for each number of clients.

use comfy_table::Table;

use crate::common::{self, median};
use crate::servers::measured::Measured;
use crate::servers::rounds::Series;
use crate::servers::workload::Workload;

/// Prints the results of `SET` and `GET` relative to Redis, if Redis was measured.
pub(crate) fn print(all: &[Series], counts: &[usize]) {
    let mut table = table("throughput ÷ Redis (p99 ms, CPU µs)", counts);
    for (command, work) in [("SET", Workload::Puts), ("GET", Workload::Gets)] {
        let measured = all.iter().filter(|series| series.work == work);
        let Some(redis) = measured.clone().find(|it| it.name.starts_with("redis")) else {
            continue;
        };
        for Series { name, runs, .. } in measured {
            let cells = runs.iter().zip(&redis.runs).map(|(runs, redis)| {
                let cpu = median(runs.iter().map(|run| run.cpu_servers.as_secs_f64() * 1e6));
                format!("{:.2} ({:.2}, {cpu:.1})", rate(runs) / rate(redis), p99_ms(runs))
            });
            table.add_row([format!("{command}, {name}")].into_iter().chain(cells));
        }
    }
    if !table.is_empty() {
        println!("{table}");
    }
}

pub(crate) fn table(title: &str, counts: &[usize]) -> Table {
    let columns = counts.iter().map(|count| format!("clients: {count}"));
    common::table([title.to_owned()].into_iter().chain(columns))
}

pub(crate) fn rate(runs: &[Measured]) -> f64 {
    median(runs.iter().map(|run| run.rate))
}

pub(crate) fn p99_ms(runs: &[Measured]) -> f64 {
    median(runs.iter().map(|run| run.p99.as_secs_f64() * 1e3))
}
