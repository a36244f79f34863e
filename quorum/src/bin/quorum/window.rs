//! How many keys one client may have in flight.
//!
//! A value's size is known only once it is read, and a thousand reads of large values at once would exhaust the node's
//! memory. So the window is as wide as the store's largest values allow.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster::NodeId;
use quorum::{Store, Usage};

/// The window of a store without large values.
const KEYS_MAX: usize = 1024;
/// So many keys may always be in flight.
const KEYS_MIN: usize = 4;
/// How many bytes of large values one client's reads may bring in at a time.
const BYTES_MAX: usize = 32 << 20;
/// For how long a window holds. Clients cannot write many large values meanwhile.
const FRESH: Duration = Duration::from_millis(100);

/// The last window, and when the node was asked for it.
#[derive(Default)]
pub(crate) struct Window(Mutex<Option<(usize, Instant)>>);

impl Window {
    /// How many keys may be in flight, by what `node` holds.
    pub(crate) async fn keys(&self, store: &Store, node: NodeId) -> usize {
        let fresh = self.lock().filter(|(_, asked)| asked.elapsed() < FRESH);
        if let Some((keys, _)) = fresh {
            return keys;
        }
        let keys = store.usage(node).await.map_or(KEYS_MIN, |usage| keys_that_fit(&usage));
        *self.lock() = Some((keys, Instant::now()));
        keys
    }

    fn lock(&self) -> MutexGuard<'_, Option<(usize, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many keys may be in flight, by what the nodes hold that answer.
pub(crate) fn of_store(store: &Store) -> usize {
    let calls: Vec<_> = store.members().iter().map(|&node| store.usage(node)).collect();
    let usages = calls.into_iter().filter_map(|call| call.wait().ok());
    usages.map(|usage| keys_that_fit(&usage)).min().unwrap_or(KEYS_MIN)
}

/// How many of the store's largest entries fit into [`BYTES_MAX`]. The node's entries are a sample of the store's.
fn keys_that_fit(usage: &Usage) -> usize {
    let (mut keys, mut room) = (0, BYTES_MAX);
    for class in &usage.large {
        let count = (class.count as f64 / usage.share).round() as usize;
        let fitting = count.min(room / class.bytes_max);
        keys += fitting;
        room -= fitting * class.bytes_max;
        if fitting < count {
            return keys.clamp(KEYS_MIN, KEYS_MAX);
        }
    }
    KEYS_MAX
}

#[cfg(test)]
mod tests {
    use quorum::LargeEntries;

    use super::*;

    const MIB: usize = 1 << 20;

    #[track_caller]
    fn check(share: f64, large: &[(usize, usize)], expected: usize) {
        let large = large.iter().map(|&(count, bytes_max)| LargeEntries { count, bytes_max });
        let usage = Usage { share, keyspaces: Vec::new(), large: large.collect() };
        assert_eq!(keys_that_fit(&usage), expected);
    }

    #[test]
    fn only_many_large_values_narrow_the_window() {
        check(1.0, &[], KEYS_MAX);
        check(1.0, &[(2, 8 * MIB), (16, MIB)], KEYS_MAX);
        check(1.0, &[(2, 8 * MIB), (17, MIB)], 18);
        check(1.0, &[(1_000, 64 * MIB)], KEYS_MIN);
        check(1.0, &[(20, MIB)], KEYS_MAX);
        check(0.5, &[(20, MIB)], 32);
    }
}
