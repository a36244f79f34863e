//! Finds the operations on a register that contradict each other, and explains the contradiction.

use std::collections::BTreeMap;

use cluster::Timestamp;

use super::{Contradiction, Placed, millis};
use crate::checkers::history::History;
use crate::checkers::judge::registers;
use crate::checkers::wording::PROCESS_STEP;
use linearizability::{At, Explanation, Limits, PerKey, Register, RegisterOp, Verdict};

type Operation = linearizability::Operation<At<u32, RegisterOp<u64>>>;

/// The limits for each linearizability check during minimization, which runs hundreds of checks.
const LIMITS: Limits = Limits { time: None, states: 200_000, steps: 1_000_000 };

/// Returns the contradiction in `history`, if the history has register operations that are not linearizable. `places`
/// maps the index of each call to its index in the recording's operations.
pub(super) fn find(history: &History, places: &[usize]) -> Option<Contradiction> {
    let (calls, operations): (Vec<usize>, Vec<Operation>) = history
        .calls
        .iter()
        .enumerate()
        .filter_map(|(index, call)| Some((index, registers::operation(call)?)))
        .unzip();
    let model = PerKey::<u32, Register<u64>>::new(Register::default());
    let Verdict::Broken(explanation) =
        linearizability::check(&model, &operations, Limits::default())
    else {
        return None;
    };
    let core = core(&model, &operations, explanation.stuck);
    let because = because(&operations, &core, &explanation);
    let place = |index: usize| places[calls[index]];
    let Explanation { key, order, stuck, states, beside, .. } = &explanation;
    let mut state = "nil".to_owned();
    let order = order.iter().map(|&index| {
        if let RegisterOp::Write(to) | RegisterOp::Cas { to, done: true, .. } =
            operations[index].op.op
        {
            state = to.to_string();
        }
        Placed { operation: place(index), state: state.clone() }
    });
    Some(Contradiction {
        key: key.clone(),
        order: order.collect(),
        stuck: place(*stuck),
        states: states.clone(),
        beside: beside.iter().map(|&index| place(index)).collect(),
        core: core.iter().map(|&index| place(index)).collect(),
        because,
    })
}

/// Returns a minimal non-linearizable subset of `operations` that includes `stuck`, ordered by invocation time.
///
/// Each step removes either a read, or a write together with all reads of its value. Removing a write alone would leave
/// a read of a value that was never written, which is a different contradiction.
fn core(model: &PerKey<u32, Register<u64>>, operations: &[Operation], stuck: usize) -> Vec<usize> {
    let (mut units, kept) = units(operations, stuck);
    // An operation that returned after `stuck` counts as pending.
    let mut shortened = operations.to_vec();
    for operation in &mut shortened {
        operation.ret.take_if(|ret| Some(*ret) > operations[stuck].ret);
    }
    let is_broken = |units: &[Vec<usize>]| {
        let mut indexes: Vec<usize> = units.iter().flatten().chain(&kept).copied().collect();
        indexes.sort_unstable();
        indexes.dedup();
        let part: Vec<Operation> = indexes.iter().map(|&at| shortened[at].clone()).collect();
        matches!(linearizability::check(model, &part, LIMITS), Verdict::Broken(_))
    };
    // As in delta debugging (Zeller and Hildebrandt 2002), remove large chunks first and then smaller chunks.
    let mut size = units.len().div_ceil(2).max(1);
    loop {
        let mut from = 0;
        while from < units.len() {
            let mut fewer = units.clone();
            fewer.drain(from..(from + size).min(units.len()));
            if is_broken(&fewer) {
                units = fewer;
            } else {
                from += size;
            }
        }
        if size == 1 {
            break;
        }
        size = size.div_ceil(2);
    }
    let mut core: Vec<usize> = units.into_iter().flatten().chain(kept).collect();
    core.sort_unstable_by_key(|&index| (operations[index].call, index));
    core.dedup();
    core
}

