//! The identity of a node and its disk, and the checks that decide which nodes may communicate.

pub(crate) mod admission;
pub(crate) mod boot;
pub(crate) mod data_dir;
pub(crate) mod declaration;
pub(crate) mod disk;
pub mod lineage;
pub(crate) mod marks;
pub(crate) mod origin;
pub(crate) mod skips;
pub(crate) mod succession;
pub(crate) mod voters;
