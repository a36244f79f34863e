//! A seeded random number generator.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use crate::contract::time::nanos;

/// A random number generator whose output depends only on the seed, on every machine and in every release.
///
/// The generator is xoshiro256++ (Blackman and Vigna 2021), whose output is specified. Range sampling is implemented
/// here because the `rand` crate may change its algorithms between releases, and old seeds would then stop reproducing
/// failures. Only integer arithmetic is used, because the last bit of a floating-point logarithm differs between
/// platforms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rng(Xoshiro256PlusPlus);

impl Rng {
    /// Creates a generator from `seed`.
    pub fn from_seed(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Returns an independent generator that is derived from the current state and `label`. Advances `self`.
    pub fn fork(&mut self, label: u64) -> Self {
        Self::from_seed(self.next() ^ label.wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }

    /// Returns 64 random bits.
    #[expect(
        clippy::should_implement_trait,
        reason = "the stream never ends, so this is not an iterator"
    )]
    #[inline]
    pub fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number below `bound`, or zero if `bound` is zero.
    ///
    /// Uses multiplication without rejection sampling. The bias is below `bound / 2^64`.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a random index below `len`, or zero if `len` is zero.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// Returns a random number in `range`, or the start of the range if the range is empty.
    #[inline]
    pub fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (low, high) = (*range.start(), *range.end());
        match high.saturating_sub(low).checked_add(1) {
            Some(width) => low + self.below(width),
            None => self.next(),
        }
    }

    /// Returns a random duration in `range`, with nanosecond resolution.
    #[inline]
    pub fn span(&mut self, range: RangeInclusive<Duration>) -> Duration {
        Duration::from_nanos(self.within(nanos(*range.start())..=nanos(*range.end())))
    }

    /// Returns `true` with a probability of `ppm` parts per million.
    pub fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.below(1_000_000) < u64::from(ppm)
    }

    /// Returns a random element of `items`, or `None` if `items` is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.index(items.len()))
    }

    /// Shuffles `items` uniformly.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
    }
}
