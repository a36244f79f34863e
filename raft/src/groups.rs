//! Many Raft groups that share their nodes. See [`Groups`].

pub use crate::group::{Builder, Groups, GroupsBuilder, StartError};
#[cfg(feature = "net")]
pub use crate::remote::{complete_join, hand_over_groups};
pub use cluster::many::GroupId;
