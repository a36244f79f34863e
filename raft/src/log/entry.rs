//! One entry of the log.

use std::cell::Cell;
use std::sync::Arc;

use cluster::encoding;
use serde::{Deserialize, Deserializer, Serialize};

use crate::membership::configuration::Configuration;
use crate::{DiskId, LogIndex, Position, SessionId, Submission, Term};

/// One entry of the log. Shared, in [`Entries`](crate::Entries), between the log, the messages and the disk.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "C: Deserialize<'de>"))]
pub struct Entry<C> {
    /// The term of the leader that made it.
    pub term: Term,
    /// Its place.
    #[serde(deserialize_with = "read_index")]
    pub index: LogIndex,
    /// What it holds.
    #[serde(deserialize_with = "read_payload")]
    pub payload: Payload<C>,
}

thread_local! {
    /// Of the entry that is being read, to name it if that fails.
    static READING: Cell<LogIndex> = const { Cell::new(LogIndex::ZERO) };
}

fn read_index<'de, D: Deserializer<'de>>(from: D) -> Result<LogIndex, D::Error> {
    LogIndex::deserialize(from).inspect(|&index| READING.set(index))
}

fn read_payload<'de, D: Deserializer<'de>, C: Deserialize<'de>>(
    from: D,
) -> Result<Payload<C>, D::Error> {
    Payload::deserialize(from).inspect_err(|_| {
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
    /// Where it stands.
    pub fn position(&self) -> Position {
        Position { term: self.term, index: self.index }
    }
}

/// What an entry holds.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload<C> {
    /// Nothing: a leader's first entry, by which it learns what is committed (§8).
    Noop,
    /// A command for the state machine.
    Command(C),
    /// A client opens a session, [named](SessionId) after this entry's place alone (thesis §6.3). In the logs of
    /// earlier builds only.
    Open {
        /// How many sessions there may be from here on; those in longest disuse end.
        sessions_max: u32,
    },
    /// A command in a session, to be applied once.
    Submit(Box<Submission<C>>),
    /// A client ends a session. Its commands that come later are not applied.
    Close(SessionId),
    /// The configuration from here on, committed or not (§6).
    Configuration(Arc<Configuration>),
    /// Something that a [witness](crate::Kind::Witness) is not told. In the logs of witnesses only.
    Withheld,
    /// A client opens a session, [named](SessionId) after this entry's place and leader.
    OpenOn {
        /// The disk of the leader that wrote this.
        disk: DiskId,
        /// How many sessions there may be from here on; those in longest disuse end.
        sessions_max: u32,
    },
}

impl<C> Payload<C> {
    /// The command in it, if there is one, be it in a session or not.
    pub fn command(&self) -> Option<&C> {
        match self {
            Self::Command(command) => Some(command),
            Self::Submit(submission) => Some(&submission.command),
            Self::Noop
            | Self::Open { .. }
            | Self::OpenOn { .. }
            | Self::Close(_)
            | Self::Configuration(_)
            | Self::Withheld => None,
        }
    }
}
