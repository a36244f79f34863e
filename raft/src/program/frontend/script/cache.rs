//! The cache of scripts that clients can call by digest.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use sha1_smol::Sha1;

const SCRIPTS_MAX: usize = 10_000;
const BYTES_MAX: usize = 32 << 20;

/// A bounded cache that evicts the oldest script first. A client that calls an evicted script must send it again.
#[derive(Default)]
pub(super) struct Cache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    sources: HashMap<String, Bytes>,
    /// The digests, the oldest first.
    order: VecDeque<String>,
    bytes: usize,
}

impl Cache {
    pub(super) fn add(&self, source: Bytes) -> String {
        let digest = digest(&source);
        let entries = &mut *self.entries();
        if !entries.sources.contains_key(&digest) {
            entries.bytes += source.len();
            let count_max = platform::limit("cached scripts", SCRIPTS_MAX, 2..=8);
            while (entries.bytes > BYTES_MAX || entries.order.len() >= count_max)
                && let Some(oldest) = entries.order.pop_front()
            {
                entries.bytes -= entries.sources.remove(&oldest).map_or(0, |source| source.len());
            }
            entries.sources.insert(digest.clone(), source);
            entries.order.push_back(digest.clone());
            let bytes = || entries.sources.values().map(Bytes::len).sum::<usize>();
            debug_assert!(!platform::is_simulated() || entries.bytes == bytes());
        }
        digest
    }

    pub(super) fn get(&self, digest: &[u8]) -> Option<Bytes> {
        let digest = String::from_utf8_lossy(digest).to_ascii_lowercase();
        self.entries().sources.get(&digest).cloned()
    }

    pub(super) fn clear(&self) {
        *self.entries() = Entries::default();
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the SHA-1 of `bytes` in hexadecimal.
pub(super) fn digest(bytes: &[u8]) -> String {
    Sha1::from(bytes).digest().to_string()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn each_script_beyond_the_count_limit_evicts_the_oldest() {
        let cache = Cache::default();
        let add = |number: usize| cache.add(format!("{number:05}").into());
        let digests: Vec<_> = (0..SCRIPTS_MAX + 2).chain([7]).map(add).collect();
        let is_cached = |number: usize| cache.get(digests[number].as_bytes()).is_some();
        assert_eq!([0, 1, 2].map(is_cached), [false, false, true]);
        assert_eq!(cache.entries().bytes, 5 * SCRIPTS_MAX);
    }
}
