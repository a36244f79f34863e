//! The initial values of registers, and verdicts that depend on them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Instant;

use crate::{Explanation, Limits, Register, RegisterOp, Verdict};

use super::decide_each;
use super::operations::{Key, Keyed, Scalar};

/// The value of every register before the first operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Initial {
    /// The registers are unset and read as nil.
    Unset,
    /// The registers hold this value.
    Value(i64),
    /// Each register may hold any value.
    Any,
}

impl fmt::Display for Initial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unset => f.write_str("nil"),
            Self::Value(value) => write!(f, "{value}"),
            Self::Any => f.write_str("any"),
        }
    }
}

impl FromStr for Initial {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "nil" => Ok(Self::Unset),
            "any" => Ok(Self::Any),
            _ => text
                .parse()
                .map(Self::Value)
                .map_err(|_| "expected nil, a number or any".to_owned()),
        }
    }
}

type Registers<'a> = [Keyed<RegisterOp<Scalar<'a>>>];

const ZERO: Scalar<'_> = Scalar::Int(0);

/// Checks operations on registers that start at `initial`, or by default either unset or at 0.
///
/// Also returns an initial value that explains the operations, if there is one. With a negative verdict, that value
/// differs from the assumed value.
pub(super) fn judge<'a>(
    operations: &Registers<'a>,
    initial: Option<Initial>,
    limits: Limits,
) -> (Verdict, Option<Initial>) {
    let start = Instant::now();
    let decide = |init, operations: &Registers<'a>| {
        let time = limits.time.map(|time| time.saturating_sub(start.elapsed()));
        decide_each(Register { init }, operations, Limits { time, ..limits })
    };
    // Check all keys together, so that a hard key does not delay finding an easy violation on another key.
    let (assumed, init) = match initial {
        Some(Initial::Value(value)) => (Initial::Value(value), Some(Scalar::Int(value))),
        Some(Initial::Unset | Initial::Any) | None => (Initial::Unset, None),
    };
    let broken = match decide(init, operations) {
        Verdict::Broken(why) if matches!(initial, None | Some(Initial::Any)) => why,
        // Histories that nominally start at 0 often read nil until the first write. After a write, nil is still wrong.
        broken @ Verdict::Broken(_) if init == Some(ZERO) && reads_nil(operations) => {
            return match decide(None, operations) {
                Verdict::Holds => (Verdict::Holds, Some(Initial::Unset)),
                Verdict::Broken(_) => (broken, None),
                unknown @ Verdict::Unknown(_) => (unknown, None),
            };
        }
        broken @ Verdict::Broken(_) => return (broken, None),
        verdict => return (verdict, Some(assumed)),
    };
    let mut keys: BTreeMap<&Key, Vec<_>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.op.key).or_default().push(operation.clone());
    }
    let mut found = BTreeSet::new();
    for operations in keys.values() {
        match beginning(operations, decide) {
            Ok(init) => found.insert(init),
            Err(verdict) => return (*verdict, None),
        };
    }
    let is_assumed = |&init: &Option<Scalar<'_>>| matches!(init, None | Some(ZERO));
    let holds = initial.is_some() || found.iter().all(is_assumed);
    let explains = match found.pop_first() {
        Some(None) if found.is_empty() => Initial::Unset,
        Some(Some(Scalar::Int(value))) if found.is_empty() => Initial::Value(value),
        _ => Initial::Any,
    };
    (if holds { Verdict::Holds } else { Verdict::Broken(broken) }, Some(explains))
}

/// Returns whether any of `operations` is a read of nil.
pub(super) fn reads_nil(operations: &Registers<'_>) -> bool {
    operations.iter().any(|operation| operation.op.op == RegisterOp::Read(None))
}

/// Returns an initial value that explains the operations of a single register, or the verdict if there is no such
/// value.
fn beginning<'a>(
    operations: &Registers<'a>,
    decide: impl Fn(Option<Scalar<'a>>, &Registers<'a>) -> Verdict,
) -> Result<Option<Scalar<'a>>, Box<Verdict>> {
    let changes = |operation: &&Keyed<_>| {
        matches!(operation.op.op, RegisterOp::Write(_) | RegisterOp::Cas { done: true, .. })
    };
    // An operation can observe the initial value only if no write returned before it was invoked.
    let changed = operations.iter().filter(changes).filter_map(|operation| operation.ret).min();
    let first = operations.iter().filter(|it| changed.is_none_or(|changed| it.call <= changed));
    let mut seen: BTreeSet<Scalar<'a>> = first
        .filter_map(|operation| match operation.op.op {
            RegisterOp::Read(seen) | RegisterOp::Cas { from: seen, done: true, .. } => seen,
            RegisterOp::Write(_) | RegisterOp::Cas { done: false, .. } => None,
        })
        .collect();
    seen.remove(&ZERO);
    let mut broken: Option<Explanation> = None;
    for init in [None, Some(ZERO)].into_iter().chain(seen.into_iter().map(Some)) {
        match decide(init, operations) {
            Verdict::Holds => return Ok(init),
            verdict @ Verdict::Unknown(_) => return Err(Box::new(verdict)),
            // The initial value that explains the most operations gives the most useful explanation.
            Verdict::Broken(why) => match &broken {
                Some(other) if other.order.len() >= why.order.len() => {}
                _ => broken = Some(why),
            },
        }
    }
    Err(Box::new(broken.map_or(Verdict::Holds, Verdict::Broken)))
}
