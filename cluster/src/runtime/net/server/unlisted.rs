//! Records the unlisted nodes that connect while a server checks whether another cluster regards it as a member.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use crate::NodeId;
use crate::net::error::StartError;
use crate::net::limits::Limits;
use crate::runtime::lock;

/// The longest delay of a start, whatever the backoff of reconnects.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A check that receives the unlisted callers, and may refuse the start.
pub(crate) type CallerCheck = Box<dyn FnOnce(&BTreeSet<NodeId>) -> Result<(), StartError> + Send>;

pub(crate) struct UnlistedPeers {
    /// The nodes that are expected although they may be unlisted.
    expected: Vec<NodeId>,
    /// `None` once the check has passed.
    nodes: Mutex<Option<BTreeSet<NodeId>>>,
}

impl UnlistedPeers {
    pub(crate) fn new(expected: Vec<NodeId>) -> Self {
        Self { expected, nodes: Mutex::new(Some(BTreeSet::new())) }
    }

    /// Records that `caller`, which has data and is not listed here, regards this node as its peer. Returns `true` if the
    /// server must refuse it without sending the roster.
    pub(crate) fn note(&self, caller: NodeId) -> bool {
        let mut nodes = lock(&self.nodes);
        let nodes = nodes.as_mut().filter(|_| !self.expected.contains(&caller));
        nodes.map(|it| it.insert(caller)).is_some()
    }

    /// Returns the callers after every running node has had the time to reconnect.
    pub(crate) fn collect(&self, limits: &Limits) -> BTreeSet<NodeId> {
        platform::thread::sleep(limits.rest_max.saturating_mul(2).min(WAIT_MAX));
        lock(&self.nodes).clone().unwrap_or_default()
    }

    pub(crate) fn is_pending(&self) -> bool {
        lock(&self.nodes).is_some()
    }

    /// Lets the server handle all further callers as usual.
    pub(crate) fn close(&self) {
        *lock(&self.nodes) = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpected_callers_are_recorded_and_refused_until_the_check_has_passed() {
        let [survivor, lost] = [1, 2].map(NodeId::new);
        let callers = UnlistedPeers::new(vec![survivor]);
        assert_eq!([survivor, lost, lost].map(|it| callers.note(it)), [false, true, true]);
        let limits = Limits { rest_max: Duration::ZERO, ..Limits::default() };
        assert_eq!(callers.collect(&limits), [lost].into());
        callers.close();
        assert!(!callers.note(lost));
    }
}
