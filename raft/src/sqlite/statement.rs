//! SQL text with its parameters, in the form that the log stores.

use std::fmt;
use std::sync::Arc;

use rusqlite::types::{Null, ValueRef};
use serde::{Deserialize, Serialize};

use super::errors::refusal;
use crate::Chunk;

/// One SQL statement with the values of its parameters.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub(super) sql: Arc<str>,
    /// Holds a message if a parameter has no SQL value.
    params: Result<Arc<[Value]>, String>,
}

impl Statement {
    /// Creates a statement. A parameter that cannot be converted rejects the call that sends the statement.
    pub fn new(sql: impl AsRef<str>, params: impl Params) -> Self {
        let mut values = Ok(Vec::new());
        params.for_each(&mut |param| {
            let Ok(converted) = &mut values else { return };
            let number = converted.len() + 1;
            match param.value() {
                Ok(value) => converted.push(value.into()),
                Err(error) => values = Err(format!("parameter {number}: {error}")),
            }
        });
        Self { sql: sql.as_ref().into(), params: values.map(Arc::from) }
    }

    /// Returns the text of the statement.
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// Binds the parameters of `prepared`, which has the text of this statement.
    pub(super) fn bind(&self, prepared: &mut rusqlite::Statement<'_>) -> rusqlite::Result<()> {
        bind(prepared, self.params.as_ref().map_err(refusal)?.iter().map(Value::as_ref))
    }
}

/// Binds all parameters of `prepared`. Text that is not valid UTF-8 becomes a blob.
pub(super) fn bind<'a>(
    prepared: &mut rusqlite::Statement<'_>,
    values: impl ExactSizeIterator<Item = ValueRef<'a>>,
) -> rusqlite::Result<()> {
    let (found, expected) = (values.len(), prepared.parameter_count());
    if found != expected {
        return Err(refusal(format!("{found} parameters were given, expected {expected}")));
    }
    (1_usize..).zip(values).try_for_each(|(place, value)| match (value, value.as_str()) {
        (_, Ok(text)) => prepared.raw_bind_parameter(place, text),
        (ValueRef::Null, _) => prepared.raw_bind_parameter(place, Null),
        (ValueRef::Integer(integer), _) => prepared.raw_bind_parameter(place, integer),
        (ValueRef::Real(real), _) => prepared.raw_bind_parameter(place, real),
        (ValueRef::Text(bytes) | ValueRef::Blob(bytes), _) => {
            prepared.raw_bind_parameter(place, bytes)
        }
    })
}

/// The value for one parameter: a number, a `bool`, text, bytes, or an `Option` of these.
// The corresponding trait of `rusqlite` differs between the supported versions.
pub trait Param {
    /// Returns the SQL value.
    ///
    /// # Errors
    /// Returns a message if there is none, for example for `u64::MAX`.
    fn value(&self) -> Result<ValueRef<'_>, String>;
}

macro_rules! params {
    ($($kind:ty),* => |$it:ident| $value:expr) => {$(
        impl Param for $kind {
            fn value(&self) -> Result<ValueRef<'_>, String> {
                let $it = self;
                Ok($value)
            }
        }
    )*};
}
params!(bool, i8, i16, i32, u8, u16, u32 => |it| ValueRef::Integer((*it).into()));
params!(isize, u64, usize => |it| ValueRef::Integer((*it).try_into().map_err(|_| format!("{it} exceeds SQLite's integers"))?));
params!(i64 => |it| ValueRef::Integer(*it));
params!(f64 => |it| ValueRef::Real(*it));
params!(f32 => |it| ValueRef::Real((*it).into()));
params!(str, String => |it| ValueRef::Text(it.as_bytes()));
params!([u8], Vec<u8> => |it| ValueRef::Blob(it));
params!(rusqlite::types::Value => |it| it.into());

impl<const N: usize> Param for [u8; N] {
    fn value(&self) -> Result<ValueRef<'_>, String> {
        Ok(ValueRef::Blob(self))
    }
}

impl<T: Param> Param for Option<T> {
    fn value(&self) -> Result<ValueRef<'_>, String> {
        self.as_ref().map_or(Ok(ValueRef::Null), T::value)
    }
}

impl<T: Param + ?Sized> Param for &T {
    fn value(&self) -> Result<ValueRef<'_>, String> {
        T::value(self)
    }
}

/// The values for the parameters of a statement, in order: `()`, or a tuple, array, slice or vector of [`Param`] values.
pub trait Params {
    /// Passes each value to `visit`.
    fn for_each(&self, visit: &mut dyn FnMut(&dyn Param));
}

impl<T: Param> Params for [T] {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn Param)) {
        self.iter().for_each(|it| visit(it));
    }
}

impl<T: Param, const N: usize> Params for [T; N] {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn Param)) {
        self[..].for_each(visit);
    }
}

impl<T: Param> Params for Vec<T> {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn Param)) {
        self[..].for_each(visit);
    }
}

impl<P: Params + ?Sized> Params for &P {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn Param)) {
        P::for_each(self, visit);
    }
}

impl Params for () {
    fn for_each(&self, _: &mut dyn FnMut(&dyn Param)) {}
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: Param, $($rest: Param),*> Params for ($first, $($rest),*) {
            #[allow(non_snake_case, reason = "the values are named after their types")]
            fn for_each(&self, visit: &mut dyn FnMut(&dyn Param)) {
                let ($first, $($rest),*) = self;
                visit($first);
                $(visit($rest);)*
            }
        }
        tuples!($($rest)*);
    };
}
tuples!(A B C D E F G H I J K L M N O P);

/// An SQL value.
#[derive(Clone, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Value {
    Null,
    Integer(i64),
    /// The bits of an `f64`.
    Real(u64),
    /// SQLite does not require valid UTF-8.
    Text(Chunk),
    Blob(Chunk),
}

impl Value {
    pub(super) fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Self::Null => ValueRef::Null,
            Self::Integer(integer) => ValueRef::Integer(*integer),
            Self::Real(bits) => ValueRef::Real(f64::from_bits(*bits)),
            Self::Text(text) => ValueRef::Text(text),
            Self::Blob(blob) => ValueRef::Blob(blob),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => String::from_utf8_lossy(text).fmt(f),
            other => other.as_ref().fmt(f),
        }
    }
}

impl From<ValueRef<'_>> for Value {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(integer) => Self::Integer(integer),
            ValueRef::Real(real) => Self::Real(real.to_bits()),
            ValueRef::Text(text) => Self::Text(text.into()),
            ValueRef::Blob(blob) => Self::Blob(blob.into()),
        }
    }
}
