//! Leader election. The leader is the holder of an exclusive lock.

use std::fmt;
use std::sync::Arc;

use calls::election::{self, Leader};

use super::acquire::acquire;
use super::context::Context;
use super::guard::{Guard, Ticket, publish};
use super::request::LockRequest;
use super::status::{Holder, Watch, inspect};
use crate::FencingToken;
use crate::backend::{Call, Error};

/// A leader election. Created by [`Client::election`](crate::Client::election).
///
/// Candidates lead in order of arrival, and a new candidate never displaces the leader. An election and a lock with the
/// same name are the same thing. Generic code can use an election through the traits of [`calls::election`].
#[derive(Clone)]
#[must_use]
pub struct Election {
    pub(super) context: Context,
    pub(super) name: String,
    pub(super) value: String,
}

impl Election {
    /// Sets the value that this candidate publishes when it becomes the leader, such as its address.
    pub fn with_value(self, value: impl Into<String>) -> Self {
        Self { value: value.into(), ..self }
    }

    /// Waits until this candidate is the leader. To resign, release or drop the guard. Dropping the call withdraws the
    /// candidate.
    ///
    /// # Errors
    /// Fails like [`Client::lock`](crate::Client::lock).
    pub fn campaign(&self) -> Call<Guard> {
        let request = LockRequest::exclusive(&self.name).with_value(&self.value);
        let context = self.context.clone();
        Call::run(async move { acquire(&context, &request).await })
    }

    /// Runs `work` whenever this candidate is the leader. When the work completes, resigns and returns its output.
    ///
    /// If the leadership is lost, the future of `work` is dropped before the lease ends, and the candidate campaigns
    /// again. As with any cancellation, this stops neither blocking code nor tasks that the work has spawned. Dropping
    /// the future of `run` cancels the work and then resigns.
    ///
    /// # Errors
    /// Fails like [`Client::lock`](crate::Client::lock).
    ///
    /// # Examples
    /// ```no_run
    /// # use dlock_client as dlock;
    /// # async fn schedule_jobs(_: dlock::FencingToken) {}
    /// # async fn f(locks: dlock::Client) -> Result<(), dlock::client::Error> {
    /// locks.election("scheduler").run(|leadership| schedule_jobs(leadership.token())).await?;
    /// # Ok(()) }
    /// ```
    pub async fn run<F: Future>(
        self,
        work: impl FnMut(Leadership) -> F,
    ) -> Result<F::Output, Error> {
        election::run(self, work).await
    }

    /// Returns the current leader.
    ///
    /// # Errors
    /// Fails like [`Client::inspect`](crate::Client::inspect).
    pub fn leader(&self) -> Call<Option<Holder>> {
        let status = inspect(self.context.clone(), self.name.clone());
        Call::run(async move { Ok(status.await?.holders.pop()) })
    }

    /// Returns a watch that reports changes of the leader and of its value.
    pub fn observe(&self) -> Watch {
        Watch::new(&self.context, self.name.clone())
    }
}

/// One term as the leader, which [`Election::run`] passes to its work.
#[derive(Clone)]
pub struct Leadership {
    ticket: Arc<Ticket>,
    token: FencingToken,
}

impl Leadership {
    /// Returns the fencing token, which is greater than that of every earlier leader.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Replaces the value that observers see.
    ///
    /// # Errors
    /// Fails like [`Guard::publish`].
    pub fn publish(&self, value: impl Into<String>) -> Call<()> {
        publish(Arc::clone(&self.ticket), value.into())
    }
}

impl election::Candidate for Election {
    type Error = Error;
    type Guard = Guard;
    type Leadership = Leadership;
    type Observer = Watch;

    fn with_value(self, value: impl Into<String>) -> Self {
        self.with_value(value)
    }

    fn campaign(&self) -> Call<Guard> {
        self.campaign()
    }

    fn observe(&self) -> Watch {
        self.observe()
    }
}

impl election::Guard for Guard {
    type Error = Error;
    type Leadership = Leadership;

    fn leadership(&self) -> Leadership {
        Leadership { ticket: Arc::clone(&self.ticket), token: self.token() }
    }

    fn is_lost(&self) -> bool {
        self.check().is_err()
    }

    fn lost(&self) -> calls::Call<Error> {
        self.lost()
    }

    fn resign(self) -> Call<()> {
        self.release()
    }
}

impl election::Leadership for Leadership {
    type Error = Error;

    fn token(&self) -> u64 {
        self.token.get()
    }

    fn publish(&self, value: impl Into<String>) -> Call<()> {
        self.publish(value)
    }
}

impl election::Observer for Watch {
    type Error = Error;

    async fn next_leader(&mut self) -> Result<Option<Leader>, Error> {
        let holder = self.changed().await?.holders.pop();
        Ok(holder.map(|holder| Leader::new(holder.token.get(), holder.value)))
    }
}

impl fmt::Debug for Election {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Election").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership").field("token", &self.token).finish_non_exhaustive()
    }
}
