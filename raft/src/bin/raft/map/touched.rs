//! Since when keys are as they are: what `WATCH` stands on.

use raft::Unreadable;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Keys that share a stripe are touched together, which has a transaction be tried again for nothing: with a thousand
/// writes a second, one of 6,500 that take 10 ms.
pub(super) const STRIPES: usize = 1 << 16;

/// At which place of the log each key was touched last, or a later one. The same at every node, or some would carry out a
/// transaction that others refuse.
#[derive(Clone, Default)]
pub(super) struct Touched {
    /// The last place that is known; zero if none is, as after an old snapshot.
    latest: u64,
    /// One for each stripe of keys; none before the first is touched.
    stripes: Vec<u64>,
}

/// As a snapshot has it: the stripes that were touched.
#[derive(Serialize, Deserialize)]
struct Stored {
    latest: u64,
    stripes: Vec<(u16, u64)>,
}

impl Touched {
    /// What is touched from now on is touched at `place`.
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

    /// Whether `key` was touched after `place`.
    ///
    /// A snapshot of before there were stripes has none. A client that watches since `place` has seen all that it holds.
    pub(super) fn is_after(&self, place: u64, key: &[u8]) -> bool {
        self.stripes.get(stripe(key)).is_some_and(|&touched| touched > place)
    }

    /// Its bytes in a snapshot: none if nothing is known.
    pub(super) fn written(&self) -> Vec<u8> {
        if self.latest == 0 {
            return Vec::new();
        }
        let touched = self.stripes.iter().enumerate().filter(|(_, place)| **place > 0);
        let stripes = touched.map(|(stripe, &place)| (stripe as u16, place)).collect();
        let stored = Stored { latest: self.latest, stripes };
        postcard::to_allocvec(&stored).expect("numbers can be written")
    }

    /// Reads it from the start of `bytes`, and returns the rest too.
    pub(super) fn read(bytes: &[u8]) -> Result<(Self, &[u8]), Unreadable> {
        if bytes.is_empty() {
            return Ok((Self::default(), bytes));
        }
        let unreadable = |error: postcard::Error| Unreadable(error.to_string());
        let (stored, rest) = postcard::take_from_bytes::<Stored>(bytes).map_err(unreadable)?;
        let mut stripes = vec![0; if stored.stripes.is_empty() { 0 } else { STRIPES }];
        stored.stripes.iter().for_each(|&(stripe, place)| stripes[usize::from(stripe)] = place);
        Ok((Self { latest: stored.latest, stripes }, rest))
    }
}

/// By a hash that is the same in every build.
fn stripe(key: &[u8]) -> usize {
    xxh3_64(key) as usize % STRIPES
}
