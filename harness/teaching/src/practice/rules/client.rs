//! The client that scripts use to test a register that three nodes replicate.

use std::time::Duration;

use cluster::NodeId;

use failures::operations::{Op, Outcome, Refusal};

use super::script::{Checked, Script};

pub(super) const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const CLIENT: u32 = 0;
const KEY: u32 = 0;
/// A register that is never read.
const SPARE_KEY: u32 = 1;
/// The time within which a connected majority must serve a request.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);
/// The delay after every node of a majority has failed to serve a request.
pub(super) const BACKOFF: Duration = Duration::from_millis(200);

/// A client that writes increasing values, and checks the values that it reads after its first acknowledged write.
pub(super) struct Client<'a> {
    pub(super) script: &'a mut Script,
    last_sent: u64,
    /// The value that was last acknowledged or read.
    current: u64,
    /// The writes with an unknown outcome, which may take effect once, at any time.
    in_doubt: Vec<u64>,
}

impl<'a> Client<'a> {
    pub(super) fn new(script: &'a mut Script) -> Self {
        Self { script, last_sent: 0, current: 0, in_doubt: Vec::new() }
    }

    /// Cuts off only `node`, and returns the other nodes.
    pub(super) fn isolate(&mut self, node: NodeId) -> Vec<NodeId> {
        let others: Vec<_> = NODES.into_iter().filter(|&other| other != node).collect();
        self.script.isolate(node, &others);
        others
    }

    /// Sends a write to `node` without waiting for its outcome.
    pub(super) fn begin_write(&mut self, node: NodeId) {
        self.last_sent += 1;
        self.in_doubt.push(self.last_sent);
        self.script.send(CLIENT, node, Op::Write { key: KEY, value: self.last_sent, ticket: None });
    }

    /// Sends one write to `node`, and returns `true` if it is served.
    pub(super) fn write(&mut self, node: NodeId) -> Checked<bool> {
        self.last_sent += 1;
        let value = self.last_sent;
        match self.script.call(CLIENT, node, Op::Write { key: KEY, value, ticket: None }) {
            Ok(_) => self.current = value,
            Err(Refusal::Unknown) => self.in_doubt.push(value),
            Err(_) => {}
        }
        Ok(self.current == value)
    }

    /// Sends a write to `node` that lengthens a replicated log, but does not change the value that reads return.
    pub(super) fn write_elsewhere(&mut self, node: NodeId) {
        let op = Op::Write { key: SPARE_KEY, value: self.last_sent, ticket: None };
        // No later check depends on the outcome.
        let _ = self.script.call(CLIENT, node, op);
    }

    /// Like [`write_elsewhere`](Self::write_elsewhere), without waiting for the outcome.
    pub(super) fn begin_write_elsewhere(&mut self, node: NodeId) {
        self.script.send(
            CLIENT,
            node,
            Op::Write { key: SPARE_KEY, value: self.last_sent, ticket: None },
        );
    }

    /// Sends one read to `node`, and returns `true` if it is served.
    pub(super) fn read(&mut self, node: NodeId) -> Checked<bool> {
        let is_valid = |value| value == self.current || self.in_doubt.contains(&value);
        match self.script.call(CLIENT, node, Op::read(KEY)) {
            Ok(Outcome::Value(Some(value))) if is_valid(value) => {
                self.current = value;
                self.in_doubt.retain(|&other| other != value);
                Ok(true)
            }
            Ok(_) => Err(format!("value {}, which was last written or read", self.current)),
            Err(_) => Ok(false),
        }
    }

    /// Sends `request` to each of `nodes` in turn, and returns the first node that serves it.
    pub(super) fn retry(
        &mut self,
        nodes: &[NodeId],
        request: fn(&mut Self, NodeId) -> Checked<bool>,
    ) -> Checked<NodeId> {
        let deadline = self.script.now() + DEADLINE;
        while self.script.now() < deadline {
            for &node in nodes {
                if request(self, node)? {
                    return Ok(node);
                }
            }
            self.script.wait(BACKOFF);
        }
        Err(format!("a connected majority to serve a request within {DEADLINE:?}"))
    }
}
