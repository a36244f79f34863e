//! Log events for operators, emitted through `tracing` with the target `raft`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use cluster::NodeId;
pub(crate) use tracing::Span;
use tracing::{debug, debug_span, info, warn};

use super::Kind;
use crate::{CallError, Event, MemberStatus};

/// The latency at which a successful call is logged as slow.
const SLOW: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about slow or failed calls of one kind. An outage affects every call.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// The time of the last warning for each kind of call, and for whether it had failed.
#[derive(Default)]
pub(super) struct Warnings(Mutex<BTreeMap<(usize, bool), Instant>>);

impl Warnings {
    /// Returns `true` if such a warning is due, and then starts the next interval.
    fn admit(&self, kind: Kind, has_failed: bool) -> bool {
        let (mut times, now) = (platform::sync::lock(&self.0), platform::now());
        let key = (kind as usize, has_failed);
        let is_due = times.get(&key).is_none_or(|&at| at + WARNING_INTERVAL <= now);
        times.extend(is_due.then_some((key, now)));
        is_due
    }
}

pub(super) fn on_event(group: &str, node: NodeId, event: &Event) {
    match event {
        Event::ElectedLeader { term } => {
            info!(target: "raft", group, %node, term = term.get(), "elected leader");
        }
        Event::SteppedDown { term } => {
            info!(target: "raft", group, %node, term = term.get(), "stepped down");
        }
        Event::Follows { leader, term } => {
            debug!(target: "raft", group, %node, %leader, term = term.get(), "follows");
        }
        Event::SnapshotTaken { upto } => {
            debug!(target: "raft", group, %node, upto = upto.get(), "snapshot taken");
        }
        Event::SnapshotUnreadable { upto } => {
            let upto = upto.get();
            let message = "snapshot skipped, so the log keeps growing: the state machine or an output cannot be encoded and decoded";
            warn!(target: "raft", group, %node, upto, "{message}");
        }
        Event::SnapshotInstalled { upto } => {
            info!(target: "raft", group, %node, upto = upto.get(), "snapshot installed");
        }
        Event::SnapshotRefused { upto, reason } => {
            let upto = upto.get();
            warn!(target: "raft", group, %node, upto, %reason, "cannot restore the leader's snapshot");
        }
    }
}

/// Logs that a node has become unreachable with `error`, or reachable again if `error` is `None`.
pub(super) fn on_reachability(group: &str, node: NodeId, error: Option<&CallError>) {
    match error {
        None => info!(target: "raft", group, %node, "up"),
        Some(error) => warn!(target: "raft", group, %node, %error, "does not answer"),
    }
}

pub(super) fn on_member_status(group: &str, node: NodeId, recognition: MemberStatus) {
    match recognition {
        MemberStatus::Voter => debug!(target: "raft", group, %node, "has a vote"),
        MemberStatus::Guest => {
            info!(target: "raft", group, %node, "has no vote until it is added as a voter");
        }
        MemberStatus::Awaited => {
            info!(target: "raft", group, %node, "waiting for contact with all initial voters");
        }
        MemberStatus::Replaced => {
            warn!(target: "raft", group, %node, "has lost its disk: no vote until it is renewed; if there is no leader after `recover`, repeat it without this node; after `restore`, repeat each step with empty directories");
        }
    }
}

/// Creates the span of a call, as a child of the caller's span.
pub(super) fn span(group: &str, kind: Kind) -> Span {
    debug_span!(target: "raft", "call", group, call = %kind)
}

/// Logs a call that failed or was slow.
pub(super) fn ended(
    group: &str,
    warnings: &Warnings,
    kind: Kind,
    error: Option<&CallError>,
    elapsed: Duration,
) {
    let elapsed_ms = elapsed.as_millis() as u64;
    match error {
        None if elapsed < SLOW => {}
        None if warnings.admit(kind, false) => {
            warn!(target: "raft", group, call = %kind, elapsed_ms, "slow call");
        }
        None => debug!(target: "raft", group, call = %kind, elapsed_ms, "slow call"),
        // These errors come in bursts, so they are logged at debug level and tracked by metrics.
        Some(error @ (CallError::Overloaded | CallError::TooLarge { .. })) => {
            debug!(target: "raft", group, call = %kind, %error, "call refused");
        }
        Some(error @ (CallError::Unavailable { .. } | CallError::Unknown { .. })) => match warnings
            .admit(kind, true)
        {
            true => warn!(target: "raft", group, call = %kind, elapsed_ms, %error, "call failed"),
            false => debug!(target: "raft", group, call = %kind, elapsed_ms, %error, "call failed"),
        },
        Some(error) => warn!(target: "raft", group, call = %kind, %error, "call refused"),
    }
}

pub(crate) fn on_machine_problem(node: NodeId, problem: &str) {
    tracing::error!(target: "raft", %node, "{problem}");
}
