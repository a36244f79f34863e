//! The replicated list of nodes and their addresses.

pub(crate) mod agreement;
pub(crate) mod change;
pub(crate) mod entries;
pub(crate) mod file;
pub(crate) mod keeper;
