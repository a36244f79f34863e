//! Checks that a value can be decoded after it has been encoded.

use std::any::type_name;
use std::convert::Infallible;

use postcard::ser_flavors::{Flavor, Size};
use rustc_hash::FxHashSet;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::strict::Shape;
use super::{Undecodable, encode, write};

/// The maximum number of cached shapes. Values of any further shape are decoded on every check.
const SHAPES_MAX: usize = 4096;

/// A cheap round-trip check for many values of the same type, which decodes only the first value of each shape.
///
/// With debug assertions every value is decoded, which also detects a `Deserialize` that rejects only some values of a
/// shape.
#[derive(Clone, Debug, Default)]
pub struct Readable {
    shapes: FxHashSet<Shape>,
}

impl Readable {
    /// Checks that `value` can be decoded after it has been encoded.
    ///
    /// # Errors
    /// See [`round_trip`].
    #[inline]
    pub fn check<T: Serialize + DeserializeOwned>(&mut self, value: &T) -> Result<(), String> {
        let shape = write(value, Discard).map(|((), shape)| shape);
        match shape {
            Ok(shape) if !cfg!(debug_assertions) && self.shapes.contains(&shape) => Ok(()),
            shape => self.learn(shape.ok(), value),
        }
    }

    #[cold]
    fn learn<T: Serialize + DeserializeOwned>(
        &mut self,
        shape: Option<Shape>,
        value: &T,
    ) -> Result<(), String> {
        round_trip(value)?;
        if self.shapes.len() < SHAPES_MAX {
            self.shapes.extend(shape);
        }
        Ok(())
    }
}

/// Encodes `value` and decodes it again.
///
/// # Errors
/// If the round trip fails, returns a message that names the type and the likely cause.
pub fn round_trip<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), String> {
    let fails = |cause: &dyn std::fmt::Display| {
        let name = type_name::<T>();
        Err(format!("a value of type `{name}` could not be read back once written: {cause}"))
    };
    let mut bytes = Vec::new();
    if let Err(error) = encode(value, &mut bytes) {
        return fails(&error);
    }
    let again: T = match postcard::take_from_bytes(&bytes).map_err(Undecodable::from) {
        Ok((again, [])) => again,
        Ok(_) | Err(Undecodable::Short | Undecodable::Malformed) => return fails(&MISREAD),
        Err(error) => return fails(&error),
    };
    // Compare lengths rather than bytes, because the iteration order of a `HashMap` varies.
    match write(&again, Size::default()) {
        Ok((len, _)) if len == bytes.len() => Ok(()),
        _ => fails(&MISREAD),
    }
}

/// Returns the error message for a `T` that was sent between processes and could not be decoded.
pub fn unreadable<T>() -> String {
    let name = type_name::<T>();
    format!(
        "a value of type `{name}` could not be decoded by its receiver: the two programs define the type differently \
         (an unknown variant, or other fields), or its reader expects names \
         (`untagged`, `tag`, `flatten`, `skip_serializing_if`, `serde_json::Value`)"
    )
}

const MISREAD: &str =
    "its reader expects something else (`skip_serializing`, `skip_deserializing`)";

struct Discard;

impl Flavor for Discard {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, _: u8) -> Result<(), Infallible> {
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, _: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Clone, Serialize, Deserialize)]
    enum Value {
        List(Vec<Option<u64>>),
        Pair {
            left: Vec<Option<u64>>,
            right: Option<u64>,
        },
        Partial {
            #[serde(skip_serializing_if = "Option::is_none")]
            note: Option<u64>,
        },
    }

    fn shape(value: &Value) -> Shape {
        write(value, Discard).expect("it has an encoding").1
    }

    /// Otherwise a value that decodes differently would be mistaken for a value that has already been checked.
    #[test]
    fn serde_shapes_ignore_scalar_values_but_distinguish_structure() {
        let list = |list: &[Option<u64>]| Value::List(list.to_vec());
        let pair = |left: &[Option<u64>], right| Value::Pair { left: left.to_vec(), right };
        assert_eq!(shape(&list(&[Some(1)])), shape(&list(&[Some(2)])));
        let unlike = [
            list(&[]),
            list(&[None]),
            list(&[Some(1)]),
            list(&[Some(1), None]),
            pair(&[], None),
            pair(&[], Some(1)),
            pair(&[Some(1)], None),
            pair(&[Some(1), None], None),
            pair(&[Some(1)], Some(1)),
        ];
        let shapes: FxHashSet<Shape> = unlike.iter().map(shape).collect();
        assert_eq!(shapes.len(), unlike.len());
    }

    #[test]
    fn struct_with_a_skipped_field_is_rejected() {
        let mut readable = Readable::default();
        assert_eq!(readable.check(&Value::Partial { note: Some(1) }), Ok(()));
        let refusal = readable.check(&Value::Partial { note: None }).expect_err("left out");
        assert!(refusal.contains("Value`") && refusal.contains("skip_serializing_if"), "{refusal}");
    }
}
