//! Observability: metrics through the `metrics` crate, and log events through `tracing`.
//!
//! The core has no instrumentation. Calls report their outcomes to a [`Meter`]. A [`Watch`] runs one thread per group,
//! which receives the nodes' events and polls their status once a second. Each of the two crates is behind a feature,
//! and is replaced by a no-op module if the feature is off.
//!
//! Metrics are registered when a group or handle is created, so a recorder that is installed later does not see them.

#[cfg(feature = "metrics")]
mod metrics;
#[cfg(not(feature = "metrics"))]
#[path = "observe/no_metrics.rs"]
mod metrics;

#[cfg(feature = "tracing")]
mod events;
#[cfg(not(feature = "tracing"))]
#[path = "observe/no_events.rs"]
mod events;

mod watch;

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use crate::CallError;
pub(crate) use events::{Span, on_machine_problem};
pub(crate) use watch::{Watch, watch_port};

/// Whether metrics or tracing are compiled in.
const ON: bool = cfg!(any(feature = "metrics", feature = "tracing"));

/// The category of a call in metrics and logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Write,
    Read,
    Transfer,
    /// A change of the configuration.
    Change,
    Status,
    /// Opening or closing a session.
    Session,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Write => "write",
            Self::Read => "read",
            Self::Transfer => "transfer",
            Self::Change => "change",
            Self::Status => "status",
            Self::Session => "session",
        })
    }
}

/// Records the outcomes of the calls on one group. Clones share their counters.
#[derive(Clone)]
pub(crate) struct Meter(Option<Arc<Instruments>>);

struct Instruments {
    group: Arc<str>,
    metrics: metrics::Calls,
    warnings: events::Warnings,
}

impl Meter {
    pub(crate) fn new(group: &Arc<str>) -> Self {
        let instruments = || Instruments {
            group: Arc::clone(group),
            metrics: metrics::Calls::new(group),
            warnings: events::Warnings::default(),
        };
        Self(ON.then(|| Arc::new(instruments())))
    }

    /// Creates a meter that records nothing.
    pub(crate) fn silent() -> Self {
        Self(None)
    }

    /// Creates the tracing span for a new call. The span ends when it is dropped.
    pub(crate) fn span(&self, kind: Kind) -> Span {
        self.0
            .as_deref()
            .map_or_else(Span::none, |instruments| events::span(&instruments.group, kind))
    }

    /// Records the outcome of a call that started at `begun`.
    pub(crate) fn ended(&self, kind: Kind, begun: Instant, error: Option<&CallError>) {
        if let Some(Instruments { group, metrics, warnings }) = self.0.as_deref() {
            let elapsed = platform::since(begun);
            metrics.ended(kind, error, elapsed);
            events::ended(group, warnings, kind, error, elapsed);
        }
    }

    pub(crate) fn retried(&self, kind: Kind) {
        if let Some(Instruments { metrics, .. }) = self.0.as_deref() {
            metrics.retried(kind);
        }
    }
}
