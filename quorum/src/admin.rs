//! The placement of keys on nodes, and the status of a node.

pub use crate::layout::datacentre::Datacentre;
pub use crate::layout::ring::Ring;
pub use crate::layout::{Holder, Layout, LayoutStatus, Layouts};
pub use crate::request::Status;
pub use crate::usage::{LargeEntries, Size, Usage};
