//! A stored key with its value and expiry time.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Millis;
use super::pair::Pair;

/// The length up to which copying a value costs less than storing it separately, in bytes.
const PACKED_MAX: usize = 4 << 10;

/// The value and expiry time of a key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) value: Bytes,
    pub(super) until: Option<Millis>,
}

impl Held {
    pub(super) fn lasts_after(&self, now: Millis) -> bool {
        self.until.is_none_or(|until| until > now)
    }
}

/// Items are hashed and compared by their keys.
#[derive(Clone)]
pub(super) enum Item {
    Packed(Pair),
    /// A large value that was edited. It has its own buffer, so that short commands such as `APPEND`, `EXPIRE` and
    /// `RENAME` do not copy it.
    Separate(Arc<(Box<[u8]>, Held)>),
}

impl Item {
    /// Creates an item. Copies the value only if it is small.
    pub(super) fn new(key: &[u8], held: Held) -> Self {
        if held.value.len() <= platform::limit("packed value", PACKED_MAX, 0..=8) {
            Self::Packed(Pair::lasting(key, &held.value, held.until))
        } else {
            Self::Separate(Arc::new((key.into(), held)))
        }
    }

    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Packed(pair) => pair.key(),
            Self::Separate(parts) => &parts.0,
        }
    }

    pub(super) fn until(&self) -> Option<Millis> {
        match self {
            Self::Packed(pair) => pair.until(),
            Self::Separate(parts) => parts.1.until,
        }
    }

    pub(super) fn held(&self) -> Held {
        match self {
            Self::Packed(pair) => Held { value: pair.value(), until: pair.until() },
            Self::Separate(parts) => parts.1.clone(),
        }
    }
}

impl From<Pair> for Item {
    fn from(pair: Pair) -> Self {
        Self::Packed(pair)
    }
}

impl Borrow<[u8]> for Item {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl Hash for Item {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl PartialEq for Item {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Item {}

// A map may have many millions of items.
const _: () = assert!(size_of::<Item>() == size_of::<Pair>());
