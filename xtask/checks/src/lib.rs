//! The commands of `cargo xtask` that check and package the workspace.

pub mod api;
pub mod package;
pub mod rust_versions;
