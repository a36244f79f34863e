//! A value that is rarely replaced, and that readers borrow without a lock.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};

use crate::runtime::lock;

/// All versions of a value. A reference to a version stays valid after a later version is published, as
/// [`Port::members`](crate::Port::members) requires.
pub(crate) struct Versions<T> {
    /// Chunk `k` holds the versions from `2^k` to `2^(k+1) - 1`.
    chunks: [OnceLock<Box<[OnceLock<T>]>>; usize::BITS as usize],
    latest: AtomicUsize,
    publishing: Mutex<()>,
}

impl<T> Versions<T> {
    pub(crate) fn new(first: T) -> Self {
        let chunks = std::array::from_fn(|_| OnceLock::new());
        let versions = Self { chunks, latest: AtomicUsize::new(1), publishing: Mutex::default() };
        versions.slot(1).get_or_init(|| first);
        versions
    }

    /// Returns the number of the latest version. The first version has the number 1.
    pub(crate) fn number(&self) -> usize {
        self.latest.load(Ordering::Acquire)
    }

    pub(crate) fn latest(&self) -> &T {
        self.slot(self.number()).get().expect("a version is stored before it is published")
    }

    /// Publishes the version that `next` derives from the latest version, if it returns one.
    pub(crate) fn update(&self, next: impl FnOnce(&T) -> Option<T>) {
        let _publishing = lock(&self.publishing);
        if let Some(value) = next(self.latest()) {
            let number = self.number() + 1;
            self.slot(number).get_or_init(|| value);
            self.latest.store(number, Ordering::Release);
        }
    }

    fn slot(&self, number: usize) -> &OnceLock<T> {
        let chunk = number.ilog2() as usize;
        let size = 1 << chunk;
        let slots = self.chunks[chunk].get_or_init(|| (0..size).map(|_| OnceLock::new()).collect());
        &slots[number - size]
    }
}
