//! The client that campaigns through an `Elector`, and its implementation of [`cluster::election`].

mod error;
mod guard;
mod link;
mod watch;

use std::time::Duration;

use cluster::NodeId;
use cluster::call::{Call, Caller};
use cluster::election::{self, Leader};

use crate::elector::Elector;
use crate::elector::protocol::{CandidateReply, CandidateRequest};
pub use error::CandidateError;
use guard::Ticket;
pub use guard::{Guard, Leadership};
use link::Link;
pub use watch::Watch;

/// A participant in the election of a cluster of [`Elector`]s.
///
/// A candidate campaigns through one node, and has that node's priority. If several candidates use the same node, one
/// of them leads at a time. Generic code can use a candidate through the traits of [`cluster::election`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Candidate {
    link: Link,
    value: String,
}

impl Candidate {
    /// Creates a candidate that campaigns through `node`, which usually runs in the same process or on the same machine.
    pub fn new(caller: Caller<Elector>, node: NodeId) -> Self {
        Self { link: Link { caller, node, timeout: Duration::from_secs(10) }, value: String::new() }
    }

    /// Sets the time to wait for a reply, and to retry after a failed request. The default is 10 s.
    ///
    /// If the node hangs, a campaign waits for both periods. A call that times out then takes up to a second longer, to
    /// check whether the node is an `Elector`.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.link.timeout = timeout;
        self
    }

    /// Sets the value that this candidate publishes when it becomes the leader, such as its address.
    pub fn with_value(self, value: impl Into<String>) -> Self {
        Self { value: value.into(), ..self }
    }

    /// Waits until this candidate is the leader, however long that takes. Dropping the call withdraws the candidate.
    ///
    /// # Errors
    /// Fails if the value is too long, or if the candidate's node has too many candidates, is not an `Elector`, or stays
    /// unreachable for the [timeout](Self::with_timeout).
    pub fn campaign(&self) -> Call<Result<Guard, CandidateError>> {
        let Self { link, value } = self.clone();
        let ticket = Ticket::new(link.clone());
        let request =
            CandidateRequest::Campaign { ticket: ticket.id, value, wait: link.timeout / 2 };
        Call::run(async move {
            loop {
                match link.send_with_retries(&request).await? {
                    (CandidateReply::Waiting, _) => {}
                    (CandidateReply::Leading { epoch, valid_for }, sent) => {
                        let until =
                            sent.checked_add(valid_for).ok_or(CandidateError::Unsupported)?;
                        return Ok(Guard::new(ticket, epoch, until));
                    }
                    (refusal, _) => return Err(CandidateError::of(&refusal)),
                }
            }
        })
    }

    /// Runs `work` whenever this candidate is the leader, and cancels it when the leadership is lost. When the work
    /// completes, resigns and returns its output. See [`cluster::election::run`].
    ///
    /// # Errors
    /// Fails like [`campaign`](Self::campaign).
    pub async fn run<F: Future>(
        self,
        work: impl FnMut(Leadership) -> F,
    ) -> Result<F::Output, CandidateError> {
        election::run(self, work).await
    }

    /// Returns the leading candidate's token and value, or `None` if the nodes that reply know no such candidate.
    ///
    /// # Errors
    /// Fails if the nodes are not `Elector`s or do not reply within the [timeout](Self::with_timeout).
    pub fn leader(&self) -> Call<Result<Option<Leader>, CandidateError>> {
        let link = self.link.clone();
        Call::run(async move { watch::leader(&link).await })
    }

    /// Returns a watch that reports changes of the leader and of its value. Observing does not start a campaign.
    pub fn observe(&self) -> Watch {
        Watch::new(self.link.clone())
    }
}

impl election::Candidate for Candidate {
    type Error = CandidateError;
    type Guard = Guard;
    type Leadership = Leadership;
    type Observer = Watch;

    fn with_value(self, value: impl Into<String>) -> Self {
        self.with_value(value)
    }

    fn campaign(&self) -> Call<Result<Guard, CandidateError>> {
        self.campaign()
    }

    fn observe(&self) -> Watch {
        self.observe()
    }
}

impl election::Guard for Guard {
    type Error = CandidateError;
    type Leadership = Leadership;

    fn leadership(&self) -> Leadership {
        self.leadership()
    }

    fn is_lost(&self) -> bool {
        self.check().is_err()
    }

    fn lost(&self) -> Call<CandidateError> {
        self.lost()
    }

    fn resign(self) -> Call<Result<(), CandidateError>> {
        self.resign()
    }
}

impl election::Leadership for Leadership {
    type Error = CandidateError;

    fn token(&self) -> u64 {
        self.token().get()
    }

    fn publish(&self, value: impl Into<String>) -> Call<Result<(), CandidateError>> {
        self.publish(value)
    }
}

impl election::Observer for Watch {
    type Error = CandidateError;

    async fn next_leader(&mut self) -> Result<Option<Leader>, CandidateError> {
        self.changed().await
    }
}
