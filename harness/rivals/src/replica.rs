//! The request types and the state machine that all reference implementations share.

use std::collections::BTreeMap;
use std::hash::Hash;

use cluster::{Digest, Node, Redirect};
use failures::operations::{Answer, Op, Refusal};
use serde::{Deserialize, Serialize};

/// A client request to a reference implementation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Ask {
    /// A linearizable read of a register.
    Read {
        /// The key of the register.
        key: u32,
    },
    /// A write to a register.
    Write(Write),
    /// A request for the log that the node has applied.
    Committed,
}

/// A write to a register.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Write {
    /// The key of the register.
    pub key: u32,
    /// The value to write.
    pub value: u64,
}

impl Write {
    /// The length in bytes of the output of [`Write::to_bytes`].
    pub const LEN: usize = 12;

    /// Encodes the write for a log that stores raw bytes.
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..4].copy_from_slice(&self.key.to_le_bytes());
        bytes[4..].copy_from_slice(&self.value.to_le_bytes());
        bytes
    }

    /// Decodes the output of [`Write::to_bytes`]. Returns `None` if `bytes` has the wrong length.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (key, value) = bytes.split_first_chunk()?;
        let value = u64::from_le_bytes(value.try_into().ok()?);
        Some(Self { key: u32::from_le_bytes(*key), value })
    }
}

/// Converts `op` into a request for a reference implementation.
pub fn ask(op: &Op) -> Ask {
    match *op {
        Op::Read { key, .. } => Ask::Read { key },
        Op::Write { key, value, .. } => Ask::Write(Write { key, value }),
        Op::Committed => Ask::Committed,
        Op::Lead
        | Op::Open
        | Op::Change(_)
        | Op::Inspect { .. }
        | Op::Acquire { .. }
        | Op::Renew { .. }
        | Op::Release { .. } => {
            unreachable!("a register workload sends only register operations")
        }
    }
}

/// Returns the redirect that `answer` contains, if any.
pub fn redirect(answer: &Answer) -> Option<Redirect> {
    match answer {
        Err(Refusal::NotLeader(to)) => Some(Redirect { to: *to }),
        Ok(_)
        | Err(Refusal::Unavailable | Refusal::Busy | Refusal::NotHolder | Refusal::Unknown) => None,
    }
}

/// One node's copy of the registers, with a digest of every applied entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Replica {
    pub(crate) life: u64,
    values: BTreeMap<u32, u64>,
    pub(crate) applied: Vec<u64>,
}

impl Replica {
    /// Creates an empty replica. `life` must differ between boots, so that the monitor can detect that the log is being
    /// reapplied.
    pub fn new(life: u64) -> Self {
        Self { life, ..Self::default() }
    }

    /// Applies a committed entry. `place` identifies the entry, for example by term and index. `write` is `None` if the
    /// entry does not affect the state machine.
    pub fn apply(&mut self, place: impl Hash, write: Option<Write>) {
        self.applied.push(Digest::of(&(place, write)));
        if let Some(Write { key, value }) = write {
            self.values.insert(key, value);
        }
    }

    /// Returns the value of register `key`.
    pub fn read(&self, key: u32) -> Option<u64> {
        self.values.get(&key).copied()
    }

    /// Returns the digests of all applied entries, in log order.
    pub fn log(&self) -> &[u64] {
        &self.applied
    }
}

/// A reference implementation that implements [`Node`].
pub trait RivalNode: Node<Request = Ask, Response = Answer> {
    /// Returns the node's replica of the registers.
    fn replica(&self) -> &Replica;
}
