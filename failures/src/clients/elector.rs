//! The client for the leader election workload.

use cluster::Rng;

use crate::operations::Op;

use super::{Context, Generator, Next};

/// Repeatedly requests that a node act as the leader.
#[derive(Debug, Default)]
pub(crate) struct Elector {
    finishing: bool,
}

impl Generator for Elector {
    fn next(&mut self, _context: &mut Context<'_>, _rng: &mut Rng) -> Next {
        Next::Call(Op::Lead)
    }

    fn finish(&mut self) {
        self.finishing = true;
    }

    fn finished(&self) -> bool {
        self.finishing
    }
}
