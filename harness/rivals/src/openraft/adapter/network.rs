//! The RPCs between nodes.

use std::io;
use std::time::Duration;

use ::openraft::error::{InstallSnapshotError, RPCError, RaftError, Unreachable};
use ::openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use ::openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use ::openraft::{EmptyNode, Raft};
use serde::{Deserialize, Serialize};

use super::TypeConfig;

/// The delay before retrying an unreachable peer. The default of 500 ms would keep a restarted node waiting for longer
/// than its election timeout.
const BACKOFF: Duration = Duration::from_millis(20);

/// An RPC request.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "")]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants wrap openraft's types")]
pub enum Request<C: TypeConfig> {
    Append(AppendEntriesRequest<C>),
    Vote(VoteRequest<u64>),
    Snapshot(Box<InstallSnapshotRequest<C>>),
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants wrap openraft's types")]
pub enum Response {
    Append(AppendEntriesResponse<u64>),
    Vote(VoteResponse<u64>),
    Snapshot(InstallSnapshotResponse<u64>),
    /// The peer failed to handle the request, usually because it has stopped.
    Failed,
}

impl<C: TypeConfig> Request<C> {
    /// Handles this request on the node `raft`.
    pub async fn handle(self, raft: &Raft<C>) -> Response {
        let response = match self {
            Self::Append(rpc) => raft.append_entries(rpc).await.ok().map(Response::Append),
            Self::Vote(rpc) => raft.vote(rpc).await.ok().map(Response::Vote),
            Self::Snapshot(rpc) => raft.install_snapshot(*rpc).await.ok().map(Response::Snapshot),
        };
        response.unwrap_or(Response::Failed)
    }
}

/// Delivers the requests of one node to its peers.
pub trait Transport<C: TypeConfig>: Clone + Send + Sync + 'static {
    /// Sends `request` to the node `to`. An error marks the peer as unreachable.
    fn call(
        &self,
        to: u64,
        request: Request<C>,
    ) -> impl Future<Output = io::Result<Response>> + Send;
}

/// The network of a node.
#[derive(Clone, Debug)]
pub struct Network<T>(T);

impl<T> Network<T> {
    /// Creates a network that sends requests over `transport`.
    pub fn new(transport: T) -> Self {
        Self(transport)
    }
}

impl<C: TypeConfig, T: Transport<C>> RaftNetworkFactory<C> for Network<T> {
    type Network = Peer<T>;

    async fn new_client(&mut self, to: u64, _: &EmptyNode) -> Peer<T> {
        Peer { transport: self.0.clone(), to }
    }
}

/// An RPC client for one peer.
#[derive(Debug)]
pub struct Peer<T> {
    transport: T,
    to: u64,
}

type RpcResult<T, E = RaftError<u64>> = Result<T, RPCError<u64, EmptyNode, E>>;

fn unreachable(result: io::Result<Response>) -> Unreachable {
    Unreachable::new(&result.err().unwrap_or_else(|| io::Error::other("the peer has stopped")))
}

impl<C: TypeConfig, T: Transport<C>> RaftNetwork<C> for Peer<T> {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        match self.transport.call(self.to, Request::Append(rpc)).await {
            Ok(Response::Append(response)) => Ok(response),
            failed => Err(unreachable(failed).into()),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<C>,
        _: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        match self.transport.call(self.to, Request::Snapshot(Box::new(rpc))).await {
            Ok(Response::Snapshot(response)) => Ok(response),
            failed => Err(unreachable(failed).into()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _: RPCOption) -> RpcResult<VoteResponse<u64>> {
        match self.transport.call(self.to, Request::Vote(rpc)).await {
            Ok(Response::Vote(response)) => Ok(response),
            failed => Err(unreachable(failed).into()),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
