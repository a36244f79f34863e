//! The leader election interface that `dlock` and `bully` share.
//!
//! Both crates also offer these operations as inherent methods, so only generic code needs the traits.
//!
//! # Examples
//! ```
//! # use calls as cluster;
//! use cluster::election::{self, Candidate, Leadership};
//!
//! # async fn schedule_jobs(_: u64) {}
//! async fn scheduler<C: Candidate>(candidate: C, address: &str) -> Result<(), C::Error> {
//!     election::run(candidate.with_value(address), |term| schedule_jobs(term.token())).await
//! }
//! ```

use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use crate::call::Call;

/// A participant in a leader election.
pub trait Candidate: Clone + Send + Sync + 'static {
    /// The error of all operations.
    type Error: Error + Send + Sync + 'static;
    /// The owner of a term.
    type Guard: Guard<Error = Self::Error, Leadership = Self::Leadership>;
    /// The handle that [`run`] passes to its work.
    type Leadership: Leadership<Error = Self::Error>;
    /// The type that reports changes of the leader.
    type Observer: Observer<Error = Self::Error>;

    /// Sets the value that this candidate publishes when it becomes the leader, such as its address.
    #[must_use]
    fn with_value(self, value: impl Into<String>) -> Self;

    /// Waits until this candidate is the leader. Dropping the call withdraws the candidate.
    fn campaign(&self) -> Call<Result<Self::Guard, Self::Error>>;

    /// Starts to observe the election, without campaigning.
    fn observe(&self) -> Self::Observer;
}

/// The owner of one term as the leader. The guard renews its lease in the background, and resigns on drop.
pub trait Guard: Send + Sync + 'static {
    /// The error of all operations.
    type Error;
    /// A handle to the term.
    type Leadership;

    /// Returns a handle to the term. The handle does not keep the term alive.
    fn leadership(&self) -> Self::Leadership;

    /// Returns `true` if the leadership is lost. A loss is final. This call reads the clock and performs no I/O.
    fn is_lost(&self) -> bool;

    /// Waits until the leadership is lost, and returns the reason. If renewals fail, the call completes before the
    /// lease expires.
    fn lost(&self) -> Call<Self::Error>;

    /// Ends the term. Another candidate may lead immediately, so stop all work first.
    fn resign(self) -> Call<Result<(), Self::Error>>;
}

/// A handle to one term as the leader.
pub trait Leadership: Clone + Send + Sync + 'static {
    /// The error of all operations.
    type Error;

    /// Returns the fencing token, which is greater than that of every earlier term.
    fn token(&self) -> u64;

    /// Replaces the value that observers see. Fails if the term has ended.
    fn publish(&self, value: impl Into<String>) -> Call<Result<(), Self::Error>>;
}

/// Reports changes of the leader and of its value.
pub trait Observer: Send + 'static {
    /// The error of all operations.
    type Error;

    /// Waits until the leader or its value differs from the last result. The first call returns the current leader.
    ///
    /// A state that lasts only briefly may be skipped. Dropping the future loses no change.
    fn next_leader(&mut self) -> impl Future<Output = Result<Option<Leader>, Self::Error>> + Send;
}

/// A leader, as seen by an [`Observer`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The fencing token of the term.
    pub token: u64,
    /// The published value, which is empty by default.
    pub value: String,
}

impl Leader {
    /// Describes the leader that holds `token` and has published `value`.
    pub fn new(token: u64, value: impl Into<String>) -> Self {
        Self { token, value: value.into() }
    }
}

/// Runs `work` whenever `candidate` is the leader. When the work completes, resigns and returns its output.
///
/// If the leadership is lost, the future of `work` is dropped before the lease ends, and the candidate campaigns again.
/// As with any cancellation, this stops neither blocking code nor tasks that the work has spawned. Dropping the future
/// of `run` cancels the work and then resigns.
///
/// # Errors
/// Fails if a [campaign](Candidate::campaign) fails.
pub async fn run<C: Candidate, F: Future>(
    candidate: C,
    mut work: impl FnMut(C::Leadership) -> F,
) -> Result<F::Output, C::Error> {
    loop {
        let guard = candidate.campaign().await?;
        if guard.is_lost() {
            continue;
        }
        if let Some(output) = while_leading(&guard, work(guard.leadership())).await {
            // The work is complete, so a failed resignation only delays the next leader.
            let _ = guard.resign().await;
            return Ok(output);
        }
    }
}

/// Runs `work`, or drops it and returns `None` when the leadership is lost.
async fn while_leading<F: Future>(guard: &impl Guard, work: F) -> Option<F::Output> {
    let (mut work, mut lost) = (pin!(work), pin!(guard.lost()));
    poll_fn(|context| {
        // After a pause of the process, this task may run before the timer that completes `lost`.
        if lost.as_mut().poll(context).is_ready() || guard.is_lost() {
            return Poll::Ready(None);
        }
        work.as_mut().poll(context).map(Some)
    })
    .await
}
