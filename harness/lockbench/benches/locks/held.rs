//! Measures the cost per lock while one client holds many locks.

use std::time::{Duration, Instant};

use anyhow::Result;
use comfy_table::Table;
use dlock::Client;
use dlock::client::Guard;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::ALLOCATOR;
use crate::common::{median, table};
use crate::engine::Engine;
use crate::locker::open;

/// The number of concurrent acquisitions.
const IN_FLIGHT: usize = 16;
/// No renewal starts by itself during a measurement.
const TTL: Duration = Duration::from_secs(3_600);
const RENEWALS: usize = 3;

pub(crate) struct Report {
    table: Table,
    counts: [usize; 2],
}

impl Report {
    pub(crate) fn new(is_smoke_test: bool) -> Self {
        let table = table(["per held lock", "locks", "heap", "acquisition", "renewal"]);
        Self { table, counts: if is_smoke_test { [1, 10] } else { [1_000, 10_000] } }
    }

    /// Each row's acquisition time covers the last locks before its count, as many as in the first row.
    pub(crate) async fn measure(&mut self, name: &str, engine: &Engine) -> Result<()> {
        let backend = open(&engine.url).await?;
        let client = Client::new(backend.clone()).with_ttl(TTL).with_timeout(TTL);
        let (mut guards, timed) = (Vec::with_capacity(self.counts[1]), self.counts[0]);
        let empty = heap_bytes();
        for count in self.counts {
            acquire_up_to(count - timed, &client, &mut guards).await?;
            let started = Instant::now();
            acquire_up_to(count, &client, &mut guards).await?;
            let acquisition = started.elapsed().as_secs_f64() / timed as f64;
            let heap = (heap_bytes() - empty) / count as isize;
            let mut renewals = Vec::new();
            for _ in 0..RENEWALS {
                let (started, valid_until) = (Instant::now(), guards[0].check()?);
                // A client renews its lease after a reconnection.
                backend.notifier().reconnected();
                while guards[0].check()? == valid_until {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                renewals.push(started.elapsed().as_secs_f64() / count as f64);
            }
            let [acquisition, renewal] =
                [acquisition, median(renewals)].map(|it| format!("{:.1} µs", it * 1e6));
            self.table.add_row([
                name.to_owned(),
                count.to_string(),
                format!("{heap} B"),
                acquisition,
                renewal,
            ]);
        }
        // Releases would disturb the next engine's measurement.
        std::mem::forget(guards);
        Ok(())
    }

    pub(crate) fn print(&self) {
        if !self.table.is_empty() {
            println!("{}", self.table);
        }
    }
}

async fn acquire_up_to(count: usize, client: &Client, guards: &mut Vec<Guard>) -> Result<()> {
    let calls =
        stream::iter(guards.len()..count).map(|number| client.lock(format!("held-{number}")));
    guards.extend(calls.buffer_unordered(IN_FLIGHT).try_collect::<Vec<_>>().await?);
    Ok(())
}

fn heap_bytes() -> isize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated as isize - stats.bytes_deallocated as isize
}
