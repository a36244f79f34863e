//! Node ids, request ids and cluster membership.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The id of a node. An id is unique within a cluster and is never reused for another node.
///
/// Prints as `n1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(u32);

crate::impl_number!(NodeId(u32), "n{}");

/// Parses an id that is written as `1` or `n1`.
impl std::str::FromStr for NodeId {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        let text = text.trim();
        let number = text.trim_prefix(['n', 'N']).parse();
        let expected = "a node's number, such as 1";
        number.map(Self).map_err(|_| InvalidConfig::new("id", format_args!("{text:?}"), expected))
    }
}

/// The id of a request, unique within a single incarnation of a node.
///
/// Do not store this id or send it to other nodes. Each process counts from the start, so the same id can refer to
/// different requests. To forward a request, identify it by a counter of the node's own, the node's id, and a value
/// that changes at every boot ([`Boot::seed`](crate::Boot::seed)).
///
/// The id consists of a client number (upper 24 bits) and a per-client counter (lower 40 bits), so clients can allocate
/// ids without coordination. Prints as `r3.17`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(u64);

impl RequestId {
    const COUNT_BITS: u32 = 40;
    /// The greatest client number.
    pub const CLIENT_MAX: u32 = (1 << 24) - 1;
    /// The greatest counter value, enough for a million requests per second for twelve days.
    pub const COUNT_MAX: u64 = (1 << Self::COUNT_BITS) - 1;

    /// Creates the id of request number `count` of client `client`.
    ///
    /// # Panics
    /// Panics if `client` exceeds [`RequestId::CLIENT_MAX`] or `count` exceeds [`RequestId::COUNT_MAX`].
    pub const fn new(client: u32, count: u64) -> Self {
        assert!(client <= Self::CLIENT_MAX && count <= Self::COUNT_MAX);
        Self((client as u64) << Self::COUNT_BITS | count)
    }

    /// Returns the id `count` positions after this id. An overflow of the counter carries into the client number.
    pub(crate) const fn after(self, count: u64) -> Self {
        Self(self.0 + count)
    }

    pub(crate) fn following(self) -> impl Iterator<Item = Self> {
        (0..).map(move |count| self.after(count))
    }

    /// Returns the client number.
    pub const fn client(self) -> u32 {
        (self.0 >> Self::COUNT_BITS) as u32
    }

    /// Returns the per-client counter.
    pub const fn count(self) -> u64 {
        self.0 & Self::COUNT_MAX
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}.{}", self.client(), self.count())
    }
}

/// The nodes of a cluster, in ascending order of id.
///
/// [`Members::new`] guarantees that the list is not empty, has no duplicates, and has at most [`Members::MAX`] nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Members(Vec<NodeId>);

impl Members {
    /// The maximum number of nodes in a cluster.
    pub const MAX: usize = 1024;

    /// Creates a member list from `nodes`, which may be in any order.
    ///
    /// # Errors
    /// Returns [`InvalidConfig`] for the field `members` if `nodes` is empty, is too long or contains a duplicate.
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Result<Self, InvalidConfig> {
        let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
        nodes.sort_unstable();
        Self::check_count(nodes.len())?;
        if let Some(twice) = nodes.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(InvalidConfig::new("members", twice[0], "each node once"));
        }
        Ok(Self(nodes))
    }

    /// Creates the member list `n1` to `n<count>`.
    ///
    /// # Errors
    /// See [`Members::new`].
    pub fn first(count: usize) -> Result<Self, InvalidConfig> {
        Self::check_count(count)?;
        Self::new((1..).take(count).map(NodeId::new))
    }

    fn check_count(count: usize) -> Result<(), InvalidConfig> {
        if (1..=Self::MAX).contains(&count) {
            return Ok(());
        }
        Err(InvalidConfig::new("members", count, format!("between 1 and {} nodes", Self::MAX)))
    }

    /// Returns the number of members, which is never zero.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the size of the smallest majority.
    pub fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }

    /// Returns `true` if `node` is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.index_of(node).is_some()
    }

    /// Returns the index of `node` in ascending order, if `node` is a member.
    #[inline]
    pub fn index_of(&self, node: NodeId) -> Option<usize> {
        // Fast path: most clusters have consecutive ids.
        let place = node.0.wrapping_sub(self.0[0].0) as usize;
        if self.0.get(place) == Some(&node) {
            return Some(place);
        }
        self.0.binary_search(&node).ok()
    }

    /// Returns all members in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = NodeId> + ExactSizeIterator + Clone + '_ {
        self.0.iter().copied()
    }

    /// Returns all members except `node`, in ascending order.
    pub fn others(&self, node: NodeId) -> impl DoubleEndedIterator<Item = NodeId> + Clone + '_ {
        self.iter().filter(move |&other| other != node)
    }

    /// Returns all members as a sorted slice.
    pub fn as_slice(&self) -> &[NodeId] {
        &self.0
    }
}

/// The error returned for an invalid configuration, with the field, its value and the expected value.
///
/// Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {value}, expected {expected}")]
pub struct InvalidConfig {
    /// The name of the invalid field or parameter.
    pub field: &'static str,
    /// The invalid value.
    pub value: String,
    /// A description of the valid values.
    pub expected: String,
}

impl InvalidConfig {
    /// Creates an error for a `field` that has `value` instead of `expected`.
    pub fn new(field: &'static str, value: impl fmt::Display, expected: impl Into<String>) -> Self {
        Self { field, value: value.to_string(), expected: expected.into() }
    }
}
