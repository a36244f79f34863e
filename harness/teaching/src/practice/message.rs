//! The requests, messages and records that the simulator carries for programs.

use std::fmt;
use std::hash::{Hash, Hasher};

use failures::operations::Op;

use super::words::{self, Body};

/// A client request.
#[derive(Clone)]
pub(super) struct Ask(pub(super) Op);

impl Hash for Ask {
    fn hash<H: Hasher>(&self, state: &mut H) {
        words::request(&self.0, 0).to_string().hash(state);
    }
}

impl fmt::Debug for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A message between nodes. Its body is JSON text.
#[derive(Clone, Hash)]
pub(super) enum Message {
    /// A message for the receiving program. `src` is the sending node, or the client whose request it forwards.
    Peer { src: String, body: String },
    /// The reply to a forwarded request. The simulator accepts a reply only from the node that the client called, so
    /// that node relays it.
    Reply { body: String },
}

impl fmt::Debug for Message {
    /// Formats the message type followed by the other fields.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Peer { body, .. } | Self::Reply { body }) = self;
        let mut body: Body = serde_json::from_str(body).unwrap_or_default();
        let kind = body.remove("type").unwrap_or_default();
        f.write_str(kind.as_str().unwrap_or("message"))?;
        let fields: Vec<String> =
            body.iter().map(|(key, value)| format!("{key}: {value}")).collect();
        if fields.is_empty() { Ok(()) } else { write!(f, " {{ {} }}", fields.join(", ")) }
    }
}

/// A key and value written to the disk. A null value deletes the key.
#[derive(Clone, Hash, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    /// JSON text.
    pub(super) value: String,
}
