//! A serializer that rejects structs with skipped fields, and computes the shape of a value.

use std::convert::Infallible;

use postcard::ser_flavors::Flavor;
use serde::ser::{self, Serialize, Serializer};

use super::EncodeError as Error;

/// A destination that accepts any number of bytes.
pub(super) trait Output: Flavor<PushError = Infallible, FinalizeError = Infallible> {}

impl<F: Flavor<PushError = Infallible, FinalizeError = Infallible>> Output for F {}

/// Produces the same bytes as postcard, but rejects a struct that skips a field. The format has no field names, so the
/// reader would mistake the next field for the skipped field.
pub(super) struct Strict<'a, F: Output> {
    pub(super) to: &'a mut postcard::Serializer<F>,
    /// The shape of the value so far. Values with the same type and shape are decoded by the same steps.
    pub(super) shape: &'a mut Shape,
}

/// A hash of a value's structure: the enum variants, whether each option, sequence and map is empty, and the ends of
/// sequences and maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shape(u64);

impl Shape {
    const NONE: u64 = 1;
    const SOME: u64 = 2;
    const EMPTY: u64 = 3;
    const FILLED: u64 = 4;
    const END: u64 = 5;
    const VARIANT: u64 = 6;

    /// Mixes in `choice` with rustc's FxHash, which is fast and sufficient for a small number of shapes.
    #[inline]
    fn add(&mut self, choice: u64) {
        self.0 = (self.0.rotate_left(5) ^ choice).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    #[inline]
    fn add_list(&mut self, len: Option<usize>) {
        self.add(if len == Some(0) { Self::EMPTY } else { Self::FILLED });
    }
}

impl<F: Output> Strict<'_, F> {
    #[inline]
    fn variant(
        &mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), Error> {
        self.shape.add(Shape::VARIANT + u64::from(index));
        Ok(self.to.serialize_unit_variant(name, index, variant)?)
    }
}

/// Implements the serializer methods for primitive values.
macro_rules! plain {
    ($($method:ident($($value:ident: $kind:ty),*);)*) => {
        $(
            #[inline]
            fn $method(self, $($value: $kind),*) -> Result<(), Error> {
                Ok(self.to.$method($($value),*)?)
            }
        )*
    };
}

impl<F: Output> Serializer for Strict<'_, F> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    plain! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_unit();
        serialize_unit_struct(name: &'static str);
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline]
    fn serialize_none(self) -> Result<(), Error> {
        self.shape.add(Shape::NONE);
        Ok(self.to.serialize_none()?)
    }

    #[inline]
    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), Error> {
        self.shape.add(Shape::SOME);
        self.to.serialize_u8(1)?;
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit_variant(
        mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), Error> {
        self.variant(name, index, variant)
    }

    #[inline]
    fn serialize_newtype_struct<T: ?Sized + Serialize>(
        self,
        _name: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(name, index, variant)?;
        value.serialize(self)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Error> {
        self.shape.add_list(len);
        self.to.serialize_seq(len)?;
        Ok(self)
    }

    #[inline]
    fn serialize_tuple(self, _len: usize) -> Result<Self, Error> {
        Ok(self)
    }

    #[inline]
    fn serialize_tuple_struct(self, _name: &'static str, _len: usize) -> Result<Self, Error> {
        Ok(self)
    }

    #[inline]
    fn serialize_tuple_variant(
        mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        self.variant(name, index, variant)?;
        Ok(self)
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Self, Error> {
        self.shape.add_list(len);
        self.to.serialize_map(len)?;
        Ok(self)
    }

    #[inline]
    fn serialize_struct(self, _name: &'static str, _len: usize) -> Result<Self, Error> {
        Ok(self)
    }

    #[inline]
    fn serialize_struct_variant(
        mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        self.variant(name, index, variant)?;
        Ok(self)
    }

    #[inline]
    fn collect_str<T: ?Sized + std::fmt::Display>(self, value: &T) -> Result<(), Error> {
        Ok(self.to.collect_str(value)?)
    }
}

/// Implements the serializer traits for compound values. Each element is also written through [`Strict`].
macro_rules! compound {
    ($($kind:ident { $($method:ident($($key:ident)?);)* } $(but $skip:ident)? $(then $end:ident)?;)*) => {
        $(
            impl<F: Output> ser::$kind for Strict<'_, F> {
                type Ok = ();
                type Error = Error;

                $(
                    #[inline]
                    fn $method<T: ?Sized + Serialize>(
                        &mut self,
                        $($key: &'static str,)?
                        value: &T,
                    ) -> Result<(), Error> {
                        $(let _ = $key;)?
                        value.serialize(Strict { to: self.to, shape: self.shape })
                    }
                )*

                $(
                    fn $skip(&mut self, _key: &'static str) -> Result<(), Error> {
                        Err(Error::SkippedField)
                    }
                )?

                #[inline]
                fn end(self) -> Result<(), Error> {
                    $(self.shape.add(Shape::$end);)?
                    Ok(())
                }
            }
        )*
    };
}

compound! {
    SerializeSeq { serialize_element(); } then END;
    SerializeTuple { serialize_element(); };
    SerializeTupleStruct { serialize_field(); };
    SerializeTupleVariant { serialize_field(); };
    SerializeMap { serialize_key(); serialize_value(); } then END;
    SerializeStruct { serialize_field(key); } but skip_field;
    SerializeStructVariant { serialize_field(key); } but skip_field;
}
