//! What clients saw, judged by the versions that the store shows with every reply.
//!
//! With versions in sight linearizability is easy to judge: the versions say the order, and it
//! remains to see that the order agrees with time and with the values.

use std::collections::BTreeMap;

use cluster::Timestamp;
use quorum::{Guarantee, Key, Value, Version};

/// One request to one key.
#[derive(Clone, Debug)]
pub(crate) struct Op {
    pub(crate) key: Key,
    /// What was to be written (none deletes), or nothing for a read.
    pub(crate) write: Option<Option<Value>>,
    pub(crate) start: Timestamp,
    pub(crate) end: End,
}

#[derive(Clone, Debug)]
pub(crate) enum End {
    /// It succeeded, then, with this version and, for a read, this value.
    Done { at: Timestamp, version: Version, value: Option<Value> },
    /// It had no effect.
    Without,
    /// It may have had an effect.
    Unknown,
}

/// Checks, one key at a time, what `claim` promises.
///
/// Linearizable: a read's version is at least, and a write's is greater than, that of every
/// operation complete before it began. Regular: than that of every such write. Either: a version
/// has one value, which a client had begun to write. What was deleted may be read as if it was never written.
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
    // By the time of completion, the operation with the greatest version until then.
    let mut greatest: Vec<_> = binding.collect();
    greatest.sort_by_key(|(at, ..)| *at);
    greatest.dedup_by(|(_, later, _), (_, earlier, _)| later <= earlier);
    for op in ops {
        let End::Done { version, .. } = &op.end else { continue };
        let complete = greatest.partition_point(|(at, ..)| *at < op.start);
        let Some((_, seen, before)) = greatest[..complete].last() else { continue };
        // A read may see again what was seen; a write comes after all that was complete.
        let goes_back = if op.write.is_some() { seen >= version } else { seen > version };
        if goes_back && !(version.is_zero() && is_deleted_since(ops, op, *seen)) {
            return Err(format!("{before:?}\n  was complete, and then came\n{op:?}"));
        }
    }
    Ok(())
}

/// Whether a deletion may have followed what was `seen`, or been it, before `read` ended.
fn is_deleted_since(ops: &[&Op], read: &Op, seen: Version) -> bool {
    let End::Done { at, .. } = read.end else { return false };
    ops.iter().filter(|op| op.write == Some(None) && op.start <= at).any(|op| match op.end {
        End::Done { version, .. } => version >= seen,
        End::Without => false,
        End::Unknown => true,
    })
}

/// A version has one value, which a client had begun to write before any read it.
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
            return Err(format!("no client can have written what was read: {op:?}"));
        }
    }
    Ok(())
}
