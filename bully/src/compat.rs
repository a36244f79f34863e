//! Names from earlier releases.

use cluster::Epoch;

use crate::Bully;

impl Bully {
    /// The name of [`elected_epoch`](Bully::elected_epoch) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `elected_epoch`")]
    pub fn reigns(&self) -> Option<Epoch> {
        self.elected_epoch()
    }
}

#[cfg(feature = "net")]
pub(crate) mod net {
    use cluster::net::{NetNode, Server};

    use crate::reconfigurable::inner::Inner;
    use crate::{Bully, Elector, Reconfigurable, Request};

    #[doc(hidden)]
    #[deprecated(note = "use `Server::hand_over`")]
    pub fn hand_over(server: &Server<Bully>) {
        server.hand_over();
    }

    impl Elector {
        #[doc(hidden)]
        #[deprecated(note = "use `Server::hand_over`")]
        pub fn hand_over(server: &Server<Self>) {
            server.hand_over();
        }
    }

    impl<N: Inner> Reconfigurable<N>
    where
        Self: NetNode<Request: From<Request>>,
    {
        #[doc(hidden)]
        #[deprecated(note = "use `Server::hand_over`")]
        pub fn hand_over(server: &Server<Self>) {
            server.hand_over();
        }
    }
}
