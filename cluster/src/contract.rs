//! The contract between protocols and runtimes. This module imports no other part of the crate.

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod digest;
pub(crate) mod effects;
pub(crate) mod extended;
pub(crate) mod fault;
pub(crate) mod fingerprint;
pub(crate) mod id;
pub(crate) mod node;
mod number;
mod planted;
pub(crate) mod port;
pub(crate) mod port_adapter;
pub(crate) mod rng;
pub(crate) mod settings;
pub(crate) mod time;
