//! The client for the leader election workload.

use cluster::Rng;

use crate::operations::Op;
use crate::scenario::manual::ManualOp;

use super::{Context, Generator, NO_SUCH_OPERATION, Next, Requested};

/// Repeatedly requests that a node act as the leader.
#[derive(Debug)]
pub(crate) struct Elector {
    /// Whether a refusal names the leader.
    gets_hints: bool,
    finishing: bool,
}

impl Elector {
    pub(crate) fn new(gets_hints: bool) -> Self {
        Self { gets_hints, finishing: false }
    }
}

impl Generator for Elector {
    fn next(&mut self, _context: &mut Context<'_>, _rng: &mut Rng) -> Next {
        Next::Call(Op::Lead)
    }

    fn request(&mut self, _context: &mut Context<'_>, op: ManualOp) -> Requested {
        if op == ManualOp::Lead { Ok(Some(Op::Lead)) } else { NO_SUCH_OPERATION }
    }

    fn retries_in_turn(&self) -> bool {
        !self.gets_hints
    }

    fn finish(&mut self) {
        self.finishing = true;
    }

    fn finished(&self) -> bool {
        self.finishing
    }
}
