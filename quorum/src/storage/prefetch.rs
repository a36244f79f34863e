//! Concurrent reads for a table whose rows are not cached.
//!
//! A node reads one row at a time, and a disk serves many at once. So the node announces the keys of a message. If its reads
//! turn out slow, threads read the announced rows from the last one backwards, and the node finds them in the cache. While
//! reads are fast the threads sleep: waking them would cost more than it saves.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How many threads read.
const THREADS: usize = 16;
/// A read that takes longer has waited for the disk. A cached one takes a fifth of this.
const SLOW: Duration = Duration::from_micros(50);
/// So many slow reads in a row wake the threads. In one alone the node may only have been preempted.
const SLOW_READS: usize = 2;

/// The threads, which end when this is dropped.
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
    /// Announced and not read yet. The node takes from the front, the threads from the back.
    keys: VecDeque<Vec<u8>>,
    /// In a row, since the announcement. The count stops at [`SLOW_READS`].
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

    /// Waits for a key to prefetch; none once the prefetcher is dropped.
    fn next_key(&self) -> Option<Vec<u8>> {
        let state = self.wake.wait_while(self.lock(), |it| !it.is_closed && !it.is_prefetching());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if state.is_closed { None } else { state.keys.pop_back() }
    }
}

impl Prefetcher {
    /// Starts the threads. `read` brings the row of a key into the cache.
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

    /// The node reads these keys next, in this order, and none that it announced before.
    pub(super) fn announce(&self, keys: impl Iterator<Item = Vec<u8>>) {
        let keys = keys.collect();
        let mut state = self.shared.lock();
        (state.keys, state.slow_reads) = (keys, 0);
    }

    /// The node has read the row of `key`, which `took` so long.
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

    /// Reports each read as it begins. The read ends when the sender that comes with it is dropped.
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
    fn slow_reads_have_the_remaining_keys_read_concurrently() {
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
    fn slow_reads_among_fast_ones_prefetch_nothing() {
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
