//! Connects a client to nodes that run in other processes.

use cluster::call::Caller;
use cluster::net::{Remote, StartError};

use crate::store::Store;

impl Store {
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
    /// let store = quorum::Store::connect_to("users", "1=db-1:7001,2=db-2:7001,3=db-3:7001")?;
    /// # Ok::<(), quorum::cluster::net::StartError>(())
    /// ```
    pub fn connect_to(cluster: &str, nodes: &str) -> Result<Self, StartError> {
        let remote = Remote::builder_for(cluster, nodes)?.connect()?;
        Ok(Self::new(Caller::over(remote), Self::TIMEOUT))
    }
}
