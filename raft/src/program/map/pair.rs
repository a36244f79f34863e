//! A key and its value in a single allocation, which the log and the map share.
//!
//! Otherwise, a map with many small values would spend most of its memory on pointers and on a second copy in the log.

use std::fmt;
use std::iter::repeat_n;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Millis;

/// The maximum length of the encoded expiry time and key length: a tag and two variable-length integers.
const HEAD_MAX: usize = 1 + 2 * 10;

/// A key and its value, preceded in memory by the expiry time and the key length in postcard encoding.
///
/// On disk and on the wire, a pair is just the key followed by the value, which keeps existing logs readable.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Pair(Arc<[u8]>);

impl Pair {
    pub(crate) fn new(key: &[u8], value: &[u8]) -> Self {
        Self::lasting(key, value, None)
    }

    /// Creates a pair that expires at `until`.
    pub(super) fn lasting(key: &[u8], value: &[u8], until: Option<Millis>) -> Self {
        let mut head = [0; HEAD_MAX];
        let head = postcard::to_slice(&(until, key.len()), &mut head).expect("the head fits");
        // Converting a `Vec` would allocate and copy a second time.
        let mut all: Arc<[u8]> = repeat_n(0, head.len() + key.len() + value.len()).collect();
        let mut rest = Arc::get_mut(&mut all).expect("the allocation is not shared yet");
        for part in [&*head, key, value] {
            rest.split_off_mut(..part.len()).expect("the parts fit").copy_from_slice(part);
        }
        Self(all)
    }

    /// Returns this pair with the expiry time `until`. Copies the data only if the expiry time changes.
    pub(super) fn until_then(&self, until: Option<Millis>) -> Self {
        if self.until() == until {
            return self.clone();
        }
        let (_, key, value) = self.split();
        Self::lasting(key, value, until)
    }

    /// Returns the expiry time, the key and the value.
    fn split(&self) -> (Option<Millis>, &[u8], &[u8]) {
        let ((until, key), rest): ((_, usize), _) =
            postcard::take_from_bytes(&self.0).expect("written by `lasting`");
        let (key, value) = rest.split_at(key);
        (until, key, value)
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.split().1
    }

    pub(super) fn until(&self) -> Option<Millis> {
        self.split().0
    }

    /// Returns the value without copying it.
    pub(super) fn value(&self) -> Bytes {
        let length = self.split().2.len();
        Bytes::from_owner(self.clone()).slice(self.0.len() - length..)
    }

    /// Returns the lengths of the key and the value, in bytes.
    pub(super) fn lengths(&self) -> [usize; 2] {
        let (_, key, value) = self.split();
        [key.len(), value.len()]
    }
}

impl AsRef<[u8]> for Pair {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, key, value) = self.split();
        write!(f, "{}: {}", key.escape_ascii(), value.escape_ascii())
    }
}

/// A slice that is serialized as a byte string instead of a sequence of integers.
struct Raw<'a>(&'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl Serialize for Pair {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (_, key, value) = self.split();
        (Raw(key), Raw(value)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Pair {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (key, value): (&[u8], &[u8]) = Deserialize::deserialize(deserializer)?;
        Ok(Self::new(key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a million keys, each byte of overhead per pair costs a megabyte.
    #[test]
    fn pair_uses_one_allocation_with_little_overhead() {
        let pair = Pair::new(b"user:1000000", &[7; 256]);
        assert!(pair.0.len() <= 12 + 256 + 3, "{} bytes", pair.0.len());
        assert_eq!(size_of::<Pair>(), 16);
        let value = pair.value();
        assert_eq!((value.len(), Arc::strong_count(&pair.0)), (256, 2), "the value is not copied");
    }

    /// Logs have used this encoding since the first release.
    #[test]
    fn pair_is_serialized_as_key_and_value() {
        let (key, value) = (Bytes::from_static(b"sky"), Bytes::from_static(b"blue"));
        let written = postcard::to_vec(&(&key, &value)).expect("serialization succeeds");
        let pair = Pair::lasting(&key, &value, Some(7));
        assert_eq!(postcard::to_vec(&pair).expect("serialization succeeds"), written);
        let read: Pair = postcard::from_bytes(&written).expect("the encoding is valid");
        assert_eq!(read, Pair::new(&key, &value));
    }
}
