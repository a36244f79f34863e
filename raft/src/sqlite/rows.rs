//! The result of a statement, and the conversion of its rows into Rust types.

use rusqlite::types::ValueRef;
use serde::de::value::{Error as Mismatch, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};

use super::errors::Error;
use super::statement::Value;

/// The result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Executed {
    /// The number of rows that the statement has inserted, updated or deleted, without those of triggers.
    pub changes: u64,
    /// The row id of the last row that the transaction has inserted so far, or 0.
    pub last_insert_rowid: i64,
    /// Empty if there are no rows.
    pub(super) columns: Vec<String>,
    /// The values of all rows.
    pub(super) values: Vec<Value>,
}

impl Executed {
    /// Converts the rows of a `SELECT` or a `RETURNING` clause.
    ///
    /// A struct or a map takes the columns by name, and a tuple takes them in order. Any other type takes the only column.
    ///
    /// # Errors
    /// Fails with [`Error::Row`] if a row does not fit `T`.
    pub fn rows<T: DeserializeOwned>(&self) -> Result<Vec<T>, Error> {
        let rows = self
            .values
            .chunks(self.columns.len().max(1))
            .map(|values| T::deserialize(Row(&self.columns, values)));
        let invalid = |error| {
            Error::Row(format!("a row does not fit `{}`: {error}", std::any::type_name::<T>()))
        };
        rows.collect::<Result<_, _>>().map_err(invalid)
    }
}

/// The names and the values of the columns.
struct Row<'a>(&'a [String], &'a [Value]);

impl<'a> Row<'a> {
    fn cells(&self) -> impl Iterator<Item = Cell<'a>> {
        self.0.iter().zip(self.1).map(|(name, value)| Cell(name, value.as_ref()))
    }

    fn only(&self) -> Result<Cell<'a>, Mismatch> {
        let only = self.cells().next().filter(|_| self.0.len() == 1);
        only.ok_or_else(|| Mismatch::custom(format!("it has {} columns, expected 1", self.0.len())))
    }
}

macro_rules! from_only_column {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
            self.only()?.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Row<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        MapDeserializer::new(self.cells().map(|cell| (cell.0, cell))).deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.1 {
            [Value::Blob(_)] => self.only()?.deserialize_seq(visitor),
            _ => SeqDeserializer::new(self.cells()).deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.1 {
            _ if length == self.0.len() => {
                SeqDeserializer::new(self.cells()).deserialize_any(visitor)
            }
            [Value::Blob(_)] => self.deserialize_seq(visitor),
            _ => {
                Err(Mismatch::custom(format!("it has {} columns, expected {length}", self.0.len())))
            }
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.only()?.deserialize_enum(name, variants, visitor)
    }

    from_only_column! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16
        deserialize_u32 deserialize_u64 deserialize_f32 deserialize_f64 deserialize_char deserialize_str
        deserialize_string deserialize_bytes deserialize_byte_buf deserialize_option
    }

    forward_to_deserialize_any! { unit unit_struct map struct identifier ignored_any }
}

/// The name and the value of a column.
#[derive(Clone, Copy)]
struct Cell<'a>(&'a str, ValueRef<'a>);

impl Cell<'_> {
    fn named<T>(self, result: Result<T, Mismatch>) -> Result<T, Mismatch> {
        result.map_err(|error| {
            Mismatch::custom(format!(
                "column `{}`: {}",
                self.0,
                error.to_string().replace("unit value", "NULL")
            ))
        })
    }
}

impl IntoDeserializer<'_> for Cell<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Cell<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        self.named(match self.1 {
            ValueRef::Null => visitor.visit_unit(),
            ValueRef::Integer(integer) => visitor.visit_i64(integer),
            ValueRef::Real(real) => visitor.visit_f64(real),
            ValueRef::Text(text) => {
                str::from_utf8(text).map_err(Mismatch::custom).and_then(|it| visitor.visit_str(it))
            }
            ValueRef::Blob(blob) => visitor.visit_bytes(blob),
        })
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.1 {
            ValueRef::Integer(integer) => visitor.visit_bool(integer != 0),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        if self.1 == ValueRef::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.1.as_bytes() {
            Ok(bytes) => {
                self.named(SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor))
            }
            Err(_) => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.1.as_str() {
            Ok(variant) => self.named(visitor.visit_enum(variant.into_deserializer())),
            Err(_) => self.deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct map struct
        identifier ignored_any
    }
}
