//! Identifiers for resources, owners and attempts, and the log time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Creates an identifier from any string. Clones share the allocation.
            pub fn new(name: impl Into<Arc<str>>) -> Self {
                Self(name.into())
            }

            /// Returns the name as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(name: &str) -> Self {
                Self::new(name)
            }
        }

        impl From<String> for $name {
            fn from(name: String) -> Self {
                Self::new(name)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name! {
    /// The name of a lock. Formatted as the plain name.
    Resource
}

name! {
    /// The name of a lock owner. Formatted as the plain name.
    ///
    /// All clients with the same owner name share its locks reentrantly, so the name must be unique to a process or
    /// task. [`Locks::new`](crate::Locks::new) generates such a name.
    Owner
}

/// The id of a single attempt to acquire a lock. The client chooses the id, which must be unique for the owner.
///
/// A client that received no reply retries with the same id, and gets the result of the original request. Formatted as
/// `a5`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AttemptId(u64);

cluster::impl_number!(AttemptId(u64), "a{}");

/// The position of an acquire request among all acquire requests in the log. Waiters are served in this order.
/// The first request has number 1. Formatted as `q5`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Arrival(u64);

impl Arrival {
    /// Returns the next position.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

cluster::impl_number!(Arrival(u64), "q{}");

/// A point in replicated time, measured in nanoseconds during which the cluster has had a leader.
///
/// Every command carries a log time, which never decreases along the log. Log time runs no faster than the leaders'
/// clocks, and stops while there is no leader. Formatted like a duration, as in `l12.5ms`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LogTime(u64);

impl LogTime {
    /// The log time of a new cluster.
    pub const ZERO: Self = Self(0);

    /// Creates a log time from the number of nanoseconds since `ZERO`.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the number of nanoseconds since `ZERO`.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time `span` after `self`, saturating at the maximum of about 584 years.
    pub fn after(self, span: Duration) -> Self {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }

    /// Returns the duration from `earlier` to `self`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "l{:?}", Duration::from_nanos(self.0))
    }
}
