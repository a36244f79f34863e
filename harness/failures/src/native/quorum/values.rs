//! Checks that the value in a reply belongs to its key and version.

use std::collections::BTreeMap;

use ::quorum::{Key, Reply, Request, Value, Version};

use super::broken;
use crate::checkers::guarantee::Violation;

/// The values that a client has sent, and those that replies have reported. No value is sent twice.
#[derive(Default)]
pub(super) struct Values {
    sent: BTreeMap<Value, Key>,
    reported: BTreeMap<(Key, Version), Option<Value>>,
}

/// Returns the key of `request`, and the value that it writes.
pub(super) fn subject(request: &Request) -> Option<(&Key, Option<&Value>)> {
    match request {
        Request::Get { key, .. } | Request::Delete { key, .. } => Some((key, None)),
        Request::Put { key, value, .. } => Some((key, Some(value))),
        Request::Write { key, value, .. } => Some((key, value.as_ref())),
        _ => None,
    }
}

impl Values {
    pub(super) fn note_sent(&mut self, request: &Request) {
        if let Some((key, Some(value))) = subject(request) {
            self.sent.insert(value.clone(), key.clone());
        }
    }

    /// Checks the reply to a read, a write or a failed compare-and-set.
    pub(super) fn judge(&mut self, request: &Request, reply: &Reply) -> Result<(), Violation> {
        let Some((key, written)) = subject(request) else { return Ok(()) };
        let (version, value) = match reply {
            Reply::Written { version, .. } => (*version, written),
            Reply::Value { version, value, .. } => (*version, value.as_ref()),
            Reply::Status(_) => return broken(format!("{request:?} was answered with a status")),
        };
        if value.is_some_and(|value| version == Version::ZERO || self.sent.get(value) != Some(key))
        {
            return broken(format!("{request:?} was answered {reply:?}, which was never written"));
        }
        let first = self.reported.entry((key.clone(), version)).or_insert_with(|| value.cloned());
        if first.as_ref() != value {
            return broken(format!(
                "{request:?} was answered {reply:?}, but that version is {first:?}"
            ));
        }
        Ok(())
    }
}
