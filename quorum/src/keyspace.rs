//! The four keyspaces, which differ in how they resolve concurrent writes.

pub(crate) mod cell;
pub(crate) mod latest;
pub(crate) mod siblings;

use std::fmt;
use std::hash::Hash;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The versioning scheme of a key. A key never changes its keyspace. Keys with the same name in different keyspaces are
/// unrelated.
///
/// | keyspace | use it when | concurrent writes | round trips per write | strongest guarantee |
/// |---|---|---|---|---|
/// | [`Register`](Self::Register) | you need no other keyspace | one write wins | two | linearizable |
/// | [`Latest`](Self::Latest) | writes are frequent or cross datacentres | the later write wins | one | regular |
/// | [`Siblings`](Self::Siblings) | no write may be lost | all are kept | two | regular |
/// | [`Cell`](Self::Cell) | a write depends on the previous value | one write meets its condition | two or more | linearizable |
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Keyspace {
    /// A read/write register. The coordinator queries the highest version, then writes a higher version. Plain strings
    /// convert to keys in this keyspace.
    #[default]
    Register,
    /// Last write wins, ordered by a hybrid logical clock. See [`Key::latest`](crate::Key::latest).
    Latest,
    /// Concurrent writes are kept as siblings, tracked by dotted version vectors. See [`Key::siblings`](crate::Key::siblings).
    Siblings,
    /// A compare-and-set register, replicated with CASPaxos. See [`Key::cell`](crate::Key::cell).
    Cell,
}

impl Keyspace {
    /// All keyspaces.
    pub const ALL: &'static [Self] = &[Self::Register, Self::Latest, Self::Siblings, Self::Cell];

    /// Returns the name of the keyspace, as used on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Latest => "latest",
            Self::Siblings => "siblings",
            Self::Cell => "cell",
        }
    }

    /// Returns the prefix that marks the keys of this keyspace. The prefix is a Unicode noncharacter, so ordinary names
    /// do not start with it.
    pub(crate) const fn mark(self) -> Option<char> {
        match self {
            Self::Register => None,
            Self::Latest => Some('\u{efffe}'),
            Self::Siblings => Some('\u{ffffe}'),
            Self::Cell => Some('\u{10fffe}'),
        }
    }

    /// Returns the keyspace of the key whose full text, including any prefix, is `text`.
    #[inline]
    pub(crate) fn of(text: &str) -> Self {
        // Fast path: every prefix is a four-byte UTF-8 sequence.
        if text.as_bytes().first().is_none_or(|&first| first < 0xf0) {
            return Self::Register;
        }
        let first = text.chars().next();
        Self::ALL.iter().copied().find(|keyspace| keyspace.mark() == first).unwrap_or_default()
    }
}

impl fmt::Display for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The error returned when a string is not the name of a [`Keyspace`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no such keyspace: {0:?}, expected register, latest, siblings or cell")]
pub struct NoKeyspace(String);

/// Parses the name of a keyspace, ignoring case.
impl FromStr for Keyspace {
    type Err = NoKeyspace;

    fn from_str(text: &str) -> Result<Self, NoKeyspace> {
        let is_named = |keyspace: &Self| keyspace.name().eq_ignore_ascii_case(text.trim());
        Self::ALL.iter().copied().find(is_named).ok_or_else(|| NoKeyspace(text.to_owned()))
    }
}
