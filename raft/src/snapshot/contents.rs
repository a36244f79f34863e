//! The contents of a snapshot, and its layout in disk records.

use serde::{Deserialize, Serialize};

use crate::log::Log;
use crate::membership::configuration::Configuration;
use crate::membership::history::EffectiveConfiguration;
use crate::replication::apply::Sessions;
use crate::snapshot::{Arc, Held, Pieces, Snapshot, Unreadable, decode, encode};
use crate::{Kind, LogIndex, Position, Record, StateMachine};

/// The header that precedes the state machine's bytes in a snapshot.
#[derive(Serialize, Deserialize)]
struct Header<K, T> {
    /// The log index of `configuration`.
    configured_at: LogIndex,
    /// The latest configuration as of the snapshot's last index.
    configuration: K,
    sessions: T,
}

/// The decoded contents of a snapshot.
pub(crate) struct Restored<S: StateMachine> {
    pub(crate) machine: S,
    pub(crate) sessions: Sessions<S::Output>,
    /// The configuration with its log index.
    pub(crate) configured: (LogIndex, Arc<Configuration>),
}

/// Returns the length-prefixed header of a snapshot with the configuration `effective`.
pub(crate) fn prefix<T: Serialize>(effective: &EffectiveConfiguration, sessions: T) -> Vec<u8> {
    let (configured_at, configuration) = (effective.index, &*effective.configuration);
    let header = encode(&Header { configured_at, configuration, sessions });
    let mut bytes = (header.len() as u64).to_le_bytes().to_vec();
    bytes.extend(header);
    bytes
}

impl Held {
    /// Returns the version of this snapshot to send to a member of the given kind. A witness's version has no state
    /// machine and no sessions. `log` is the sender's log.
    pub(crate) fn of_kind<C>(self: &Arc<Self>, kind: Kind, log: &Log<C>) -> Arc<Self> {
        match kind {
            Kind::Full => Arc::clone(self),
            Kind::Witness => {
                let position = self.id.position;
                let mut pieces = Pieces::default();
                let effective = log.history().at(position.index);
                pieces.push(prefix(effective, Sessions::<()>::new()).into());
                Self::new(position, pieces)
            }
        }
    }
}

impl<S: StateMachine> Restored<S> {
    /// Decodes `held` for a member of the given kind, starting from the initial state `machine`.
    pub(crate) fn read(held: &Held, kind: Kind, mut machine: S) -> Result<Self, Unreadable> {
        let bytes = held.pieces.whole();
        let short = || Unreadable("it is too short".to_owned());
        let (length, rest) = bytes.split_first_chunk().ok_or_else(short)?;
        let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| short())?;
        let (header, rest) = rest.split_at_checked(length).ok_or_else(short)?;
        let header: Header<Configuration, Sessions<S::Output>> = decode(header)?;
        let Header { configured_at, configuration, sessions } = header;
        match kind {
            Kind::Full => S::Snapshot::restore(&mut machine, rest)?,
            Kind::Witness if rest.is_empty() => {}
            Kind::Witness => {
                return Err(Unreadable("a witness's snapshot contains a state machine".to_owned()));
            }
        }
        Ok(Self { machine, sessions, configured: (configured_at, Arc::new(configuration)) })
    }
}

/// A complete snapshot, with the position of its checkpoint record.
type Whole = Option<(usize, Arc<Held>)>;
/// An incomplete snapshot: the position of its checkpoint record, its last log position, and its chunks so far.
type Begun = Option<(usize, Position, Pieces)>;

/// Returns the last complete snapshot in `records`, and any incomplete snapshot after it.
///
/// # Errors
/// Returns the position of an invalid record and the problem.
pub(crate) fn scan<C>(records: &[Record<C>]) -> Result<(Whole, Begun), (usize, String)> {
    let mut found = None;
    let mut current: Begun = None;
    for (place, record) in records.iter().enumerate() {
        match record {
            Record::Ballot { .. } | Record::Entries(_) | Record::Papers(_) | Record::Rest(_) => {}
            Record::Checkpoint(checkpoint) => {
                current = Some((place, checkpoint.position, Pieces::default()));
            }
            Record::Piece { offset, chunk, id } => {
                // Skip the chunks of a snapshot whose checkpoint was deleted with older records.
                let Some((first, position, pieces)) = &mut current else { continue };
                if *offset != pieces.bytes() {
                    let expected = pieces.bytes();
                    let problem = format!("a piece at byte {offset}, expected byte {expected}");
                    return Err((place, problem));
                }
                pieces.push(chunk.clone());
                let Some(id) = id else { continue };
                let held = Held::new(*position, std::mem::take(pieces));
                if held.id != *id {
                    let problem = "a snapshot whose digest does not match, expected a match";
                    return Err((place, problem.to_owned()));
                }
                found = Some((*first, held));
                current = None;
            }
        }
    }
    Ok((found, current))
}
