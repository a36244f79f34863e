//! A checker for client histories that uses the version in each reply.
//!
//! Versions make linearizability easy to check. They define the order of operations, so the checker only verifies that
//! this order agrees with real time and with the values.

use std::collections::BTreeMap;

use cluster::Timestamp;
use quorum::{Guarantee, Key, Value, Version};

/// One request for one key.
#[derive(Clone, Debug)]
pub(crate) struct Op {
    pub(crate) key: Key,
    /// The value to write, `Some(None)` for a deletion, or `None` for a read.
    pub(crate) write: Option<Option<Value>>,
    pub(crate) start: Timestamp,
    pub(crate) end: End,
}

#[derive(Clone, Debug)]
pub(crate) enum End {
    /// The request succeeded at time `at` with this version and, for a read, this value.
    Done { at: Timestamp, version: Version, value: Option<Value> },
    /// The request failed without any effect.
    Without,
    /// The request may have taken effect.
    Unknown,
}

/// Checks the guarantee `claim` separately for each key.
///
/// - Linearizable: a read's version is at least, and a write's version is greater than, the version of every operation
///   that completed before it began.
/// - Regular: the same rule applies, but only completed writes count.
/// - In every case, each version has one value, which a client had begun to write.
///
/// A read of a deleted key may return the version of a key that was never written.
pub(crate) fn check(ops: &[Op], claim: Guarantee) -> Result<(), String> {
    let mut by_key: BTreeMap<&Key, Vec<&Op>> = BTreeMap::new();
    for op in ops {
        by_key.entry(&op.key).or_default().push(op);
    }
    by_key.values().try_for_each(|ops| check_key(ops, claim))
}

fn check_key(ops: &[&Op], claim: Guarantee) -> Result<(), String> {
    check_values(ops)?;
    let reads_bind = match claim {
        Guarantee::Linearizable => true,
        Guarantee::Regular => false,
        Guarantee::Convergent => return Ok(()),
    };
    let binding = ops.iter().filter_map(|op| match op.end {
        End::Done { at, version, .. } if op.write.is_some() || reads_bind => {
            Some((at, version, op))
        }
        End::Done { .. } | End::Without | End::Unknown => None,
    });
    // For each completion time, the operation with the greatest version so far.
    let mut greatest: Vec<_> = binding.collect();
    greatest.sort_by_key(|(at, ..)| *at);
    greatest.dedup_by(|(_, later, _), (_, earlier, _)| later <= earlier);
    for op in ops {
        let End::Done { version, .. } = &op.end else { continue };
        let complete = greatest.partition_point(|(at, ..)| *at < op.start);
        let Some((_, seen, before)) = greatest[..complete].last() else { continue };
        // A read may return a version that was already seen. A write must exceed all completed operations.
        let goes_back = if op.write.is_some() { seen >= version } else { seen > version };
        if goes_back && !(version.is_zero() && is_deleted_since(ops, op, *seen)) {
            return Err(format!("{before:?}\n  was complete, and then came\n{op:?}"));
        }
    }
    Ok(())
}

/// Returns `true` if a deletion with a version of at least `seen` may have taken effect before `read` ended.
fn is_deleted_since(ops: &[&Op], read: &Op, seen: Version) -> bool {
    let End::Done { at, .. } = read.end else { return false };
    ops.iter().filter(|op| op.write == Some(None) && op.start <= at).any(|op| match op.end {
        End::Done { version, .. } => version >= seen,
        End::Without => false,
        End::Unknown => true,
    })
}

/// Checks that each version has one value, and that a client began writing that value before it was read.
fn check_values(ops: &[&Op]) -> Result<(), String> {
    let mut first_writes: BTreeMap<&Option<Value>, Timestamp> = BTreeMap::new();
    for op in ops.iter().filter(|op| !matches!(op.end, End::Without)) {
        let Some(value) = &op.write else { continue };
        let first = first_writes.entry(value).or_insert(op.start);
        *first = op.start.min(*first);
    }
    let mut values: BTreeMap<Version, &Option<Value>> = BTreeMap::from([(Version::ZERO, &None)]);
    for op in ops {
        let End::Done { at, version, value } = &op.end else { continue };
        let value = op.write.as_ref().unwrap_or(value);
        let first = values.entry(*version).or_insert(value);
        if *first != value {
            return Err(format!("{version:?} is {first:?} and {value:?}: {op:?}"));
        }
        let is_written = first_writes.get(value).is_some_and(|start| start <= at);
        if !version.is_zero() && !is_written {
            return Err(format!("no client can have written the value that was read: {op:?}"));
        }
    }
    Ok(())
}
