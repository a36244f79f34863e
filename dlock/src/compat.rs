//! Names from earlier releases.

use std::time::Duration;

use crate::Locks;

impl Locks {
    /// The name of [`with_timeout`](Locks::with_timeout) in earlier releases.
    #[deprecated(note = "renamed to `with_timeout`")]
    #[must_use]
    pub fn patience(self, span: Duration) -> Self {
        self.with_timeout(span)
    }
}

#[cfg(feature = "net")]
pub(crate) mod net {
    use cluster::net::Server;

    use crate::{LockNode, ServiceNode};

    #[doc(hidden)]
    #[deprecated(note = "use `Server::hand_over`")]
    pub fn hand_over(server: &Server<LockNode>) {
        server.hand_over();
    }

    impl ServiceNode {
        #[doc(hidden)]
        #[deprecated(note = "use `Server::hand_over`")]
        pub fn hand_over(server: &Server<Self>) {
            server.hand_over();
        }
    }
}
