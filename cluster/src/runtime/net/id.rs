//! Cluster names and node incarnations.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{InvalidConfig, NodeId};

/// The name of a cluster, which prevents nodes and clients from connecting to the wrong cluster by mistake.
///
/// A name consists of 1 to 63 characters from `a` to `z`, `0` to `9` and `-`, with no `-` at either end. It can
/// therefore be part of a host name in a certificate (see `Tls`). A name that is a number, such as `2024` or `0x1f`,
/// cannot be used with TLS.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterId(String);

impl ClusterId {
    const LENGTH_MAX: usize = 63;

    /// Validates `name` and creates a cluster id.
    ///
    /// # Errors
    /// Returns [`InvalidConfig`] for the field `cluster` if the name is invalid.
    pub fn new(name: impl Into<String>) -> Result<Self, InvalidConfig> {
        let name = name.into();
        let plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let sound = (1..=Self::LENGTH_MAX).contains(&name.len())
            && name.bytes().all(plain)
            && !name.starts_with('-')
            && !name.ends_with('-');
        if sound {
            return Ok(Self(name));
        }
        let shown: String = name.chars().take(Self::LENGTH_MAX).collect();
        let expected = "1 to 63 of a-z, 0-9 and -, with no - at either end";
        Err(InvalidConfig::new("cluster", format_args!("{shown:?}"), expected))
    }

    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the host name for which the certificate of `node` must be valid, such as `n1.orders`.
    pub fn host_of(&self, node: NodeId) -> String {
        format!("{node}.{self}")
    }
}

impl TryFrom<String> for ClusterId {
    type Error = InvalidConfig;

    fn try_from(name: String) -> Result<Self, InvalidConfig> {
        Self::new(name)
    }
}

impl FromStr for ClusterId {
    type Err = InvalidConfig;

    fn from_str(name: &str) -> Result<Self, InvalidConfig> {
        Self::new(name)
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> Self {
        id.0
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A number that increases with every start of a node. Prints as `b7`.
///
/// The number is stored in the data directory. A new directory starts at the current wall-clock time, so a node that
/// has lost its directory still gets a higher number than before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(u64);

crate::impl_number!(Incarnation(u64), "b{}");

impl Incarnation {
    /// Returns the incarnation for a node without stored state: the Unix time in milliseconds. This exceeds all earlier
    /// incarnations unless the clock has gone backwards.
    pub(crate) fn first() -> Self {
        let since = platform::unix_time();
        Self(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the next incarnation, saturating at the maximum.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
