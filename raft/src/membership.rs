//! Cluster membership (§6; chapter 4 of the thesis): configurations, membership changes and bootstrap.

pub(crate) mod bootstrap;
pub(crate) mod catch_up;
pub(crate) mod change;
pub(crate) mod configuration;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod kind;
mod list;
pub mod witness;
