//! The four kinds of keys, and what each makes of concurrent writes.

pub(crate) mod cell;
pub(crate) mod latest;
pub(crate) mod siblings;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::version::Key;

/// How a key is versioned. A key belongs to one keyspace for ever; keys of the same name in two keyspaces are unrelated.
///
/// | keyspace | take it when | of concurrent writes | a write takes | at best |
/// |---|---|---|---|---|
/// | [`Register`](Self::Register) | you have no reason for another | one wins | two round trips | linearizable |
/// | [`Latest`](Self::Latest) | writes are many, or cross oceans | the later one wins | one | regular |
/// | [`Siblings`](Self::Siblings) | no write may lose | all are kept | two | regular |
/// | [`Cell`](Self::Cell) | a write depends on the last one | one meets its condition | two or more | linearizable |
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Keyspace {
    /// A writer asks for the greatest version, and writes a greater one. Plain names are keys of this keyspace.
    #[default]
    Register,
    /// The last write wins, by a hybrid logical clock: see [`Key::latest`].
    Latest,
    /// Concurrent writes are kept side by side, by dotted version vectors: see [`Key::siblings`].
    Siblings,
    /// Compare-and-set, by CASPaxos: see [`Key::cell`].
    Cell,
}

impl Keyspace {
    /// All of them.
    pub const ALL: &'static [Self] = &[Self::Register, Self::Latest, Self::Siblings, Self::Cell];

    /// Its key of this name.
    pub fn key(self, name: impl AsRef<str>) -> Key {
        let name = name.as_ref();
        match self.mark() {
            Some(mark) => Key::marked(mark, name.strip_prefix(mark).unwrap_or(name)),
            None => name.into(),
        }
    }

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Latest => "latest",
            Self::Siblings => "siblings",
            Self::Cell => "cell",
        }
    }

    /// What the text of its keys begins with: a Unicode noncharacter, so no name does.
    pub(crate) const fn mark(self) -> Option<char> {
        match self {
            Self::Register => None,
            Self::Latest => Some('\u{efffe}'),
            Self::Siblings => Some('\u{ffffe}'),
            Self::Cell => Some('\u{10fffe}'),
        }
    }

    /// The keyspace of the key with this text.
    #[inline]
    pub(crate) fn of(text: &str) -> Self {
        // Each mark takes four bytes.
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

/// A name that no [`Keyspace`] has.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no such keyspace: {0:?}, expected register, latest, siblings or cell")]
pub struct NoKeyspace(String);

/// Its name, in any case.
impl FromStr for Keyspace {
    type Err = NoKeyspace;

    fn from_str(text: &str) -> Result<Self, NoKeyspace> {
        let is_named = |keyspace: &Self| keyspace.name().eq_ignore_ascii_case(text.trim());
        Self::ALL.iter().copied().find(is_named).ok_or_else(|| NoKeyspace(text.to_owned()))
    }
}
