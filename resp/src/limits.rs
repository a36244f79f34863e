//! The resource limits of a server.

use std::time::Duration;

#[cfg(doc)]
use crate::Store;

/// The minimum number of threads: one to accept clients, and one to call the store.
const THREADS_MIN: usize = 2;

/// The resource limits of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of connections. Further clients receive an error and are disconnected. The default is 1024.
    pub connections_max: usize,
    /// The maximum length of a request, in bytes. The default is 16 MiB.
    pub request_max: usize,
    /// The maximum number of words (command name and arguments) in a request. The default is 65 536.
    pub words_max: usize,
    /// The number of threads that serve connections. Values below 2 are treated as 2. The default is 4.
    ///
    /// One thread is always free to accept clients and to answer requests that do not need the store. The other threads
    /// may call the store concurrently, each with a batch of all clients waiting at that time. There is an additional
    /// thread for `INFO`, and another for [slow](Store::SLOW) commands.
    pub threads: usize,
    /// The maximum time that requests wait for a batch to fill, if the store [gathers](Store::GATHERS) requests. The
    /// time is measured from the start of the previous batch. The default is 10 ms.
    pub gathering_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 1024,
            request_max: 16 << 20,
            words_max: 1 << 16,
            threads: 4,
            gathering_max: Duration::from_millis(10),
        }
    }
}

impl Limits {
    pub(crate) fn thread_count(&self) -> usize {
        self.threads.max(THREADS_MIN)
    }
}
