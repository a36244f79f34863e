//! Names from earlier releases.

#![allow(missing_docs, reason = "documented under their new names")]

use crate::{Completed, Raft, StateMachine};

// Earlier names of enums are re-exports, because variants cannot be imported through a type alias.
pub use crate::{Completed as Settled, ConfigurationError as Misstep, MemberStatus as Recognition};

#[deprecated(note = "renamed to `BootId`")]
pub type Life = crate::BootId;
#[deprecated(note = "renamed to `DiskId`")]
pub type Disk = crate::DiskId;
#[deprecated(note = "renamed to `NodeMetadata`")]
pub type Papers = crate::NodeMetadata;

impl<S: StateMachine> Raft<S> {
    /// The name of [`take_completed`](Raft::take_completed) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `take_completed`")]
    pub fn take_settled(&mut self) -> Vec<Completed<S>> {
        self.take_completed()
    }

    /// The name of [`drain_completed`](Raft::drain_completed) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `drain_completed`")]
    pub fn drain_settled(&mut self) -> impl Iterator<Item = Completed<S>> + '_ {
        self.drain_completed()
    }
}

#[cfg(feature = "net")]
pub(crate) mod net {
    use cluster::net::{NetNode, Server};
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use crate::{Raft, Request, Service, StateMachine};

    #[doc(hidden)]
    #[deprecated(note = "use `Server::hand_over`")]
    pub fn hand_over<S: StateMachine>(server: &Server<Raft<S>>)
    where
        Raft<S>: NetNode<Request = Request<S>>,
    {
        server.hand_over();
    }

    impl<S: StateMachine> Service<S>
    where
        S::Query: Serialize + DeserializeOwned,
        S::Answer: Serialize + DeserializeOwned,
    {
        #[doc(hidden)]
        #[deprecated(note = "use `Server::hand_over`")]
        pub fn hand_over(server: &Server<Self>) {
            server.hand_over();
        }
    }
}
