//! The client for the leader election workload.

use cluster::Rng;

use crate::operations::Op;
use crate::scenario::manual::ManualOp;

use super::{Context, Generator, NO_SUCH_OPERATION, Next, Requested};

/// Repeatedly requests that a node act as the leader.
#[derive(Debug, Default)]
pub(crate) struct Elector {
    finishing: bool,
}

impl Generator for Elector {
    fn next(&mut self, _context: &mut Context<'_>, _rng: &mut Rng) -> Next {
        Next::Call(Op::Lead)
    }

    fn request(&mut self, _context: &mut Context<'_>, op: ManualOp) -> Requested {
        if op == ManualOp::Lead { Ok(Some(Op::Lead)) } else { NO_SUCH_OPERATION }
    }

    fn finish(&mut self) {
        self.finishing = true;
    }

    fn finished(&self) -> bool {
        self.finishing
    }
}
