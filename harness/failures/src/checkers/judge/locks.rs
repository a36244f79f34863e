//! Checks the periods in which clients held locks, and the writes that the protected resources accepted.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Timestamp;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::{Access, Call, End, History, Hold};
use crate::operations::{Op, Outcome, Refusal};

pub(super) fn judge(history: &History) -> Vec<Violation> {
    let mut locks: BTreeMap<u32, Vec<Hold>> = BTreeMap::new();
    for hold in &history.holds {
        locks.entry(hold.lock).or_default().push(*hold);
    }
    let mut violations = Vec::new();
    for holds in locks.values_mut() {
        holds.sort_by_key(|hold| (hold.granted, hold.token));
        violations.extend(overlap(holds, Guarantee::MutualExclusion, |hold| hold.believed_until));
        violations.extend(overlap(holds, Guarantee::LeaseExclusion, valid_until));
        violations.extend(token_order(holds));
        violations.extend(arrival_order(holds));
    }
    violations.extend(stale_inspection(&history.calls, &history.holds));
    violations.extend(rejected_renewal(&history.calls, &history.holds));
    violations.extend(held_twice(&history.calls));
    violations.extend(refused_holder(&history.accesses));
    violations.extend(shared_token(&history.accesses));
    violations
}

/// Returns the time at which the lease expired or the client gave up the lock, whichever came first.
fn valid_until(hold: &Hold) -> Timestamp {
    hold.lease_until.min(hold.believed_until)
}

/// Finds two clients that held the same lock at the same time. `holds` must be sorted by grant time.
fn overlap(
    holds: &[Hold],
    guarantee: Guarantee,
    until: impl Fn(&Hold) -> Timestamp,
) -> Option<Violation> {
    let mut longest: Option<&Hold> = None;
    for hold in holds {
        if let Some(before) = longest
            && before.owner != hold.owner
            && until(before) > hold.granted
            && until(hold) > hold.granted
        {
            let what = format!(
                "lock {}: client {} (token {}) held it until {:?}, client {} (token {}) since {:?}",
                hold.lock,
                before.owner,
                before.token,
                until(before),
                hold.owner,
                hold.token,
                hold.granted,
            );
            return Some(Violation::new(guarantee, what));
        }
        if longest.is_none_or(|longest| until(longest) < until(hold)) {
            longest = Some(hold);
        }
    }
    None
}

/// Checks that a lock requested after another grant had reached its client has a greater token than that grant. The
/// exception is a client whose release was lost, which may still hold the lock under the same token. `holds` must be
/// sorted by grant time.
///
/// A grant that reaches its client late, because the sending node was paused, is not a violation. Its lease has expired
/// by then, and the resource rejects its token.
fn token_order(holds: &[Hold]) -> Option<Violation> {
    let mut by_asking: Vec<&Hold> = holds.iter().collect();
    by_asking.sort_by_key(|hold| hold.asked);
    let mut granted = holds.iter().peekable();
    let mut greatest: Option<&Hold> = None;
    for hold in by_asking {
        while let Some(before) = granted.next_if(|it| it.granted < hold.asked) {
            if greatest.is_none_or(|greatest| greatest.token < before.token) {
                greatest = Some(before);
            }
        }
        let regained = |before: &Hold| before.token == hold.token && before.owner == hold.owner;
        if let Some(before) = greatest
            && before.token >= hold.token
            && !regained(before)
        {
            let what = format!(
                "lock {}: token {} of client {}, asked for at {:?}, does not exceed token {} of \
                 client {}",
                hold.lock, hold.token, hold.owner, hold.asked, before.token, before.owner,
            );
            return Some(Violation::new(Guarantee::FencedMutualExclusion, what));
        }
    }
    None
}

/// Checks that, among the clients that waited, an earlier request got a lower token.
fn arrival_order(holds: &[Hold]) -> Option<Violation> {
    let mut waited: Vec<&Hold> = holds.iter().filter(|hold| hold.waited).collect();
    waited.sort_by_key(|hold| hold.token);
    let (first, second) =
        waited.iter().zip(waited.iter().skip(1)).find(|(a, b)| a.arrival > b.arrival)?;
    let what = format!(
        "lock {}: client {} (request {}) was served before client {} (request {})",
        first.lock, first.owner, first.arrival, second.owner, second.arrival,
    );
    Some(Violation::new(Guarantee::FirstComeFirstServed, what))
}

