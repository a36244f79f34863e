//! Support for running nodes as separate processes with [`cluster::net`].

use std::time::Duration;

use cluster::call::Caller;
use cluster::net::{NetNode, Remote, Server, StartError};

use crate::{LockNode, Locks, Request, ServiceNode};

/// The timeout for the leadership transfer during a graceful shutdown.
const HAND_OVER: Duration = Duration::from_secs(2);

/// Transfers the leadership to another node if the server's node is the leader.
///
/// Call this before [`Server::retire`]. If the transfer does not complete within two seconds, the other nodes elect a
/// leader after this node has stopped.
pub fn hand_over(server: &Server<LockNode>) {
    transfer_leadership(server);
}

impl ServiceNode {
    /// Transfers the leadership before a graceful shutdown, as [`hand_over`] does for a [`LockNode`].
    pub fn hand_over(server: &Server<Self>) {
        transfer_leadership(server);
    }
}

fn transfer_leadership<N: NetNode<Request: From<Request>>>(server: &Server<N>) {
    if server.state().leads() {
        // The shutdown proceeds whether or not the transfer succeeds.
        let _ = server.ask(Request::HandOver.into(), HAND_OVER);
    }
}

impl Locks {
    /// Creates a client for the cluster named `cluster`, whose nodes are listed as in `1=host:7001,2=host:7002`.
    /// The address of any one node, as in `host:7001`, also works. This call then blocks until that node lists the members.
    ///
    /// The client is a new owner whose name starts with `name`, as with [`Locks::new`].
    ///
    /// The connections are established in the background. To use TLS or other limits, build a [`Remote`] instead.
    ///
    /// # Errors
    /// Returns [`StartError::Invalid`] if the name or the [node list](Remote::builder_for) is invalid, and
    /// [`StartError::System`] if the operating system has run out of threads or file descriptors, or if the members
    /// cannot be discovered.
    ///
    /// # Panics
    /// Panics if the operating system cannot start the timer thread.
    ///
    /// # Examples
    /// ```no_run
    /// let locks = dlock::Locks::connect_to("locks", "1=db-1:7001,2=db-2:7001,3=db-3:7001", "worker")?;
    /// # Ok::<(), dlock::cluster::net::StartError>(())
    /// ```
    pub fn connect_to(cluster: &str, nodes: &str, name: &str) -> Result<Self, StartError> {
        let remote = Remote::builder_for(cluster, nodes)?.connect()?;
        Ok(Self::new(Caller::over(remote), name))
    }
}
