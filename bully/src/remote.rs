//! Connects clients to nodes that run in other processes.

use std::time::Duration;

use cluster::NodeId;
use cluster::call::Caller;
use cluster::net::{NetNode, Remote, StartError};

use crate::{Candidate, Election};

impl Election {
    /// Creates a client for the cluster named `cluster`, whose nodes are listed as in `1=host:7001,2=host:7002`.
    ///
    /// Calls time out after 10 s unless [`with_timeout`](Self::with_timeout) is used.
    ///
    /// The connections are established in the background. To use TLS or other limits, build a [`Remote`] instead.
    ///
    /// # Errors
    /// Returns [`StartError::Invalid`] if the name or the [node list](cluster::net::parse_nodes) is invalid, and
    /// [`StartError::System`] if the operating system has run out of threads or file descriptors.
    ///
    /// # Examples
    /// ```no_run
    /// let election = bully::Election::connect_to("scheduler", "1=db-1:7001,2=db-2:7001,3=db-3:7001")?;
    /// # Ok::<(), bully::cluster::net::StartError>(())
    /// ```
    pub fn connect_to(cluster: &str, nodes: &str) -> Result<Self, StartError> {
        Ok(Self::new(connect(cluster, nodes)?, Duration::from_secs(10)))
    }
}

impl Candidate {
    /// Creates a candidate that campaigns through `node`, which runs in another process. The other arguments are those
    /// of [`Election::connect_to`].
    ///
    /// # Errors
    /// Fails like `Election::connect_to`.
    pub fn connect_to(cluster: &str, nodes: &str, node: NodeId) -> Result<Self, StartError> {
        Ok(Self::new(connect(cluster, nodes)?, node))
    }
}

fn connect<N: NetNode>(cluster: &str, nodes: &str) -> Result<Caller<N>, StartError> {
    Ok(Caller::over(Remote::<N>::builder_for(cluster, nodes)?.connect()?))
}
