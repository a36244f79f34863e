//! Tracks the log index at which keys were last modified ("touched"), to implement `WATCH`.

use raft::Unreadable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The number of stripes that keys are hashed to. Keys in the same stripe count as modified together, which can cause a
/// spurious retry. At 1,000 writes per second, that affects one in 6,500 transactions that take 10 ms.
pub(super) const STRIPES: usize = 1 << 16;

/// An upper bound on the log index at which each key was last modified. The bounds must be the same on every node, or
/// some nodes would execute a transaction that others reject.
#[derive(Clone, Default)]
pub(super) struct Touched {
    /// The index of the last applied entry, or 0 if it is unknown, as after restoring an old snapshot.
    latest: u64,
    /// The index of the last modification in each stripe. Empty until the first key is modified.
    stripes: Vec<u64>,
}

/// The snapshot format, which lists only the stripes that were modified.
#[derive(Serialize, Deserialize)]
struct Stored {
    latest: u64,
    stripes: Vec<(u16, u64)>,
}

impl Touched {
    /// Sets the log index that is recorded for subsequent modifications.
    pub(super) fn advance(&mut self, place: u64) {
        self.latest = place;
    }

    pub(super) fn latest(&self) -> u64 {
        self.latest
    }

    pub(super) fn touch(&mut self, key: &[u8]) {
        if self.stripes.is_empty() {
            self.stripes = vec![0; STRIPES];
        }
        self.stripes[stripe(key)] = self.latest;
    }

    pub(super) fn touch_all(&mut self) {
        self.stripes = vec![self.latest; STRIPES];
    }

    /// Returns `true` if `key` may have been modified after the log index `place`.
    ///
    /// Snapshots in the old format have no stripes. That is safe, because a client that watches from `place` has
    /// already seen every change in such a snapshot.
    pub(super) fn is_after(&self, place: u64, key: &[u8]) -> bool {
        self.stripes.get(stripe(key)).is_some_and(|&touched| touched > place)
    }

    /// Returns the serialized form for a snapshot, which is empty if the log index is unknown.
    pub(super) fn written(&self) -> Vec<u8> {
        if self.latest == 0 {
            return Vec::new();
        }
        let touched = self.stripes.iter().enumerate().filter(|(_, place)| **place > 0);
        let stripes = touched.map(|(stripe, &place)| (stripe as u16, place)).collect();
        let stored = Stored { latest: self.latest, stripes };
        postcard::to_vec(&stored).expect("numbers are serializable")
    }

    /// Deserializes a value from the start of `bytes`, and returns it with the remaining bytes.
    pub(super) fn read(bytes: &[u8]) -> Result<(Self, &[u8]), Unreadable> {
        if bytes.is_empty() {
            return Ok((Self::default(), bytes));
        }
        let (stored, rest) = cluster::encoding::read_prefix::<Stored>(bytes).map_err(Unreadable)?;
        let mut stripes = vec![0; if stored.stripes.is_empty() { 0 } else { STRIPES }];
        stored.stripes.iter().for_each(|&(stripe, place)| stripes[usize::from(stripe)] = place);
        Ok((Self { latest: stored.latest, stripes }, rest))
    }
}

/// Returns the stripe of `key`, using a hash that is stable across builds.
pub(super) fn stripe(key: &[u8]) -> usize {
    xxh3_64(key) as usize % STRIPES
}
