//! The encoding of records and frames, which is [postcard's format](https://postcard.jamesmunns.com).
//!
//! The format is not self-describing: it contains no field names, so reader and writer must agree on the type. Some
//! `serde` attributes and types therefore do not work: `skip_serializing_if`, `flatten`, `untagged`, `tag` and
//! `serde_json::Value`. Values that use them must be rejected before they are stored or sent, because a reader cannot
//! recover. Every writer in this module detects some of these cases, and `round_trip` detects all of them.

mod errors;
mod round_trip;
mod strict;

use std::cell::Cell;
use std::convert::Infallible;

use postcard::ser_flavors::Flavor;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use errors::EncodeError;
use errors::Undecodable;
pub use round_trip::{Readable, round_trip, unreadable};
use strict::{Output, Shape, Strict};

/// Encodes `value` and appends it to `bytes`.
///
/// # Errors
/// Returns an error if `value` cannot be encoded, or skips a field that the reader would expect.
pub fn encode(value: &impl Serialize, bytes: &mut Vec<u8>) -> Result<(), EncodeError> {
    encode_within(usize::MAX, value, bytes).map(drop)
}

/// Like [`encode`], but returns the error type of postcard 1.
#[deprecated(note = "use `encode`")]
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) -> postcard_1::Result<()> {
    encode(value, bytes).map_err(|error| match error {
        EncodeError::SkippedField => postcard_1::Error::WontImplement,
        EncodeError::UnknownLength => postcard_1::Error::SerializeSeqLengthUnknown,
        EncodeError::Refused => postcard_1::Error::SerdeSerCustom,
    })
}

/// Like [`encode`], but appends at most `max` bytes and returns the full encoded length. If the length exceeds `max`,
/// the appended bytes are incomplete.
pub(crate) fn encode_within(
    max: usize,
    value: &impl Serialize,
    bytes: &mut Vec<u8>,
) -> Result<usize, EncodeError> {
    let (begin, end) = (bytes.len(), bytes.len().saturating_add(max));
    write(value, Tail { bytes, begin, end, beyond: 0 }).map(|(len, _)| len)
}

/// Returns the length of the encoding of `value`, or `usize::MAX` if it cannot be encoded.
pub fn encoded_size(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).unwrap_or(usize::MAX)
}

/// Writes `value` to `flavor`, and returns the flavor's output and the value's shape.
fn write<F: Output>(value: &impl Serialize, flavor: F) -> Result<(F::Output, Shape), EncodeError> {
    let (mut to, mut shape) = (postcard::Serializer::from_flavor(flavor), Shape::default());
    value.serialize(Strict { to: &mut to, shape: &mut shape })?;
    Ok((to.finalize()?, shape))
}

/// Decodes a value that occupies all of `bytes`.
///
/// The allocation for a sequence is bounded by the size of the input, not by the declared length.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match read_prefix(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(format!("{} bytes after its end, expected none", rest.len())),
    }
}

/// Decodes a value at the start of `bytes`, and returns it with the remaining bytes.
pub fn read_prefix<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), String> {
    postcard::take_from_bytes(bytes).map_err(|error| {
        // Clear any explanation left by another reader, then decode again to get this value's explanation.
        EXPLANATION.take();
        let _ = postcard::take_from_bytes::<T>(bytes);
        let explained = EXPLANATION.take().map(|it| format!(": {it}")).unwrap_or_default();
        format!("{}, expected a {}{explained}", Undecodable::from(error), short_name::<T>())
    })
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
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        if bytes.len() <= self.end - self.bytes.len() {
            self.bytes.extend_from_slice(bytes);
        } else {
            self.beyond += bytes.len();
        }
        Ok(())
    }

    fn finalize(self) -> Result<usize, Infallible> {
        Ok(self.bytes.len() - self.begin + self.beyond)
    }
}
