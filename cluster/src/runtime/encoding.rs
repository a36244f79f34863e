//! The encoding of records and frames, which is [postcard's format](https://postcard.jamesmunns.com).
//!
//! The format is not self-describing: it contains no field names, so reader and writer must agree on the type. Some
//! `serde` attributes and types therefore do not work: `skip_serializing_if`, `flatten`, `untagged`, `tag` and
//! `serde_json::Value`. Values that use them must be rejected before they are stored or sent, because a reader cannot
//! recover. Every writer in this module detects some of these cases, and `round_trip` detects all of them.

mod round_trip;
mod strict;

use std::cell::Cell;

use postcard::ser_flavors::{Flavor, Size};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use round_trip::{Readable, round_trip, unreadable};
use strict::{Shape, Strict};

/// Encodes `value` and appends it to `bytes`.
///
/// # Errors
/// Returns an error if `value` cannot be encoded, or skips a field that the reader would expect.
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) -> postcard::Result<()> {
    append_within(usize::MAX, value, bytes).map(drop)
}

/// Like [`append`], but appends at most `max` bytes and returns the full encoded length. If the length exceeds `max`,
/// the appended bytes are incomplete.
pub(crate) fn append_within(
    max: usize,
    value: &impl Serialize,
    bytes: &mut Vec<u8>,
) -> postcard::Result<usize> {
    let (begin, end) = (bytes.len(), bytes.len().saturating_add(max));
    write(value, Tail { bytes, begin, end, beyond: 0 }).map(|(len, _)| len)
}

/// Returns the length of the encoding of `value`, or `usize::MAX` if it cannot be encoded.
pub fn encoded_size(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, Size::default()).unwrap_or(usize::MAX)
}

/// Writes `value` to `flavor`, and returns the flavor's output and the value's shape.
fn write<F: Flavor>(value: &impl Serialize, flavor: F) -> postcard::Result<(F::Output, Shape)> {
    let (mut to, mut shape) = (postcard::Serializer { output: flavor }, Shape::default());
    value.serialize(Strict { to: &mut to, shape: &mut shape })?;
    Ok((to.output.finalize()?, shape))
}

/// Decodes a value that occupies all of `bytes`.
///
/// The allocation for a sequence is bounded by the size of the input, not by the declared length.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes after its end, expected none", rest.len())),
        Err(error) => {
            // Clear any explanation left by another reader, then decode again to get this value's explanation.
            EXPLANATION.take();
            let _ = postcard::take_from_bytes::<T>(bytes);
            let explained = EXPLANATION.take().map(|it| format!(": {it}")).unwrap_or_default();
            Err(format!("{error}, expected a {}{explained}", short_name::<T>()))
        }
    }
}

thread_local! {
    static EXPLANATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// Sets an explanation that [`read`] adds to its error. Call this from a failing `Deserialize` implementation, because
/// postcard's errors carry no message.
pub fn explain(explanation: String) {
    EXPLANATION.set(Some(explanation));
}

/// Returns the name of a type without its module path and generic arguments.
fn short_name<T>() -> &'static str {
    let name = std::any::type_name::<T>();
    let name = name.split('<').next().unwrap_or(name);
    name.rsplit("::").next().unwrap_or(name)
}

/// A postcard flavor that appends to `bytes` from offset `begin` up to `end`, and only counts the bytes that do not
/// fit.
struct Tail<'a> {
    bytes: &'a mut Vec<u8>,
    begin: usize,
    end: usize,
    beyond: usize,
}

impl Flavor for Tail<'_> {
    type Output = usize;

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if bytes.len() <= self.end - self.bytes.len() {
            self.bytes.extend_from_slice(bytes);
        } else {
            self.beyond += bytes.len();
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<usize> {
        Ok(self.bytes.len() - self.begin + self.beyond)
    }
}
