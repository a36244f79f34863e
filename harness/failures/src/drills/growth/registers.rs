//! The history of clients that read and write a few registers.

use linearizability::{Limits, Operation, Register, RegisterOp, Verdict, check};

use super::fleet::Call;
use crate::drills::store::Outcome;

const KEYS: usize = 5;

/// Returns the key of request number `number`.
pub(super) fn key(number: u64) -> u32 {
    (number % KEYS as u64) as u32
}

/// Returns whether request number `number` is a write. A write stores its own number.
pub(super) fn is_write(number: u64) -> bool {
    number.is_multiple_of(2)
}

#[derive(Default)]
pub(super) struct History([Vec<Operation<RegisterOp<u64>>>; KEYS]);

impl History {
    /// Records a request that succeeded as `result`, or whose outcome is unknown. Returns whether it succeeded.
    pub(super) fn record(&mut self, call: Call, result: Option<RegisterOp<u64>>) -> bool {
        let Call { number, began, ended } = call;
        let ret = result.is_some().then(|| ended.as_nanos());
        if let Some(op) = result.or(is_write(number).then_some(RegisterOp::Write(number))) {
            let operation = Operation { process: number, op, call: began.as_nanos(), ret };
            self.0[key(number) as usize].push(operation);
        }
        ret.is_some()
    }

    pub(super) fn check(&self) -> Outcome {
        self.0.iter().enumerate().try_for_each(|(key, history)| {
            match check(&Register::default(), history, Limits::default()) {
                Verdict::Holds => Ok(()),
                verdict => Err(format!("key {key} fails the linearizability check: {verdict:?}")),
            }
        })
    }
}
