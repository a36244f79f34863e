//! Computes the window: the number of keys that one client may have in flight.
//!
//! The size of a value is unknown until it is read, and a thousand concurrent reads of large values would exhaust the
//! node's memory. The window is therefore derived from the sizes of the largest values in the store.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster::NodeId;
use futures_util::future::select_ok;
use quorum::Store;
use quorum::admin::Usage;

/// The maximum window, which applies to a store without large values.
const KEYS_MAX: usize = 1024;
/// The minimum window.
const KEYS_MIN: usize = 4;
/// The maximum total size of the large values that one client may read concurrently.
const BYTES_MAX: usize = 32 << 20;
/// The time for which a computed window is cached. It is too short for clients to write many large values.
const FRESH: Duration = Duration::from_millis(100);

/// The cached window and the time at which it was computed.
#[derive(Default)]
pub(crate) struct Window(Mutex<Option<(usize, Instant)>>);

impl Window {
    /// Returns the window, based on the data on `node`. If that data is not representative of the store, uses the first
    /// node that replies with representative data.
    pub(crate) async fn keys(&self, store: &Store, node: NodeId) -> usize {
        let fresh = self.lock().filter(|(_, asked)| platform::since(*asked) < FRESH);
        if let Some((keys, _)) = fresh {
            return keys;
        }
        let usage = match sample(store, node).await {
            Some(usage) => Some(usage),
            None => first_sample(store).await,
        };
        let keys = usage.map_or(KEYS_MIN, |usage| keys_that_fit(&usage));
        let keys = keys.min(platform::limit("keys read at once", KEYS_MAX, KEYS_MIN..=16));
        *self.lock() = Some((keys, platform::now()));
        keys
    }

    fn lock(&self) -> MutexGuard<'_, Option<(usize, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the usage of `node` if it is representative of the store: the layout assigns data to the node, and the node
/// is not rebuilding a lost disk.
async fn sample(store: &Store, node: NodeId) -> Option<Usage> {
    let (usage, status) = (store.usage(node), store.status(node));
    let (usage, status) = (usage.await.ok()?, status.await.ok()?);
    (usage.share > 0.0 && status.is_whole()).then_some(usage)
}

/// Returns the first representative usage. Queries all nodes concurrently, so that an unresponsive node does not delay
/// clients.
async fn first_sample(store: &Store) -> Option<Usage> {
    let ask = |&node| Box::pin(async move { sample(store, node).await.ok_or(()) });
    select_ok(store.members().iter().map(ask)).await.ok().map(|(usage, _)| usage)
}

/// Returns the smallest window over all nodes that reply.
pub(crate) fn of_store(store: &Store) -> usize {
    let calls: Vec<_> = store.members().iter().map(|&node| store.usage(node)).collect();
    let usages = calls.into_iter().filter_map(|call| call.wait().ok());
    usages.map(|usage| keys_that_fit(&usage)).min().unwrap_or(KEYS_MIN)
}

/// Returns the number of the store's largest entries that fit into [`BYTES_MAX`], extrapolated from one node's entries.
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
    use cluster::threads::{Options, Threads};
    use cluster::{Cluster, Fault, Members};
    use quorum::admin::LargeEntries;
    use quorum::{Config, Level, Replica};

    use super::*;

    const MIB: usize = 1 << 20;
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[track_caller]
    fn check(share: f64, large: &[(usize, usize)], expected: usize) {
        let large = large.iter().map(|&(count, bytes_max)| LargeEntries { count, bytes_max });
        let usage = Usage { share, keyspaces: Vec::new(), large: large.collect() };
        assert_eq!(keys_that_fit(&usage), expected);
    }

    #[test]
    fn limit_on_keys_in_flight_shrinks_only_if_many_values_are_large() {
        check(1.0, &[], KEYS_MAX);
        check(1.0, &[(2, 8 * MIB), (16, MIB)], KEYS_MAX);
        check(1.0, &[(2, 8 * MIB), (17, MIB)], 18);
        check(1.0, &[(1_000, 64 * MIB)], KEYS_MIN);
        check(1.0, &[(20, MIB)], KEYS_MAX);
        check(0.5, &[(20, MIB)], 32);
    }

    fn start(nodes: usize) -> (Threads<Replica>, Store) {
        let members = Members::first(nodes).expect("a cluster");
        let config = Config::default().with_timeout(TIMEOUT).with_suspect_after(TIMEOUT);
        let threads = Threads::start(config, members, Options::default()).expect("valid");
        let store = Store::new(threads.caller(), 2 * TIMEOUT);
        (threads, store)
    }

    /// Writes 40 values of about 1 MiB, and returns the expected window.
    fn write_large_values(store: &Store) -> usize {
        for key in 0..40 {
            let put = store.put_at(key.to_string(), vec![0; MIB - 100], Level::All);
            put.wait().expect("all are up");
        }
        BYTES_MAX / MIB
    }

    fn window_of(store: &Store, node: NodeId) -> usize {
        pollster::block_on(Window::default().keys(store, node))
    }

    #[test]
    fn node_without_data_derives_its_in_flight_limit_from_a_responsive_peer() {
        let (mut threads, store) = start(4);
        let [first, second, third, gateway] = [1, 2, 3, 4].map(NodeId::new);
        store.change_layout([first, second, third]).wait().expect("all are up");
        let deadline = Instant::now() + TIMEOUT;
        for node in [first, second, third, gateway] {
            let share = if node == gateway { 0.0 } else { 1.0 };
            while (store.usage(node).wait().expect("node is up").share - share).abs() > 0.01 {
                assert!(Instant::now() < deadline, "the layout does not change");
                std::thread::yield_now();
            }
        }
        assert_eq!(window_of(&store, gateway), KEYS_MAX);
        let narrow = write_large_values(&store);
        assert_eq!(of_store(&store), narrow, "the window of a backup");
        threads.inject(&Fault::Pause { node: first }).expect("fault is injected");
        assert_eq!(window_of(&store, gateway), narrow);
        threads.shutdown();
    }

    #[test]
    fn rebuilding_node_derives_its_in_flight_limit_from_a_peer() {
        let (mut threads, store) = start(3);
        let [first, second, node] = [1, 2, 3].map(NodeId::new);
        let narrow = write_large_values(&store);
        // The wiped node fetches no data until it has reached both peers. Clients can still reach all nodes.
        let groups = vec![vec![first, node], vec![second]];
        for fault in [Fault::Partition { groups }, Fault::Wipe { node }, Fault::Restart { node }] {
            threads.inject(&fault).expect("fault is injected");
        }
        assert_eq!(store.usage(node).wait().expect("node is up").large, []);
        assert_eq!(window_of(&store, node), narrow);
        threads.shutdown();
    }

    #[test]
    fn window_is_cached_until_it_is_stale() {
        let ((threads, store), now) = (start(3), Instant::now());
        for (computed, is_cached) in [(now + 60 * TIMEOUT, true), (now - FRESH, false)] {
            let window = Window(Mutex::new(Some((77, computed))));
            assert_eq!(pollster::block_on(window.keys(&store, NodeId::new(1))) == 77, is_cached);
        }
        threads.shutdown();
    }
}
