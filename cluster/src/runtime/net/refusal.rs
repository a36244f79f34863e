//! The reasons for refusing or losing a connection.

use std::{fmt, io};

/// The error for a connection that was refused or closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {detail}")]
pub struct Refused {
    /// The category of the refusal.
    pub reason: Reason,
    /// A human-readable description of the problem.
    pub detail: String,
}

impl Refused {
    pub(crate) fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }
}

/// The category of a refusal. The discriminants are part of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// The received data does not belong to this wire protocol.
    Foreign = 1,
    /// The other side uses a different version of the wire protocol.
    Version = 2,
    /// The other side belongs to another cluster, or has different [settings](crate::Node::settings).
    Cluster = 3,
    /// The other side expected to reach a different node at this address.
    Address = 4,
    /// The other side identifies as a node that is not a member of this cluster.
    Stranger = 5,
    /// The other side is an outdated or duplicate incarnation of a node. It runs on a copy of the node's disk, or is a
    /// process that was presumed dead.
    Incarnation = 6,
    /// The other side's certificate is not acceptable. See `Tls`.
    Certificate = 7,
    /// The other side sent invalid data: a wrong checksum, an unknown or unexpected frame kind, or an undecodable body.
    Garbled = 8,
    /// The other side announced a frame that exceeds the size limit.
    TooLong = 9,
    /// The other side did not complete the handshake or a frame in time.
    Silent = 10,
    /// The limit on connected clients or on pending handshakes has been reached.
    Full = 11,
    /// The buffer budget is exhausted. See [`Limits::memory_max`](super::Limits::memory_max).
    Overloaded = 12,
    /// The same node has opened a newer connection.
    Replaced = 13,
    /// The other side runs a different protocol. For example, a `dlock` client has connected to a `bully` node.
    Pattern = 14,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 14] = [
        Self::Foreign,
        Self::Version,
        Self::Cluster,
        Self::Address,
        Self::Stranger,
        Self::Incarnation,
        Self::Certificate,
        Self::Garbled,
        Self::TooLong,
        Self::Silent,
        Self::Full,
        Self::Overloaded,
        Self::Replaced,
        Self::Pattern,
    ];

    pub(crate) fn of(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == code)
    }

    /// Returns `true` if the refusal persists until either side is reconfigured.
    pub(crate) const fn is_lasting(self) -> bool {
        match self {
            Self::Foreign
            | Self::Version
            | Self::Cluster
            | Self::Address
            | Self::Certificate
            | Self::Pattern => true,
            Self::Stranger
            | Self::Incarnation
            | Self::Garbled
            | Self::TooLong
            | Self::Silent
            | Self::Full
            | Self::Overloaded
            | Self::Replaced => false,
        }
    }

    /// Returns the name used in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Foreign => "foreign",
            Self::Version => "version",
            Self::Cluster => "cluster",
            Self::Address => "address",
            Self::Stranger => "stranger",
            Self::Incarnation => "incarnation",
            Self::Certificate => "certificate",
            Self::Garbled => "garbled",
            Self::TooLong => "too-long",
            Self::Silent => "silent",
            Self::Full => "full",
            Self::Overloaded => "overloaded",
            Self::Replaced => "replaced",
            Self::Pattern => "pattern",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("refused: {}", .0.detail)]
    Refused(#[from] Refused),
}
