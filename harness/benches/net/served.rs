//! The workloads, and the interface of a service under test.

use std::time::Duration;

use crate::measured::Measured;

/// The length of a value, in bytes.
pub(crate) const VALUE: usize = 256;
/// The number of keys.
pub(crate) const KEYS: u64 = 1_000;

/// A client workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Work {
    /// Writes every key once, without a time limit.
    Fill,
    /// Writes random keys.
    Puts,
    /// Reads random keys, linearizably.
    Gets,
    /// Alternates between writes and reads.
    Mixed,
}

/// A running service. Its processes are killed on drop.
pub(crate) trait Served {
    /// Runs `work` with `clients` clients for `span`.
    fn drive(&mut self, work: Work, clients: usize, span: Duration) -> anyhow::Result<Measured>;

    /// Kills the leader with SIGKILL, and returns the time until another node acknowledged a write. On return, all
    /// nodes are running again and agree on a leader.
    fn fail_over(&mut self) -> anyhow::Result<Duration> {
        anyhow::bail!("this service has no leader")
    }
}

/// A client request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ask {
    Put(u64),
    Get(u64),
}

/// Generates the sequence of requests for a workload.
pub(crate) struct Plan {
    work: Work,
    asked: u64,
}

impl Plan {
    pub(crate) fn new(work: Work) -> Self {
        Self { work, asked: 0 }
    }

    /// Returns the next request, or `None` if the workload is complete.
    pub(crate) fn next(&mut self) -> Option<Ask> {
        let number = self.asked;
        self.asked += 1;
        // Scatter the keys with a multiplicative hash.
        let key = number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let key = key % KEYS;
        match self.work {
            Work::Fill => (number < KEYS).then_some(Ask::Put(number)),
            Work::Puts => Some(Ask::Put(key)),
            Work::Gets => Some(Ask::Get(key)),
            Work::Mixed => {
                Some(if number.is_multiple_of(2) { Ask::Put(key) } else { Ask::Get(key) })
            }
        }
    }
}

/// Returns the name of key number `key`.
pub(crate) fn name(key: u64) -> String {
    format!("key-{key:012}")
}
