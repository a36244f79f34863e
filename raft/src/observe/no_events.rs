//! No-op logging for builds without the `tracing` feature.

use std::time::Duration;

use cluster::NodeId;

use super::Kind;
use crate::{CallError, Event, MemberStatus};

pub(crate) struct Span;

impl Span {
    pub(crate) fn none() -> Self {
        Self
    }

    pub(crate) fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }
}

pub(super) fn span(_group: &str, _kind: Kind) -> Span {
    Span
}

pub(super) fn on_event(_group: &str, _node: NodeId, _event: &Event) {}

pub(super) fn on_reachability(_group: &str, _node: NodeId, _error: Option<&CallError>) {}

pub(super) fn on_member_status(_group: &str, _node: NodeId, _recognition: MemberStatus) {}

#[derive(Default)]
pub(super) struct Warnings(());

pub(super) fn ended(
    _group: &str,
    _warnings: &Warnings,
    _kind: Kind,
    _error: Option<&CallError>,
    _elapsed: Duration,
) {
}

pub(crate) fn on_machine_problem(_node: NodeId, _problem: &str) {}
