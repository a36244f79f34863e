//! Checks that the history of a simulated cluster is linearizable.
//!
//! Clients retry every command until they learn its log index, so the order of the commands is known, and no search is
//! needed. A reference machine applies the commands in that order. Each query takes effect at the earliest point at
//! which all calls that preceded it have taken effect and the reference machine gives the same answer. The earliest
//! point is always the best choice, because it constrains the later calls least.

use raft::StateMachine;

use crate::failure::{FailureKind, Finding, Result};
use crate::run::Call;
use crate::script::{Op, StepOf};
use crate::subject::Replica;
use crate::text::Text;

/// Checks `calls` against the new machine `reference`. Appends the commands to `order` as they take effect, followed by
/// the step that fails, if any.
pub(crate) fn check<S: StateMachine>(
    reference: &mut dyn Replica<S>,
    steps: &[StepOf<S>],
    calls: &[Call],
    order: &mut Vec<StepOf<S>>,
) -> Result<()> {
    let mut pending = Vec::from_iter(calls);
    // Queries come first, so that each of them is tried before the next command.
    pending.sort_by_key(|call| (call.index, call.invoked));
    'next: while let Some(&due) = pending.iter().min_by_key(|call| call.returned) {
        let mut blocker = (due, None);
        let candidates = pending.partition_point(|call| call.index.is_none()) + 1;
        for (place, &call) in pending.iter().enumerate().take(candidates) {
            if call.invoked > due.returned {
                continue;
            }
            let step = call.executed(steps);
            order.push(step.clone());
            let expected = match &step.op {
                Op::Command(command) => Text::of(&reference.apply(&[(step.index, command)])?[0]),
                Op::Query(query) => Text::of(&reference.query(query)?),
            };
            if expected == call.result {
                order.pop_if(|step| step.command().is_none());
                pending.remove(place);
                continue 'next;
            }
            order.pop();
            if call.index.is_some() || std::ptr::eq(call, due) {
                blocker = (call, Some(expected));
            }
        }
        let (Call { node, result, .. }, step) = (blocker.0, blocker.0.executed(steps));
        let detail = match blocker.1 {
            Some(expected) => format!(
                "{step} returned\n    {result}\non {node}, but on a single machine, it returns\n    {expected}"
            ),
            None => format!("{step} returned before a command with a lower index was invoked."),
        };
        order.push(step);
        return Err(Finding::new(FailureKind::Linearizability, detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cluster::{NodeId, Timestamp};
    use raft::LogIndex;

    use super::*;
    use crate::script::Step;
    use crate::subject::memory::InMemory;
    use crate::subject::{Disturbance, Subject};

    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Counter(u64);

    impl StateMachine for Counter {
        type Command = ();
        type Output = u64;
        type Query = ();
        type Answer = u64;
        type Snapshot = raft::Image<Self>;

        fn apply(&mut self, _: LogIndex, (): &()) -> u64 {
            self.0 += 1;
            self.0
        }

        fn query(&self, (): &()) -> u64 {
            self.0
        }
    }

    fn read(time: std::ops::Range<u64>, result: u64) -> Call {
        let [invoked, returned] = [time.start, time.end].map(Timestamp::from_nanos);
        Call {
            step: 0,
            invoked,
            returned,
            node: NodeId::new(1),
            index: None,
            result: Text::of(&result),
        }
    }

    fn add(time: std::ops::Range<u64>, result: u64) -> Call {
        Call { step: 1, index: Some(LogIndex::new(result)), ..read(time, result) }
    }

    fn holds(calls: &[Call]) -> bool {
        let steps = [Op::Query(()), Op::Command(())].map(|op| Step { index: LogIndex::ZERO, op });
        let subject = InMemory(|| Counter(0));
        let mut reference = subject.start(Disturbance::None).unwrap();
        check(&mut *reference, &steps, calls, &mut Vec::new()).is_ok()
    }

    #[test]
    fn concurrent_calls_may_take_effect_in_any_order() {
        assert!(holds(&[add(0..9, 2), add(1..8, 1), read(2..7, 2), read(3..4, 0), read(5..6, 1)]));
    }

    #[test]
    fn anomalies_are_rejected() {
        assert!(!holds(&[add(0..1, 1), read(2..3, 0)]), "a stale read");
        assert!(!holds(&[read(0..1, 1), add(2..3, 1)]), "a read from the future");
        assert!(!holds(&[add(0..9, 1), read(1..2, 1), read(3..4, 0)]), "reads that go back");
        assert!(!holds(&[add(0..1, 2), add(2..3, 1)]), "reordered commands");
        assert!(!holds(&[add(0..1, 1), add(2..3, 3)]), "a command that was applied twice");
    }
}
