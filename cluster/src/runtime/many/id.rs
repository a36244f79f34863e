//! Group ids.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of a group. An id is unique within a cluster and is never reused for another group.
///
/// Prints as `g1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(u32);

impl GroupId {
    /// Creates the id with the given number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the number that was passed to [`GroupId::new`].
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns the ids `g1` to `g<count>`.
    pub fn first(count: u32) -> impl ExactSizeIterator<Item = Self> + Clone {
        (0..count).map(|before| Self(before + 1))
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
