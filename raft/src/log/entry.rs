//! Log entries and their payloads.

use std::cell::Cell;
use std::sync::Arc;

use cluster::{Extended, encoding};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::membership::configuration::Configuration;
use crate::{DiskId, LogIndex, Position, SessionId, Submission, Term};

/// A log entry. The log, messages and disk records share entries through [`Entries`](crate::Entries).
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "C: Serialize", deserialize = "C: Deserialize<'de>"))]
pub struct Entry<C> {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The index of the entry in the log.
    #[serde(deserialize_with = "read_index")]
    pub index: LogIndex,
    /// The contents of the entry.
    #[serde(serialize_with = "write_payload", deserialize_with = "read_payload")]
    pub payload: Payload<C>,
}

thread_local! {
    /// The index of the entry that is being deserialized, for use in error messages.
    static READING: Cell<LogIndex> = const { Cell::new(LogIndex::ZERO) };
}

fn read_index<'de, D: Deserializer<'de>>(from: D) -> Result<LogIndex, D::Error> {
    LogIndex::deserialize(from).inspect(|&index| READING.set(index))
}

/// Encodes a [stamped](super::stamp) submission as an extension, so that earlier releases refuse it.
fn write_payload<S: Serializer, C: Serialize>(
    payload: &Payload<C>,
    to: S,
) -> Result<S::Ok, S::Error> {
    match payload {
        Payload::Submit(stamped) if stamped.millis().is_some() => {
            Extended::<(), _>::Extension(stamped).serialize(to)
        }
        _ => payload.serialize(to),
    }
}

fn read_payload<'de, D: Deserializer<'de>, C: Deserialize<'de>>(
    from: D,
) -> Result<Payload<C>, D::Error> {
    let payload =
        Extended::deserialize(from).map(|it| it.into_released().unwrap_or_else(Payload::Submit));
    payload.inspect_err(|_| {
        let (index, kind) = (READING.get(), std::any::type_name::<C>());
        encoding::explain(format!(
            "this program cannot decode the command at {index}, a `{kind}`. Another build, earlier or later, probably \
             defines that type differently: start the build that wrote the command, which loses nothing. The command \
             may be an acknowledged write, so do not delete it or the node's data; see \"A command that no node can \
             read\" in docs/operations.md"
        ));
    })
}

impl<C> Entry<C> {
    /// Returns the term and index of this entry.
    pub fn position(&self) -> Position {
        Position { term: self.term, index: self.index }
    }
}

/// The contents of a log entry.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload<C> {
    /// A no-op. A new leader appends it first, to learn which entries are committed (§8).
    Noop,
    /// A command for the state machine.
    Command(C),
    /// Opens a client session whose [id](SessionId) is derived only from this entry's position (§6.3 of the thesis).
    /// Only earlier builds write this variant.
    Open {
        /// The maximum number of sessions from this entry onward. The least recently used sessions are evicted.
        sessions_max: u32,
    },
    /// A command in a session, which is applied at most once.
    Submit(Box<Submission<C>>),
    /// Closes a client session. Later commands of the session are not applied.
    Close(SessionId),
    /// A new configuration, which takes effect whether or not the entry is committed (§6).
    Configuration(Arc<Configuration>),
    /// A placeholder for a payload that is not sent to a [witness](crate::Kind::Witness). Occurs only in witness logs.
    Withheld,
    /// Opens a client session whose [id](SessionId) is derived from this entry's position and the leader's disk id.
    OpenOn {
        /// The disk id of the leader that wrote this entry.
        disk: DiskId,
        /// The maximum number of sessions from this entry onward. The least recently used sessions are evicted.
        sessions_max: u32,
    },
}

impl<C> Payload<C> {
    /// Returns the command in this payload, if any, whether or not it belongs to a session.
    pub fn command(&self) -> Option<&C> {
        match self {
            Self::Command(command) => Some(command),
            Self::Submit(submission) => Some(&submission.command),
            _ => None,
        }
    }
}
