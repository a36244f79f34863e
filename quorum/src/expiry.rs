//! Key expiry.
//!
//! A value may have an expiry time, which the coordinator of the write computes from its wall clock. Once a node's
//! *own* clock passes that time, the node answers reads as if the key had been deleted. Expiry therefore behaves like a
//! deletion whose duration is the clock skew between the nodes. During that time one reader may see a value that
//! another reader misses, so reads of expiring keys are at most [`Guarantee::Regular`].
//!
//! A replica drops the value later, when [the clocks agree](crate::repair::horizon) that it has expired. The replica keeps the
//! version, so that older values do not reappear. If a replica has dropped a value too early, repair restores it.

use cluster::Now;

use crate::config::Guarantee;
use crate::version::{Entry, Value};

/// Whether `entry` has a value at `now`.
pub(crate) fn has_value(entry: &Entry, now: Now) -> bool {
    entry.value.as_ref().is_some_and(|value| lasts(value, now))
}

/// Whether `value` has not expired at `now`.
pub(crate) fn lasts(value: &Value, now: Now) -> bool {
    value.expiry().is_none_or(|until| !until.is_over(now.wall))
}

/// Prepares `entry` for a reader by hiding an expired value. Returns the guarantee of the read, which is at most
/// `Regular` if the value has an expiry time.
pub(crate) fn seen(entry: &mut Entry, guarantee: Guarantee, now: Now) -> Guarantee {
    let Some(until) = entry.value.as_ref().and_then(|value| value.expiry()) else {
        return guarantee;
    };
    if until.is_over(now.wall) {
        entry.value = None;
    }
    guarantee.min(Guarantee::Regular)
}
