//! The state of batches, listings and writes to keys with siblings.

use std::collections::BTreeMap;

use cluster::{NodeId, RequestId, Timestamp};

use crate::config::Guarantee;
use crate::coordinator::operation::Shared;
use crate::layout::ring::Place;
use crate::level::Needed;
use crate::version::{Entry, Key, Version};

/// The requests that will start at the end of the current input batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batches {
    pub(super) waiting: Vec<Batch>,
    pub(super) count: usize,
}

/// Requests that will form a single operation.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub(super) place: Place,
    pub(super) terms: Terms,
    pub(super) requests: Vec<Shared>,
    pub(super) bytes: usize,
}

/// The quorums and the guarantee of a request. Only requests with equal terms share a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Terms {
    pub(crate) needs: Needs,
    pub(crate) guarantee: Guarantee,
}

/// The quorums that a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    Write {
        /// The quorum for the version query.
        query: Needed,
        /// The quorum that must acknowledge the write.
        store: Needed,
    },
    /// A write to a last-write-wins key, which needs no version query.
    Latest { store: Needed },
    Read {
        needed: Needed,
        /// The quorum that must hold the version before the read returns it, or `None` if the read does not write back.
        carriers_needed: Option<Needed>,
    },
}

/// The parameters of a listing request.
#[derive(Clone, Debug, Hash)]
pub(super) struct Wanted {
    pub(super) prefix: Key,
    pub(super) after: Option<Key>,
    pub(super) max: usize,
}

/// One node's reply: its keys in sorted order, each with its version and whether it has a value.
#[derive(Clone, Debug, Hash)]
pub(super) struct Page {
    pub(super) keys: Vec<(Key, Version, bool)>,
    pub(super) is_last: bool,
}

/// A listing request in progress.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub(super) request: RequestId,
    pub(super) wanted: Wanted,
    pub(super) pages: BTreeMap<NodeId, Page>,
    pub(super) deadline: Timestamp,
}

/// A coordinator's writes that a read quorum could miss.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct OwnWrites {
    pub(super) by_key: BTreeMap<Key, Own>,
    /// The total size of the `last` states in `by_key`.
    pub(super) bytes: usize,
}

/// The coordinator's own writes to one key.
#[derive(Clone, Debug, Hash)]
pub(super) struct Own {
    /// The state stored by the most recent write, which knows all earlier own writes.
    pub(super) last: Entry,
    /// Whether every read quorum is guaranteed to find `last`.
    pub(super) is_found: bool,
    pub(super) under_way: usize,
}
