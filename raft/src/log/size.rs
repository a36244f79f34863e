//! Splits entries to fit the size limits of messages and records.

use crate::log::Log;
use crate::log::entries::Entries;
use crate::{LogIndex, Payload, StateMachine};

/// The approximate maximum size of the commands in one record, in bytes. A [journal](cluster::store::Journal) accepts
/// four times as much, which leaves a margin because command sizes are the user's estimates.
pub(crate) const RECORD_BYTES: usize = 64 << 20;
/// The maximum number of entries in one record. For small commands, the overhead per entry dominates the size.
const RECORD_ENTRIES: usize = 1 << 20;

/// Finds the longest prefix of `entries` that fits into `bytes_max`. The first entry always fits.
///
/// Returns the length of the prefix, its size in bytes, and whether it includes all entries.
#[inline]
pub(crate) fn fitting<S: StateMachine>(
    entries: &Entries<S::Command>,
    bytes_max: usize,
) -> (usize, usize, bool) {
    let (mut count, mut bytes) = (0, 0_usize);
    let whole = entries.all(|entry| {
        let more = bytes.saturating_add(payload_size::<S>(&entry.payload));
        let fits = count == 0 || more <= bytes_max;
        if fits {
            (count, bytes) = (count + 1, more);
        }
        fits
    });
    (count, bytes, whole)
}

/// Returns the size of a payload, as counted against the size limits.
pub(crate) fn payload_size<S: StateMachine>(payload: &Payload<S::Command>) -> usize {
    payload.command().map_or(0, S::size_of)
}

/// Returns the entries of `log` from `first` onward, split into parts that each fit into one record.
pub(crate) fn in_records<S: StateMachine>(
    log: &Log<S::Command>,
    mut first: LogIndex,
) -> impl Iterator<Item = Entries<S::Command>> {
    std::iter::from_fn(move || {
        let most = log.share(first, platform::limit("entries per record", RECORD_ENTRIES, 1..=8));
        let (count, _, whole) = fitting::<S>(&most, RECORD_BYTES);
        let part = if whole { most } else { log.share(first, count) };
        first = first.plus(count);
        (count > 0).then_some(part)
    })
}
