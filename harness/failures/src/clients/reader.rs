//! A client that reads and writes registers.

use cluster::{Rng, Timestamp};

use crate::checkers::history::{Call, End};
use crate::operations::{Op, Outcome, ReadPath, Ticket};
use crate::scenario::manual::ManualOp;

use super::{Context, Generator, NO_SUCH_OPERATION, Next, Requested, THINK};

/// The number of registers in a run. It is small so that clients contend.
const KEYS: u32 = 3;

/// Reads and writes random registers, and reads every register once more at the end of the run.
#[derive(Debug)]
pub(crate) struct Reader {
    session: Session,
    /// The read paths that the client chooses from.
    paths: &'static [ReadPath],
    /// In the final phase, the keys that the client must still read.
    last_reads: Option<Vec<u32>>,
}

/// The state of the client's write session.
#[derive(Debug)]
enum Session {
    /// The client uses no session, so a write with an unknown outcome is not retried.
    Unwanted,
    /// The client must open a session before its next write.
    Wanted,
    /// A session is open. Holds the ticket of the last command, or sequence number zero before the first command.
    Open(Ticket),
}

impl Reader {
    /// Creates a client that writes in sessions if `in_sessions` is set, and reads through any of `paths`.
    pub(crate) fn new(in_sessions: bool, paths: &'static [ReadPath]) -> Self {
        let session = if in_sessions { Session::Wanted } else { Session::Unwanted };
        Self { session, paths, last_reads: None }
    }

    fn read(&self, key: u32, rng: &mut Rng) -> Op {
        let path = match self.paths {
            [] => ReadPath::Usual,
            [only] => *only,
            several => several[rng.index(several.len())],
        };
        Op::Read { key, path }
    }

    fn write(&mut self, key: u32, context: &mut Context<'_>) -> Op {
        let ticket = match &mut self.session {
            Session::Unwanted => None,
            Session::Wanted => return Op::Open,
            Session::Open(ticket) => {
                ticket.sequence += 1;
                Some(*ticket)
            }
        };
        Op::Write { key, value: context.number(), ticket }
    }
}

impl Generator for Reader {
    fn next(&mut self, context: &mut Context<'_>, rng: &mut Rng) -> Next {
        let last = self.last_reads.as_ref().and_then(|reads| reads.first());
        if let Some(&key) = last {
            return Next::Call(self.read(key, rng));
        }
        let key = rng.below(u64::from(KEYS)) as u32;
        Next::Call(if rng.chance(500_000) { self.write(key, context) } else { self.read(key, rng) })
    }

    fn ended(&mut self, context: &mut Context<'_>, rng: &mut Rng, call: &Call) -> Timestamp {
        if let (Some(reads), Op::Read { key, .. }) = (&mut self.last_reads, &call.op)
            && matches!(call.end, End::Done(_))
        {
            reads.retain(|left| left != key);
        }
        match (&call.op, &call.end) {
            (Op::Open, End::Done(Outcome::Opened { session })) => {
                self.session = Session::Open(Ticket { session: *session, sequence: 0 });
            }
            // The write may still be executed, or the session may have expired, so open a new session.
            (Op::Write { ticket: Some(_), .. }, End::Unknown) => self.session = Session::Wanted,
            (_, End::Done(_) | End::Refused(_) | End::Unknown) => {}
        }
        context.now() + rng.span(THINK)
    }

    fn request(&mut self, context: &mut Context<'_>, op: ManualOp) -> Requested {
        match op {
            ManualOp::Read => Ok(Some(Op::read(0))),
            ManualOp::Write => {
                Ok(Some(Op::Write { key: 0, value: context.number(), ticket: None }))
            }
            _ => NO_SUCH_OPERATION,
        }
    }

    fn finish(&mut self) {
        self.last_reads.get_or_insert_with(|| (0..KEYS).collect());
    }

    fn finished(&self) -> bool {
        self.last_reads.as_ref().is_some_and(Vec::is_empty)
    }

    fn die(&mut self, _context: &mut Context<'_>) {
        if let Session::Open(_) = self.session {
            self.session = Session::Wanted;
        }
    }
}
