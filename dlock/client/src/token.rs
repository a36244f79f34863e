//! Fencing tokens.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The sequence number of a grant. It is greater than the token of every earlier grant of the same lock. The tokens of
/// a `dlock` cluster's reentrant locks also increase across resources.
///
/// Send the token with every write to the protected resource, which must reject any token below the highest that it has
/// seen. See [`FencedResource`](crate::FencedResource). Formatted as `f7`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FencingToken(u64);

impl FencingToken {
    /// A token below that of every grant.
    pub const ZERO: Self = Self(0);

    /// Creates a token from a raw number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the raw number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the next token.
    ///
    /// # Panics
    /// Panics on overflow after 2^64 - 1 grants, which would take five centuries at a billion grants per second.
    pub const fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("fewer than 2^64 grants"))
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

impl fmt::Debug for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