/// Returns the removable groups of operations, and the operations that must be kept.
///
/// A group is either a read, or a write together with the reads of its value. Only operations that can affect `stuck`
/// are considered: they use the same key and were invoked before `stuck` returned. A read must also have returned by
/// then. The write whose value `stuck` read is always kept.
fn units(operations: &[Operation], stuck: usize) -> (Vec<Vec<usize>>, Vec<usize>) {
    let last = &operations[stuck];
    let own = match last.op.op {
        RegisterOp::Read(seen) => seen,
        RegisterOp::Write(_) | RegisterOp::Cas { .. } => None,
    };
    let mut kept = vec![stuck];
    let mut units = Vec::new();
    let mut values: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let matters = operation.op.key == last.op.key
            && index != stuck
            && last.ret.is_none_or(|end| operation.call <= end);
        if !matters {
            continue;
        }
        match operation.op.op {
            RegisterOp::Read(_) if operation.ret > last.ret => {}
            RegisterOp::Write(value) if own == Some(value) => kept.push(index),
            RegisterOp::Write(value) => values.entry(value).or_default().push(index),
            RegisterOp::Read(Some(value)) if own != Some(value) => {
                units.push(vec![index]);
                values.entry(value).or_default().push(index);
            }
            RegisterOp::Read(_) | RegisterOp::Cas { .. } => units.push(vec![index]),
        }
    }
    units.extend(values.into_values());
    units.sort_by_key(|unit| unit.iter().map(|&index| operations[index].call).min());
    (units, kept)
}

/// Explains why the operations of `core` are not linearizable, with one step per line.
fn because(operations: &[Operation], core: &[usize], why: &Explanation) -> Vec<String> {
    let before = |a: usize, b: usize| operations[a].ret.is_some_and(|ret| ret < operations[b].call);
    let mut lines = Vec::new();
    for &a in core {
        for &b in core.iter().filter(|&&b| before(a, b)) {
            let between = core.iter().any(|&c| before(a, c) && before(c, b));
            if !between {
                let over = operations[a].ret.unwrap_or_default();
                let gap = operations[b].call - over;
                lines.push(format!(
                    "{} returned {} before {} began.",
                    describe(&operations[a]).replacen("client", "Client", 1),
                    millis(Timestamp::from_nanos(gap)),
                    describe(&operations[b]),
                ));
            }
        }
    }
    let stuck = &operations[why.stuck];
    let (key, client) = (stuck.op.key, client(stuck));
    let held = why.states.join(" or ");
    lines.push(match stuck.op.op {
        RegisterOp::Read(seen) => format!(
            "So register {key} held {held} for as long as client {client} was reading it; client {client} saw {}.",
            seen.map_or_else(|| "nil".to_owned(), |value| value.to_string()),
        ),
        _ => format!("So register {key} held {held} at {}.", describe(stuck)),
    });
    lines
}

/// Returns the number of the client that invoked `operation`.
fn client(operation: &Operation) -> u64 {
    operation.process % u64::from(PROCESS_STEP)
}

fn describe(operation: &Operation) -> String {
    let client = client(operation);
    match operation.op.op {
        RegisterOp::Read(None) => format!("client {client}’s read of nil"),
        RegisterOp::Read(Some(value)) => format!("client {client}’s read of {value}"),
        RegisterOp::Write(value) => format!("client {client}’s write of {value}"),
        RegisterOp::Cas { to, .. } => format!("client {client}’s change to {to}"),
    }
}

/// Summarizes a contradiction in one sentence.
pub(super) fn sentence(contradiction: &Contradiction, operations: &[super::Operation]) -> String {
    let stuck = &operations[contradiction.stuck];
    let key = contradiction.key.as_deref().unwrap_or_default();
    let (from, until) = (millis(stuck.invoked), millis(stuck.returned));
    let held = contradiction.states.join(" or ");
    let saw = match stuck.label.split_once(" → ") {
        Some((_, value)) => format!("read {value} from register {key}"),
        None => format!("did {} to register {key}", stuck.label),
    };
    format!(
        "Client {} {saw} between {from} and {until}, but by then it could only hold {held}.",
        stuck.client(),
    )
}
