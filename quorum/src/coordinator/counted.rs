//! The replies that a coordinator has counted, for the checks of the invariants.

use crate::coordinator::Coordinator;
use crate::coordinator::operation::Phase;
use crate::coordinator::proposal::Step;
use crate::env::Common;
use crate::layout::ring::Place;
use crate::level::{Needed, Tally};
use crate::version::{Key, Version};

/// The replicas that have confirmed a version of a key.
pub(crate) struct Counted<'a> {
    pub(crate) key: &'a Key,
    pub(crate) place: Place,
    pub(crate) version: Version,
    /// Whether the replicas have only promised the version, as a ballot.
    pub(crate) is_promise: bool,
    pub(crate) replicas: Tally,
    /// The quorum that the client was told of, once it has its reply.
    pub(crate) reported: Option<Needed>,
}

impl Coordinator {
    /// Returns the confirmations of all writes and ballots in progress.
    pub(crate) fn counted<'a>(&'a self, env: &Common) -> Vec<Counted<'a>> {
        let mut counted = Vec::new();
        for (_, operation) in self.operations.iter() {
            if let Phase::Store { needed, entry, acked, .. }
            | Phase::WriteBack { needed, entry, acked, .. } = &operation.phase
            {
                counted.extend(operation.written(entry).map(|(key, entry)| Counted {
                    key,
                    place: operation.place,
                    version: entry.version,
                    is_promise: false,
                    replicas: *acked,
                    reported: operation.request.is_none().then_some(*needed),
                }));
            }
        }
        for proposal in self.cells.proposals.values() {
            let (version, is_promise, replicas) = match &proposal.step {
                Step::Pause => continue,
                Step::Ask { ballot, heard, .. } => (*ballot, true, *heard),
                Step::Propose { entry, acked, .. } => (entry.version, false, *acked),
            };
            // A repair has no client, and only the current layout decides on the next one.
            let is_answered = proposal.request.is_none() && proposal.has_turn && !is_promise;
            let reported =
                (is_answered && proposal.key.layout_number().is_none()).then(|| env.majority());
            let (key, place) = (&proposal.key, proposal.place);
            counted.push(Counted { key, place, version, is_promise, replicas, reported });
        }
        counted
    }
}
