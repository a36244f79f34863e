//! What records and frames are written in: [postcard's format](https://postcard.jamesmunns.com).
//!
//! It does not describe itself: there are no names, and the reader must expect what the writer has written. `serde` has
//! attributes and types for which it does not: `skip_serializing_if`, `flatten`, `untagged`, `tag`, `serde_json::Value`.
//! What they are in must be refused before it is kept or sent, since a reader could do nothing about it: some of them
//! by every writer here, all by `round_trip`.

mod round_trip;
mod strict;

use std::cell::Cell;

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use round_trip::{Readable, round_trip, unreadable};
use strict::{Shape, Strict};

/// Adds `value` to `bytes`.
///
/// # Errors
/// When it has no encoding, or leaves out a field that its reader would expect.
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) -> postcard::Result<()> {
    append_within(usize::MAX, value, bytes).map(drop)
}

/// As [`append`], and returns how long `value` is. It is added to `bytes` if that is `max` at most; of what is longer,
/// no more than that is.
pub(crate) fn append_within(
    max: usize,
    value: &impl Serialize,
    bytes: &mut Vec<u8>,
) -> postcard::Result<usize> {
    let (begin, end) = (bytes.len(), bytes.len().saturating_add(max));
    write(value, Tail { bytes, begin, end, beyond: 0 }).map(|(len, _)| len)
}

/// Writes `value` to `flavor`, and returns what comes of that, and the value's shape.
fn write<F: Flavor>(value: &impl Serialize, flavor: F) -> postcard::Result<(F::Output, Shape)> {
    let (mut to, mut shape) = (postcard::Serializer { output: flavor }, Shape::default());
    value.serialize(Strict { to: &mut to, shape: &mut shape })?;
    Ok((to.output.finalize()?, shape))
}

/// The value that `bytes` are, from the first to the last.
///
/// What it allocates for a sequence is bounded by the bytes that are there, not by what they announce.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes after its end, expected none", rest.len())),
        Err(error) => {
            // Again, since some other reader may have left an explanation.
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

/// For a `Deserialize` that fails: what [`read`] is to say of it. The errors of postcard hold no text.
pub fn explain(explanation: String) {
    EXPLANATION.set(Some(explanation));
}

/// The name of a type, without where it is from and what it is made of.
fn short_name<T>() -> &'static str {
    let name = std::any::type_name::<T>();
    let name = name.split('<').next().unwrap_or(name);
    name.rsplit("::").next().unwrap_or(name)
}

/// Writes from `begin` to `end`, behind what is there, and counts what comes after that.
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
