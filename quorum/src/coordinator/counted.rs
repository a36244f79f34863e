//! The replies that a coordinator has counted, for the checks of the invariants.

use crate::coordinator::Coordinator;
use crate::coordinator::operation::{Operation, Phase};
use crate::coordinator::proposal::{Proposal, Step};
use crate::env::Common;
use crate::layout::ring::Place;
use crate::level::{Needed, Tally};
use crate::version::{Key, OpId, Version};

/// The replicas that an operation counts for a claim about a key.
#[derive(Clone, Copy)]
pub(crate) struct Counted<'a> {
    pub(crate) op: OpId,
    pub(crate) key: &'a Key,
    pub(crate) place: Place,
    pub(crate) claim: Claim,
    pub(crate) replicas: Tally,
    /// Whether a client still waits for the operation.
    pub(crate) is_awaited: bool,
    /// The quorum that the client was told of, once it has its reply.
    pub(crate) reported: Option<Needed>,
}

/// The meaning of a counted reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The replica has replied to a read or a query.
    Replied,
    /// The replica has stored this version, or a later one. For a cell, it has accepted the ballot.
    Stored(Version),
    /// The replica has promised this ballot, or a later one.
    Promised(Version),
}

impl Coordinator {
    /// Returns the replies that all operations and proposals in progress have counted.
    pub(crate) fn counted<'a>(&'a self, env: &Common) -> Vec<Counted<'a>> {
        let mut counted = Vec::new();
        for (count, operation) in self.operations.iter() {
            add_operation(env.op_id(count), operation, &mut counted);
        }
        for proposal in self.cells.proposals.values() {
            add_proposal(env, proposal, &mut counted);
        }
        counted.retain(|it| it.replicas.count() > 0 || it.reported.is_some());
        counted
    }
}

fn add_operation<'a>(op: OpId, operation: &'a Operation, counted: &mut Vec<Counted<'a>>) {
    let Operation { key, place, request, .. } = operation;
    let is_awaited = request.is_some();
    let mut add = |key, claim, replicas, needed: Option<Needed>| {
        let reported = needed.filter(|_| !is_awaited);
        counted.push(Counted { op, key, place: *place, claim, replicas, is_awaited, reported });
    };
    match &operation.phase {
        Phase::Clocks { .. } => {}
        Phase::Query { replied, .. } => add(key, Claim::Replied, *replied, None),
        Phase::Gather { replies, .. } => add(key, Claim::Replied, replies.replied, None),
        Phase::Read { needed, replies, .. } => {
            add(key, Claim::Replied, replies.replied, Some(*needed));
            let version = replies.best.version;
            add(key, Claim::Stored(version), replies.carriers(version), None);
        }
        Phase::ReadMany { needed, replied, .. } => {
            for read in operation.reads() {
                add(&read.key, Claim::Stored(read.entry.version), *replied, Some(*needed));
            }
        }
        Phase::Store { needed, entry, acked, .. }
        | Phase::WriteBack { needed, entry, acked, .. } => {
            for (key, entry) in operation.written(entry) {
                add(key, Claim::Stored(entry.version), *acked, Some(*needed));
            }
        }
    }
}

fn add_proposal<'a>(env: &Common, proposal: &'a Proposal, counted: &mut Vec<Counted<'a>>) {
    let Proposal { count, key, place, request, .. } = proposal;
    let (op, is_awaited) = (env.op_id(*count), request.is_some());
    let mut add = |claim, replicas, reported| {
        counted.push(Counted { op, key, place: *place, claim, replicas, is_awaited, reported });
    };
    match &proposal.step {
        Step::Pause => {}
        Step::Ask { ballot, heard, best, carriers, .. } => {
            add(Claim::Promised(*ballot), *heard, None);
            add(Claim::Stored(best.version), *carriers, None);
        }
        Step::Propose { entry, acked, .. } => {
            // A repair has no client, and only the current layout decides on the next one.
            let is_reported = !is_awaited && proposal.has_turn && key.layout_number().is_none();
            add(Claim::Stored(entry.version), *acked, is_reported.then(|| env.majority()));
        }
    }
}