/// Checks for stale `Inspect` replies. A reply must not name a holder older than the last grant delivered before the
/// call, and must not report the lock as free while a lease is valid.
fn stale_inspection(calls: &[Call], holds: &[Hold]) -> Option<Violation> {
    for call in calls {
        let (Op::Inspect { lock }, End::Done(Outcome::Holder { token })) = (&call.op, &call.end)
        else {
            continue;
        };
        let known = |hold: &&Hold| hold.lock == *lock && hold.granted < call.invoked;
        let Some(token) = token else {
            let outlasts = |hold: &&Hold| valid_until(hold) > call.returned;
            if let Some(hold) = holds.iter().filter(known).find(outlasts) {
                let what = format!(
                    "lock {lock}: {} reported it free at {:?}, but client {} held it by token {} from \
                     {:?} to {:?}",
                    call.node,
                    call.returned,
                    hold.owner,
                    hold.token,
                    hold.granted,
                    valid_until(hold),
                );
                return Some(Violation::new(Guarantee::Linearizability, what));
            }
            continue;
        };
        if let Some(later) = holds.iter().filter(known).find(|hold| hold.token > *token) {
            let what = format!(
                "lock {lock}: {} named token {token} as the holder's at {:?}, but client {} was \
                 granted token {} at {:?}, before the request",
                call.node, call.returned, later.owner, later.token, later.granted,
            );
            return Some(Violation::new(Guarantee::Linearizability, what));
        }
    }
    None
}

/// Checks that the renewal of a valid lease is never rejected with `NotHolder`.
fn rejected_renewal(calls: &[Call], holds: &[Hold]) -> Option<Violation> {
    for call in calls {
        let (Op::Renew { lock, owner, token, .. }, End::Refused(Refusal::NotHolder)) =
            (&call.op, &call.end)
        else {
            continue;
        };
        let is_it = |hold: &&Hold| (hold.lock, hold.owner, hold.token) == (*lock, *owner, *token);
        if let Some(hold) = holds.iter().filter(is_it).find(|it| it.lease_until > call.returned) {
            let what = format!(
                "lock {lock}: {} told client {owner} at {:?} that it is not the holder, but its lease with \
                 token {token} was valid until {:?}",
                call.node, call.returned, hold.lease_until,
            );
            return Some(Violation::new(Guarantee::Linearizability, what));
        }
    }
    None
}

/// Checks that a client has no holds left after one acquire (with any number of retries) and one release. Clients with
/// an earlier call of unknown outcome are exempt.
fn held_twice(calls: &[Call]) -> Option<Violation> {
    let mut by_begin: Vec<&Call> = calls.iter().collect();
    by_begin.sort_by_key(|call| call.invoked);
    let mut unsure: BTreeSet<(u32, u32)> = BTreeSet::new();
    for call in by_begin {
        let (Op::Acquire { lock, owner, .. } | Op::Release { lock, owner, .. }) = &call.op else {
            continue;
        };
        let is_release = matches!(call.op, Op::Release { .. });
        match &call.end {
            // After a failed release or a call with an unknown outcome, the client may still hold the lock.
            End::Unknown | End::Refused(Refusal::Unknown) => {
                unsure.insert((*lock, *owner));
            }
            End::Refused(Refusal::NotLeader(_) | Refusal::Unavailable) if is_release => {
                unsure.insert((*lock, *owner));
            }
            End::Done(Outcome::Released { holds_left: left @ 1.. })
                if !unsure.contains(&(*lock, *owner)) =>
            {
                let what = format!(
                    "lock {lock}: client {owner} acquired it once and released it at {:?}, but is reported \
                     to hold it {left} more times",
                    call.returned,
                );
                return Some(Violation::new(Guarantee::ExactlyOnce, what));
            }
            End::Done(_) | End::Refused(_) => {}
        }
    }
    None
}

/// Finds a client with a valid lease that the resource rejected. This means that another client held the lock at the
/// same time, or received a greater token earlier.
fn refused_holder(accesses: &[Access]) -> Option<Violation> {
    let refused = accesses.iter().find(|access| !access.accepted && access.lease_valid)?;
    let what = format!(
        "lock {}: the resource refused token {} of client {} at {:?}, whose lease was valid",
        refused.lock, refused.token, refused.owner, refused.at,
    );
    Some(Violation::new(Guarantee::FencedMutualExclusion, what))
}

/// Finds two clients that the resource accepted under the same token, and so could not distinguish.
fn shared_token(accesses: &[Access]) -> Option<Violation> {
    let mut owners: BTreeMap<(u32, u64), u32> = BTreeMap::new();
    for access in accesses.iter().filter(|access| access.accepted) {
        let first = *owners.entry((access.lock, access.token)).or_insert(access.owner);
        if first != access.owner {
            let what = format!(
                "lock {}: the resource accepted clients {first} and {} under token {}",
                access.lock, access.owner, access.token,
            );
            return Some(Violation::new(Guarantee::FencedMutualExclusion, what));
        }
    }
    None
}
