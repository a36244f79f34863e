//! Connects clients to nodes that run in other processes.

use cluster::call::Caller;
use cluster::net::{Remote, StartError};

use crate::Locks;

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
