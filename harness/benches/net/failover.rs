//! Measures the downtime after the leader is killed.

use std::time::Duration;

use anyhow::Context;

use crate::Row;
use crate::place::{self, Place};
use crate::process;
use crate::table;

/// The interval at which writes are sent to the surviving nodes.
pub(crate) const EVERY: Duration = Duration::from_millis(5);

/// Kills the leader `crashes` times for each of `rows` in turn, and prints the downtimes.
pub(crate) fn measure(rows: &[Row], crashes: usize, place: &Place) -> anyhow::Result<()> {
    println!("failover: {crashes} crashes each");
    let mut table = table::new(["failover", "median ms", "least – most", "mean"]);
    for (number, row) in rows.iter().filter(|row| row.fails_over).enumerate() {
        let directory = place.fresh(&format!("failover-{number}"))?;
        let measure = || {
            let mut served = (row.start)(directory.path())?;
            (0..crashes).map(|_| served.fail_over()).collect::<anyhow::Result<Vec<Duration>>>()
        };
        let outages = place::telling_why(directory.path(), measure).context(row.name)?;
        let millis = table::sorted(outages.iter().map(|outage| outage.as_secs_f64() * 1e3));
        table.add_row([
            row.name.to_owned(),
            format!("{:.0}", table::median(&millis)),
            format!("{:.0} – {:.0}", millis[0], millis[crashes - 1]),
            format!("{:.0}", millis.iter().sum::<f64>() / crashes as f64),
        ]);
    }
    println!("{table}\nload average {}", process::load());
    Ok(())
}
