//! Concurrent prefetching of on-disk rows that are not cached.
//!
//! A node reads one row at a time, but a disk can serve many reads in parallel. The node therefore announces the keys
//! of a message before reading them. If the node's reads turn out to be slow, background threads read the announced
//! rows in reverse order, so that the node finds them in the cache. While reads are fast the threads sleep, because
//! waking them would cost more than it saves.

#![allow(clippy::disallowed_methods, reason = "the simulation omits `fjall`")]

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The number of prefetch threads.
const THREADS: usize = 16;
/// A read that takes longer than this is assumed to have hit the disk. A cached read takes about a fifth as long.
const SLOW: Duration = Duration::from_micros(50);
/// The number of consecutive slow reads that wakes the threads. A single slow read may be due to preemption.
const SLOW_READS: usize = 2;

/// A pool of prefetch threads. Dropping the pool stops the threads.
pub(super) struct Prefetcher {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// The announced keys that have not been read. The node pops from the front, and the threads pop from the back.
    keys: VecDeque<Vec<u8>>,
    /// The number of consecutive slow reads since the announcement, capped at [`SLOW_READS`].
    slow_reads: usize,
    is_closed: bool,
}

impl State {
    fn is_prefetching(&self) -> bool {
        self.slow_reads == SLOW_READS && !self.keys.is_empty()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a key to prefetch. Returns `None` once the prefetcher is dropped.
    fn next_key(&self) -> Option<Vec<u8>> {
        let state = self.wake.wait_while(self.lock(), |it| !it.is_closed && !it.is_prefetching());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if state.is_closed { None } else { state.keys.pop_back() }
    }
}

impl Prefetcher {
    /// Starts the threads. `read` must load the row of a key into the cache.
    pub(super) fn start(read: impl Fn(&[u8]) + Clone + Send + 'static) -> io::Result<Self> {
        let mut prefetcher = Self { shared: Arc::default(), threads: Vec::new() };
        for _ in 0..THREADS {
            let (shared, read) = (Arc::clone(&prefetcher.shared), read.clone());
            let work = move || std::iter::from_fn(|| shared.next_key()).for_each(|key| read(&key));
            prefetcher
                .threads
                .push(std::thread::Builder::new().name("prefetch".into()).spawn(work)?);
        }
        Ok(prefetcher)
    }

    /// Announces the keys that the node will read next, in order. Replaces any earlier announcement.
    pub(super) fn announce(&self, keys: impl Iterator<Item = Vec<u8>>) {
        let keys = keys.collect();
        let mut state = self.shared.lock();
        (state.keys, state.slow_reads) = (keys, 0);
    }

    /// Records that the node has read the row of `key`, and the duration of that read.
    pub(super) fn note_read(&self, key: &[u8], took: Duration) {
        let mut state = self.shared.lock();
        let Some(place) = state.keys.iter().position(|it| it == key) else { return };
        state.keys.drain(..=place);
        if state.slow_reads == SLOW_READS {
            return;
        }
        state.slow_reads = if took > SLOW { state.slow_reads + 1 } else { 0 };
        if state.is_prefetching() {
            let threads = state.keys.len().min(THREADS);
            drop(state);
            (0..threads).for_each(|_| self.shared.wake.notify_one());
        }
    }
}

impl Drop for Prefetcher {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.wake.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    /// Returns a prefetcher that reports the start of each read. The read blocks until the reported sender is dropped.
    fn reporting() -> (Prefetcher, Receiver<(u8, Sender<()>)>) {
        let (report, reads) = channel();
        let read = move |key: &[u8]| {
            let (end, ended) = channel();
            let _ = report.send((key[0], end));
            let _ = ended.recv_timeout(2 * DEADLINE);
        };
        (Prefetcher::start(read).expect("threads start"), reads)
    }

    #[test]
    fn slow_reads_trigger_concurrent_prefetch_of_the_remaining_keys() {
        let (prefetcher, reads) = reporting();
        prefetcher.announce((0..10).map(|key| vec![key]));
        for (key, took) in [(0, SLOW / 5), (1, 2 * SLOW), (3, 2 * SLOW)] {
            prefetcher.note_read(&[key], took);
        }
        let begin = |_| reads.recv_timeout(DEADLINE).expect("a read begins before any has ended");
        let under_way: Vec<_> = (0..6).map(begin).collect();
        let keys: BTreeSet<u8> = under_way.iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, (4..10).collect());
    }

    #[test]
    fn isolated_slow_reads_do_not_trigger_prefetch() {
        let (prefetcher, _) = reporting();
        prefetcher.announce((0..10).map(|key| vec![key]));
        for key in 0..9 {
            prefetcher.note_read(&[key], if key % 2 == 0 { 2 * SLOW } else { SLOW / 5 });
            let state = prefetcher.shared.lock();
            assert!(!state.is_prefetching(), "after key {key}");
            assert_eq!(state.keys.len(), usize::from(9 - key));
        }
    }
}
