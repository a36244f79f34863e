//! Checks register histories for linearizability and for the loss of acknowledged writes.

use std::collections::BTreeMap;

use cluster::Timestamp;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::{Call, End, History};
use crate::checkers::wording::client;
use crate::operations::{Op, Outcome};
use linearizability::ordered::{Contradiction, Promise, contradictions};
use linearizability::{At, Limits, Operation, PerKey, Register, RegisterOp, Verdict, check};

/// Returns the violations and, if linearizability could not be decided, the reason.
pub(super) fn judge(history: &History) -> (Vec<Violation>, Option<String>) {
    let mut violations = Vec::from_iter(lost_write(history));
    let (calls, mut operations): (Vec<_>, Vec<_>) =
        history.calls.iter().filter_map(|call| Some((call, operation(call)?))).unzip();
    for contradiction in contradictions(&Register::default(), &operations) {
        let guarantee = match contradiction.promise {
            Promise::Regular => Guarantee::RegularReads,
            Promise::MonotonicReads => Guarantee::MonotonicReads,
            Promise::ReadYourWrites => Guarantee::ReadYourWrites,
            Promise::NoLostUpdates => unreachable!("the suite asks for no compare-and-set"),
        };
        violations.push(Violation::new(guarantee, describe(&contradiction, &calls)));
    }
    // Only the session guarantees distinguish the processes of a client.
    for (operation, call) in operations.iter_mut().zip(calls) {
        operation.process = client(call.process, &call.op).into();
    }
    let registers = PerKey::<u32, Register<u64>>::new(Register::default());
    // There is no time limit, because the verdict must not depend on the machine.
    match check(&registers, &operations, Limits::default()) {
        Verdict::Holds => (violations, None),
        Verdict::Broken(explanation) => {
            let what = format!("{explanation} (times in ns)");
            violations.push(Violation::new(Guarantee::Linearizability, what));
            (violations, None)
        }
        Verdict::Unknown(exhausted) => (violations, Some(exhausted.to_string())),
    }
}

/// Describes the calls that contradict each other.
fn describe(contradiction: &Contradiction, calls: &[&Call]) -> String {
    let calls = Vec::from_iter(contradiction.operations.iter().map(|&it| calls[it].to_string()));
    match &calls[..] {
        [read] => format!("{read}, but no client wrote that value"),
        _ => calls.join(", but later "),
    }
}

/// Converts `call` to an operation for the checker. Returns `None` if the call had no effect and observed nothing.
pub(crate) fn operation(call: &Call) -> Option<Operation<At<u32, RegisterOp<u64>>>> {
    let (key, op, answered) = match (&call.op, &call.end) {
        (Op::Read { key, .. }, End::Done(Outcome::Value(value))) => {
            (*key, RegisterOp::Read(*value), true)
        }
        (Op::Write { key, value, .. }, End::Done(_)) => (*key, RegisterOp::Write(*value), true),
        (Op::Write { key, value, .. }, End::Unknown) => (*key, RegisterOp::Write(*value), false),
        // A rejected write had no effect, and a read without a reply observed nothing.
        _ => return None,
    };
    let process = u64::from(call.process);
    let ret = answered.then(|| call.returned.as_nanos());
    Some(Operation { process, op: At { key, op }, call: call.invoked.as_nanos(), ret })
}

/// Finds a key for which every read after healing returned a value older than the last write acknowledged before
/// healing.
fn lost_write(history: &History) -> Option<Violation> {
    let healed = history.healed?;
    let mut keys: BTreeMap<u32, Key<'_>> = BTreeMap::new();
    for call in &history.calls {
        match (&call.op, &call.end) {
            (Op::Write { key, value, .. }, end) => {
                let key = keys.entry(*key).or_default();
                let done = matches!(end, End::Done(_));
                key.returned.insert(*value, if done { call.returned } else { Timestamp::MAX });
                let before_repair = done && call.returned < healed;
                if before_repair && key.last.is_none_or(|last| last.invoked < call.invoked) {
                    key.last = Some(call);
                }
            }
            (Op::Read { key, .. }, End::Done(Outcome::Value(value))) if call.invoked >= healed => {
                keys.entry(*key).or_default().reads.push((*value, call));
            }
            _ => {}
        }
    }
    keys.values().find_map(Key::loss)
}

/// The writes and final reads of a key.
#[derive(Default)]
struct Key<'a> {
    /// The time at which each written value was acknowledged, or `Timestamp::MAX` if it never was.
    returned: BTreeMap<u64, Timestamp>,
    /// The most recently invoked write among those acknowledged before healing.
    last: Option<&'a Call>,
    /// The reads after healing, with their results.
    reads: Vec<(Option<u64>, &'a Call)>,
}

impl Key<'_> {
    fn loss(&self) -> Option<Violation> {
        let last = self.last?;
        let (_, read) = self.reads.last()?;
        let is_older = |seen: &Option<u64>| match seen {
            Some(value) => self.returned.get(value).is_some_and(|&at| at < last.invoked),
            None => true,
        };
        self.reads.iter().all(|(seen, _)| is_older(seen)).then(|| {
            let what = format!("{last}, but after the repair {read}");
            Violation::new(Guarantee::Durability, what)
        })
    }
}
