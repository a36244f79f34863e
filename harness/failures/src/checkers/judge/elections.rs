//! Checks for two leaders in an epoch, split brain and overlapping leadership leases, based on the leaders' replies.

use std::collections::BTreeMap;

use cluster::{Epoch, NodeId, Timestamp};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::{Call, End};
use crate::operations::Outcome;

/// A call in which a node replied that it is the leader.
struct Claim<'a> {
    epoch: Epoch,
    /// The time until which the client may act as leader, if the reply granted a lease.
    valid_until: Option<Timestamp>,
    call: &'a Call,
}

pub(super) fn judge(calls: &[Call]) -> Vec<Violation> {
    let claims: Vec<Claim<'_>> = calls.iter().filter_map(claim).collect();
    let broken = [two_in_one_epoch(&claims), two_at_once(&claims), two_leads(&claims)];
    broken.into_iter().flatten().collect()
}

fn claim(call: &Call) -> Option<Claim<'_>> {
    match call.end {
        End::Done(Outcome::Leading(epoch)) => Some(Claim { epoch, valid_until: None, call }),
        End::Done(Outcome::Lead { epoch, valid_for }) => {
            Some(Claim { epoch, valid_until: Some(call.invoked + valid_for), call })
        }
        End::Done(_) | End::Refused(_) | End::Unknown => None,
    }
}

fn two_in_one_epoch(claims: &[Claim<'_>]) -> Option<Violation> {
    let mut leaders: BTreeMap<Epoch, NodeId> = BTreeMap::new();
    for Claim { epoch, call, .. } in claims {
        let first = *leaders.entry(*epoch).or_insert(call.node);
        if first != call.node {
            let what = format!("{first} and {} both led in {epoch}", call.node);
            return Some(Violation::new(Guarantee::ElectionSafety, what));
        }
    }
    None
}

/// Finds a leader that acted after the leader of a later epoch had acted.
///
/// Epochs increase with true time, so the earlier leader was in office throughout and both led at once, regardless of
/// clocks. The check is sound, but misses a split brain that no client observed.
fn two_at_once(claims: &[Claim<'_>]) -> Option<Violation> {
    let mut by_return: Vec<&Claim<'_>> = claims.iter().collect();
    by_return.sort_by_key(|claim| claim.call.returned);
    let mut by_call: Vec<&Claim<'_>> = claims.iter().collect();
    by_call.sort_by_key(|claim| claim.call.invoked);
    let mut returned = by_return.into_iter().peekable();
    let mut latest: Option<&Claim<'_>> = None;
    for claim in by_call {
        while let Some(before) = returned.next_if(|it| it.call.returned < claim.call.invoked) {
            if latest.is_none_or(|latest| latest.epoch < before.epoch) {
                latest = Some(before);
            }
        }
        if let Some(later) = latest.filter(|later| later.epoch > claim.epoch) {
            let what = format!(
                "{} led in {} at {:?}, and after that {} still led in {}",
                later.call.node, later.epoch, later.call.returned, claim.call.node, claim.epoch,
            );
            return Some(Violation::new(Guarantee::NoSplitBrain, what));
        }
    }
    None
}

/// Finds overlapping leadership leases that were granted by different nodes.
fn two_leads(claims: &[Claim<'_>]) -> Option<Violation> {
    let lead = |claim: &Claim<'_>| Some((claim.call.returned, claim.valid_until?, claim.call.node));
    let mut leads: Vec<_> = claims.iter().filter_map(lead).collect();
    leads.retain(|(granted, until, _)| until > granted);
    leads.sort_unstable();
    let mut longest: Option<(Timestamp, NodeId)> = None;
    for (granted, until, node) in leads {
        if let Some((before, other)) = longest
            && other != node
            && before > granted
        {
            let both = before.min(until).since(granted);
            let what = format!(
                "since {granted:?} two clients could lead at once, with leases from {other} and \
                 {node}, for {both:?}",
            );
            return Some(Violation::new(Guarantee::LeaseExclusion, what));
        }
        longest = longest.max(Some((until, node)));
    }
    None
}
