//! A resource that checks fencing tokens, which a lock needs in order to be safe.

use serde::{Deserialize, Serialize};

use crate::FencingToken;

/// A value that rejects access with a fencing token below the highest that it has seen.
///
/// A lock alone cannot exclude a holder that stalls, loses its lease without noticing, and then continues to write. The
/// resource can, if every write carries the token of its grant: after the new holder's first write, which has a greater
/// token, the old holder's writes are rejected. (M. Kleppmann, "How to do distributed locking", 2016.)
///
/// An equal token belongs to the same grant and therefore the same holder, so it is accepted any number of times.
///
/// ```
/// # use dlock_client as dlock;
/// use dlock::{FencedResource, FencingToken};
///
/// let mut balance = FencedResource::new(100);
/// let (old, new) = (FencingToken::new(7), FencingToken::new(8));
/// *balance.access(old)? += 10;
/// *balance.access(new)? += 10; // the lease behind `old` has ended
/// let refused = balance.access(old).unwrap_err();
/// assert_eq!((refused.offered, refused.newest), (old, new));
/// assert_eq!(*balance.get(), 120);
/// # Ok::<(), dlock::Fenced>(())
/// ```
///
/// Only accesses that go through this type are protected. It must reside where the writes are applied, and the highest
/// token must be as durable as the data. Persist both together, as a single value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FencedResource<T> {
    value: T,
    newest: FencingToken,
    refused: u64,
}

/// The error returned for a token below the highest that the resource has seen. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("token {offered} is stale: {newest} has already been seen; nothing was done")]
pub struct Fenced {
    /// The rejected token.
    pub offered: FencingToken,
    /// The highest token that the resource has seen.
    pub newest: FencingToken,
}

impl<T> FencedResource<T> {
    /// Wraps `value`. No token has been seen yet.
    pub fn new(value: T) -> Self {
        Self { value, newest: FencingToken::ZERO, refused: 0 }
    }

    /// Returns mutable access to the value for the holder of `token`. Lower tokens are rejected afterwards.
    ///
    /// # Errors
    /// Returns [`Fenced`], which contains both tokens, if a higher token has been seen.
    pub fn access(&mut self, token: FencingToken) -> Result<&mut T, Fenced> {
        if token < self.newest {
            self.refused += 1;
            return Err(Fenced { offered: token, newest: self.newest });
        }
        self.newest = token;
        Ok(&mut self.value)
    }

    /// Returns a shared reference to the value. No token is required.
    pub fn get(&self) -> &T {
        &self.value
    }

    /// Returns the highest token seen, or [`FencingToken::ZERO`] before the first access.
    pub fn newest(&self) -> FencingToken {
        self.newest
    }

    /// Returns the number of rejected accesses.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Consumes the wrapper and returns the value.
    pub fn into_inner(self) -> T {
        self.value
    }
}
