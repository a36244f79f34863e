//! Compares `INCR` with an equivalent script, while all clients contend for one key. Any error reply fails the run.

use anyhow::Result;

use crate::servers::clients::Repeated;
use crate::servers::directory::{self, with_logs};
use crate::servers::nodes::Service;
use crate::servers::rounds::{Row, Scale};
use crate::servers::workload::{Load, Workload};
use crate::summary::{p99_ms, rate, table};

const INCR: &str = "INCR n\r\n";
const EVAL: &str = "EVAL \"return redis.call('incr', KEYS[1])\" 1 n\r\n";

pub(crate) fn measure(row: &Row, scale: &Scale) -> Result<()> {
    let mut table = table("throughput ÷ INCR (k/s, p99 ms)", scale.counts);
    let directory = directory::create("scripts")?;
    with_logs(directory.path(), || {
        let mut service = (row.start)(directory.path())?;
        for (name, on_all_nodes) in [("on the leader", false), ("on all nodes", true)] {
            let mut cells = vec![format!("contended EVAL {name}")];
            for &clients in scale.counts {
                cells.push(compare(&mut *service, on_all_nodes, clients, scale)?);
            }
            table.add_row(cells);
        }
        Ok(())
    })?;
    println!("{table}");
    Ok(())
}

/// Alternates between the two commands, and returns the table's cell.
fn compare(
    service: &mut dyn Service,
    on_all_nodes: bool,
    clients: usize,
    scale: &Scale,
) -> Result<String> {
    let load = Load { work: Workload::Puts, clients, span: scale.span };
    let (mut plain, mut scripts) = (Vec::new(), Vec::new());
    for _ in 0..scale.rounds {
        plain.push(service.repeat(Repeated { line: INCR, on_all_nodes }, load)?);
        scripts.push(service.repeat(Repeated { line: EVAL, on_all_nodes }, load)?);
    }
    let (ratio, thousands) = (rate(&scripts) / rate(&plain), rate(&scripts) / 1e3);
    Ok(format!("{ratio:.2} ({thousands:.1}, {:.2})", p99_ms(&scripts)))
}
