//! SQL text with its parameters, in the form that the log stores.

use std::fmt;

use rusqlite::ToSql;
use rusqlite::types::{FromSql, FromSqlResult, ToSqlOutput, ValueRef};
use serde::{Deserialize, Serialize};

use super::errors::Rejected;
use crate::Chunk;

/// One SQL statement with the values of its parameters.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub(super) sql: String,
    /// Holds a message if a parameter has no SQL value.
    params: Result<Vec<Value>, String>,
}

impl Statement {
    /// Creates a statement. A parameter that cannot be converted rejects the call that sends the statement.
    pub fn new(sql: impl Into<String>, params: impl Params) -> Self {
        let mut values = Ok(Vec::new());
        params.for_each(&mut |param| {
            let Ok(converted) = &mut values else { return };
            let number = converted.len() + 1;
            match param.to_sql() {
                Ok(ToSqlOutput::Borrowed(value)) => converted.push(value.into()),
                Ok(ToSqlOutput::Owned(value)) => converted.push(ValueRef::from(&value).into()),
                Ok(_) => values = Err(format!("parameter {number} is not a plain value")),
                Err(error) => values = Err(format!("parameter {number}: {error}")),
            }
        });
        Self { sql: sql.into(), params: values }
    }

    /// Returns the text of the statement.
    pub fn sql(&self) -> &str {
        &self.sql
    }

    pub(super) fn params(&self) -> Result<&[Value], Rejected> {
        self.params.as_deref().map_err(Rejected::new)
    }
}

/// The values for the parameters of a statement, in order: `()`, or a tuple, array, slice or vector of [`ToSql`] values.
pub trait Params {
    /// Passes each value to `visit`.
    fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql));
}

impl<T: ToSql> Params for [T] {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql)) {
        self.iter().for_each(|it| visit(it));
    }
}

impl<T: ToSql, const N: usize> Params for [T; N] {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql)) {
        self[..].for_each(visit);
    }
}

impl<T: ToSql> Params for Vec<T> {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql)) {
        self[..].for_each(visit);
    }
}

impl<P: Params + ?Sized> Params for &P {
    fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql)) {
        P::for_each(self, visit);
    }
}

impl Params for () {
    fn for_each(&self, _: &mut dyn FnMut(&dyn ToSql)) {}
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: ToSql, $($rest: ToSql),*> Params for ($first, $($rest),*) {
            #[allow(non_snake_case, reason = "the values are named after their types")]
            fn for_each(&self, visit: &mut dyn FnMut(&dyn ToSql)) {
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

impl ToSql for Value {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        Ok(ToSqlOutput::Borrowed(self.as_ref()))
    }
}

impl FromSql for Value {
    fn column_result(value: ValueRef<'_>) -> FromSqlResult<Self> {
        Ok(value.into())
    }
}
