//! The client that changes the voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::call::{Call, CallError, Caller};
use cluster::{Extended, Members, Node, NodeId, Port};

use crate::protocol::{self, VoterReply, VoterRequest};

/// The delay between the steps of a change.
const POLL: Duration = Duration::from_millis(50);
/// The timeout for one attempt of a joining node to become a voter.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The requests of a reconfigurable node whose inner node also serves `Q`.
pub(crate) type Request<Q> = Extended<protocol::Request, Extended<Q, VoterRequest>>;
pub(crate) type Response<P> = Extended<protocol::Response, Extended<P, VoterReply>>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(
        "the voters are unchanged: {0} must be up and upgraded for the first change of the voters ({1}); \
         if it is lost, replace it first, as in \"A lost machine\" in the manual"
    )]
    Unsupported(NodeId, CallError),
    #[error("a cluster needs between 1 and {} voters", Members::MAX)]
    InvalidCount,
    #[error(
        "the voters are unchanged, because the leader cannot reach {}: start each stopped node, give an empty \
         one `--join` in place of `--nodes`, and check the addresses in every node's `--nodes`",
        list(.0)
    )]
    Unreachable(Vec<NodeId>),
    #[error("the change is not complete: run the command again")]
    Incomplete,
}

/// A client for the voter requests of nodes of type `N`.
pub(crate) struct Voters<N: Node> {
    pub(crate) caller: Caller<N>,
    /// All listed nodes.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) timeout: Duration,
}

impl<N, Q, P> Voters<N>
where
    N: Node<Request = Request<Q>, Response = Response<P>>,
    P: Send + 'static,
{
    /// Makes the joining node `here` a voter. `port` belongs to its server.
    pub(crate) fn promote(port: Arc<dyn Port<N>>, here: NodeId) -> Result<(), ChangeError> {
        let nodes = port.members().to_vec();
        let voters = Self { caller: Caller::over(port), nodes, timeout: JOIN_TIMEOUT };
        voters.change(VoterRequest::Add, here).map(drop)
    }

    /// Repeats `change`, which concerns `node`, until it is complete. Returns the new voters.
    pub(crate) fn change(
        &self,
        change: fn(NodeId) -> VoterRequest,
        node: NodeId,
    ) -> Result<Vec<NodeId>, ChangeError> {
        self.check_support(node)?;
        let (begun, mut has_begun) = (platform::now(), false);
        loop {
            let response = match self.caller.ask(change(node).into_request(), self.timeout).wait() {
                Err(_) if has_begun => return Err(ChangeError::Incomplete),
                response => VoterReply::from_response(response?),
            };
            // The leader may have stored the new voters.
            has_begun |= matches!(response, Some(VoterReply::Pending));
            match response {
                Some(VoterReply::Voters { voters, .. }) => return Ok(voters),
                Some(VoterReply::InvalidCount) => return Err(ChangeError::InvalidCount),
                _ if platform::since(begun) < self.timeout => platform::thread::sleep(POLL),
                Some(VoterReply::Unreachable(nodes)) => {
                    return Err(ChangeError::Unreachable(nodes));
                }
                _ => return Err(ChangeError::Incomplete),
            }
        }
    }

    /// Checks that the voters have changed before, or that all nodes except `changed` support a change.
    fn check_support(&self, changed: NodeId) -> Result<(), ChangeError> {
        let mut verdict = Ok(());
        for (node, call) in self.views().into_iter().filter(|&(node, _)| node != changed) {
            match call.wait().map(VoterReply::from_response) {
                Ok(Some(VoterReply::Voters { is_initial: false, .. })) => return Ok(()),
                Ok(_) => {}
                Err(error) => verdict = Err(ChangeError::Unsupported(node, error)),
            }
        }
        verdict
    }

    /// Queries all listed nodes concurrently.
    pub(crate) fn views(&self) -> BTreeMap<NodeId, Call<Result<Response<P>, CallError>>> {
        let ask = |node| self.caller.call(node, VoterRequest::Show.into_request(), self.timeout);
        self.nodes.iter().map(|&node| (node, ask(node))).collect()
    }
}

pub(crate) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
