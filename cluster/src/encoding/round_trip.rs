//! Whether a value can be read back once it is written.

use std::any::type_name;

use postcard::Error;
use postcard::ser_flavors::{Flavor, Size};
use rustc_hash::FxHashSet;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::strict::Shape;
use super::{append, write};

/// How many shapes are remembered. What comes after them is read back each time.
const SHAPES_MAX: usize = 4096;

/// Checks many values of one type, for a fraction of what it takes to read each one back: the first of each shape is. A
/// build with debug assertions reads back every value, and so finds a `Deserialize` that refuses some of a shape.
#[derive(Clone, Debug, Default)]
pub struct Readable {
    shapes: FxHashSet<Shape>,
}

impl Readable {
    /// That `value` can be read back once it is written.
    ///
    /// # Errors
    /// As [`round_trip`].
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

/// Writes `value`, and reads it back.
///
/// # Errors
/// When it does not come back. Names the type, and the likely cause.
pub fn round_trip<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), String> {
    let fails = |cause| {
        let name = type_name::<T>();
        Err(format!("a value of type `{name}` could not be read back once written: {cause}"))
    };
    let mut bytes = Vec::new();
    if let Err(error) = append(value, &mut bytes) {
        return fails(of_writer(&error));
    }
    let again: T = match postcard::take_from_bytes(&bytes) {
        Ok((again, [])) => again,
        Ok(_) => return fails(MISREAD),
        Err(error) => return fails(of_reader(&error)),
    };
    // Not the same bytes: a `HashMap` has another order each time.
    match write(&again, Size::default()) {
        Ok((len, _)) if len == bytes.len() => Ok(()),
        _ => fails(MISREAD),
    }
}

/// What to say of a `T` that was written elsewhere, or is read there, and was not read.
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

/// Why a value was not written.
fn of_writer(error: &Error) -> &'static str {
    match error {
        Error::WontImplement => "it leaves a field out (`skip_serializing_if`)",
        Error::SerializeSeqLengthUnknown => "it does not say how long it is (`flatten`)",
        _ => "its `Serialize` fails",
    }
}

/// Why a value that was written was not read.
fn of_reader(error: &Error) -> &'static str {
    match error {
        Error::WontImplement => {
            "its reader expects names (`untagged`, `tag`, `flatten`, `serde_json::Value`)"
        }
        Error::SerdeDeCustom => "its `Deserialize` refuses it",
        _ => MISREAD,
    }
}

/// Writes nothing.
struct Discard;

impl Flavor for Discard {
    type Output = ();

    #[inline]
    fn try_push(&mut self, _: u8) -> postcard::Result<()> {
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, _: &[u8]) -> postcard::Result<()> {
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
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

    /// Or one that is read by other steps would be taken for one that was read back.
    #[test]
    fn values_have_one_shape_if_they_are_read_by_the_same_steps() {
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
    fn a_struct_that_leaves_a_field_out_is_not_written() {
        let mut readable = Readable::default();
        assert_eq!(readable.check(&Value::Partial { note: Some(1) }), Ok(()));
        let refusal = readable.check(&Value::Partial { note: None }).expect_err("left out");
        assert!(refusal.contains("Value`") && refusal.contains("skip_serializing_if"), "{refusal}");
    }
}
