//! Wraps the library's protobuf types as the messages and records of a node.

use std::hash::{Hash, Hasher};

use tikv_raft::eraftpb::{Entry, HardState, Message};

/// A message between nodes, which wraps the library's message type.
#[derive(Clone, PartialEq, Debug)]
pub struct Wire(pub Message);

impl Hash for Wire {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash_bytes(&self.0, state);
    }
}

/// The state that one `Ready` requires to be persisted. It is written as a single record, because a commit index must
/// never be durable without the entries that it covers.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Saved {
    /// The term, vote and commit index, if they have changed.
    pub hard: Option<HardState>,
    /// The entries that replace the log from the index of the first entry onwards.
    pub entries: Vec<Entry>,
}

impl Hash for Saved {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hard.is_some().hash(state);
        if let Some(hard) = &self.hard {
            hash_bytes(hard, state);
        }
        self.entries.len().hash(state);
        for entry in &self.entries {
            hash_bytes(entry, state);
        }
    }
}

fn hash_bytes<H: Hasher>(message: &impl protobuf::Message, state: &mut H) {
    let bytes = message.write_to_bytes().expect("messages of this library have no required fields");
    bytes.hash(state);
}
