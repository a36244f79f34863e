//! The workload, and the clients that run it against a cluster.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;

pub const SCHEMA: [&str; 2] = [
    "CREATE TABLE items (id INTEGER PRIMARY KEY, text TEXT)",
    "INSERT INTO items WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT 5000) \
     SELECT i, hex(zeroblob(128)) FROM n",
];
pub const INSERT: &str = "INSERT INTO items (text) VALUES (?)";
pub const SELECT: &str = "SELECT text FROM items WHERE id = ?";
pub const ROW_BYTES: usize = 256;
/// The duration of one measurement.
pub const SPAN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Operation {
    Insert,
    LinearizableRead,
    LocalRead,
}

impl Operation {
    pub const ALL: [(&str, Self); 3] = [
        ("local reads", Self::LocalRead),
        ("linearizable reads", Self::LinearizableRead),
        ("inserts", Self::Insert),
    ];
}

pub fn text() -> String {
    "x".repeat(ROW_BYTES)
}

/// Returns one of the initial rows, for the `number`th read.
pub fn key(number: usize) -> i64 {
    (number * 7919 % 5000) as i64
}

pub(crate) trait Contender {
    /// Returns the operations per second.
    fn rate(&self, runtime: &Runtime, operation: Operation, clients: usize) -> Result<f64>;
}

/// A client next to the leader.
pub trait Client: Clone + Send + Sync + 'static {
    fn insert(&self, text: String) -> impl Future<Output = Result<()>> + Send;
    fn read(&self, key: i64, is_local: bool) -> impl Future<Output = Result<String>> + Send;
}

impl<C: Client> Contender for C {
    fn rate(&self, runtime: &Runtime, operation: Operation, clients: usize) -> Result<f64> {
        let begun = Instant::now();
        let work = |client: Self, first| async move {
            let mut count = 0;
            while begun.elapsed() < SPAN {
                match operation {
                    Operation::Insert => client.insert(text()).await?,
                    read => ensure!(
                        client.read(key(first + count), read == Operation::LocalRead).await?.len()
                            == ROW_BYTES
                    ),
                }
                count += 1;
                // A read that completes at once must not keep the other clients from running.
                tokio::task::consume_budget().await;
            }
            Ok(count)
        };
        let tasks =
            Vec::from_iter((0..clients).map(|it| runtime.spawn(work(self.clone(), it * 19))));
        let total: usize =
            tasks.into_iter().map(|task| runtime.block_on(task)?).sum::<Result<_>>()?;
        Ok(total as f64 / begun.elapsed().as_secs_f64())
    }
}
