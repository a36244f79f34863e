//! The kinds of keys.

pub(crate) mod cell;
pub(crate) mod siblings;
