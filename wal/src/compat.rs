//! Names from earlier releases.

pub use crate::background::BackgroundJob as Beside;
