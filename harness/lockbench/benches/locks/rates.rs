//! Measures cycles of acquiring and releasing a lock. The implementations on an engine alternate in every round.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use comfy_table::Table;
use futures_util::future::try_join_all;

use crate::common::{median, table};
use crate::engine::Engine;
use crate::locker::{AnyLocker, Subject};

struct Load {
    name: &'static str,
    clients: usize,
    locks: usize,
}

const LOADS: [Load; 3] = [
    Load { name: "1 client", clients: 1, locks: 1 },
    Load { name: "64 clients", clients: 64, locks: 64 },
    Load { name: "8 clients, 1 lock", clients: 8, locks: 1 },
];

pub(crate) struct Report {
    table: Table,
    rounds: usize,
    span: Duration,
    clients_max: usize,
}

impl Report {
    pub(crate) fn new(is_smoke_test: bool) -> Self {
        let table = table(["cycles per second"].into_iter().chain(LOADS.map(|load| load.name)));
        match is_smoke_test {
            true => Self { table, rounds: 1, span: Duration::ZERO, clients_max: 2 },
            false => {
                Self { table, rounds: 5, span: Duration::from_millis(800), clients_max: usize::MAX }
            }
        }
    }

    pub(crate) async fn measure(&mut self, name: &str, engine: &Engine) -> Result<()> {
        let mut rows = Vec::from_iter(
            engine.subjects.iter().map(|(it, _)| vec![format!("{name}: {}", it.name)]),
        );
        for load in &LOADS {
            let samples = self.alternate(engine, load).await.context(load.name)?;
            for (index, (row, rates)) in rows.iter_mut().zip(&samples).enumerate() {
                let rate = median(rates.iter().copied());
                let ratio = median(rates.iter().zip(&samples[0]).map(|(rate, ours)| rate / ours));
                row.push(if index == 0 {
                    format!("{rate:.0}")
                } else {
                    format!("{rate:.0} ({ratio:.2} ×)")
                });
            }
        }
        self.table.add_rows(rows);
        Ok(())
    }

    /// Returns the rate of each subject in each round.
    async fn alternate(&self, engine: &Engine, load: &Load) -> Result<Vec<Vec<f64>>> {
        let mut clients = Vec::new();
        for (index, (subject, url)) in engine.subjects.iter().enumerate() {
            clients.push(self.connect(url, index, subject, load).await.context(subject.name)?);
        }
        let mut samples = vec![Vec::new(); clients.len()];
        for _ in 0..self.rounds {
            for (clients, samples) in clients.iter_mut().zip(&mut samples) {
                samples.push(rate(clients, self.span).await?);
            }
        }
        Ok(samples)
    }

    async fn connect(
        &self,
        url: &str,
        index: usize,
        subject: &Subject,
        load: &Load,
    ) -> Result<Vec<Box<dyn AnyLocker>>> {
        let mut clients = Vec::new();
        for client in 0..load.clients.min(self.clients_max) {
            let name = format!("lock-{index}-{}-{}", load.clients, client % load.locks);
            let mut client = (subject.connect)(url.to_owned(), name).await?;
            client.cycle().await?;
            clients.push(client);
        }
        Ok(clients)
    }

    pub(crate) fn print(&self) {
        if !self.table.is_empty() {
            println!(
                "{}\nMedians of {} rounds. A factor compares a rate with that of dlock.",
                self.table, self.rounds
            );
        }
    }
}

/// Runs all clients for `span`, and returns their cycles per second. The time until their last cycles end is excluded,
/// because an unfair lock may leave a client asleep.
async fn rate(clients: &mut Vec<Box<dyn AnyLocker>>, span: Duration) -> Result<f64> {
    let deadline = Instant::now() + span;
    let run = |mut client: Box<dyn AnyLocker>| async move {
        let mut cycles = 0;
        loop {
            client.cycle().await?;
            if Instant::now() >= deadline {
                return anyhow::Ok((client, cycles));
            }
            cycles += 1;
        }
    };
    let mut total = 0_u32;
    for result in try_join_all(clients.drain(..).map(run).map(tokio::spawn)).await? {
        let (client, cycles) = result?;
        clients.push(client);
        total += cycles;
    }
    Ok(f64::from(total) / span.as_secs_f64())
}
