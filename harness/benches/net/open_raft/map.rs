//! The replicated map, and the openraft types for its commands.

use std::collections::HashMap;
use std::io::Cursor;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use openraft::{EmptyNode, LogId};
use rivals::openraft::adapter::{Application, TypeConfig, lock};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    pub(crate) Types:
        D = Sets,
        R = (),
        NodeId = u64,
        Node = EmptyNode,
);

impl TypeConfig for Types {}

/// The payload of an entry: the keys and values to set. The log, the network and the state machine share it without
/// copying.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sets(pub(super) Arc<[(Bytes, Bytes)]>);

/// The replicated key-value map.
#[derive(Clone, Default)]
pub(super) struct Map(pub(super) Arc<Mutex<HashMap<Bytes, Bytes>>>);

impl Application<Types> for Map {
    fn apply(&mut self, _: LogId<u64>, command: Option<Sets>) {
        if let Some(Sets(sets)) = command {
            lock(&self.0).extend(sets.iter().cloned());
        }
    }
}
