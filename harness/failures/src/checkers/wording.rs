//! The notation that all verdicts use for clients, nodes and calls.

use std::fmt;

use crate::checkers::history::{Call, End};
use crate::operations::Op;

/// The increment for a client's process number. It exceeds the number of clients, so numbers never collide.
pub(crate) const PROCESS_STEP: u32 = 1_000;

/// Returns the number of the client that sent `op` as `process`. The number of a lock's client is its owner id.
pub(crate) fn client(process: u32, op: &Op) -> u32 {
    match op {
        Op::Acquire { owner, .. } | Op::Renew { owner, .. } | Op::Release { owner, .. } => *owner,
        _ => process % PROCESS_STEP,
    }
}

/// Formats the request and its result, such as `client 2 asked n1 to read register 0 and was told "value 7"`, followed
/// by the times of both.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, op, node, invoked, returned, end } = self;
        write!(f, "client {} asked {node} to {op} and ", client(*process, op))?;
        match end {
            End::Done(outcome) => write!(f, "was told \"{outcome}\"")?,
            End::Refused(refusal) => write!(f, "was told \"{refusal}\"")?,
            End::Unknown => f.write_str("got no result")?,
        }
        write!(f, " (from {invoked:?} to {returned:?})")
    }
}
