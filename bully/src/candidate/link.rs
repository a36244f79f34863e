//! Sends a candidate's requests to its node.

use std::time::{Duration, Instant};

use cluster::call::{Call, Caller};
use cluster::{Extended, NodeId};

use super::error::CandidateError;
use crate::elector::Elector;
use crate::elector::protocol::{CandidateReply, CandidateRequest};
use crate::message::Request;

/// The delay before an unanswered request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The longest wait for the replies that explain a failure. A node that hangs would otherwise double the timeout.
const DIAGNOSIS_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) caller: Caller<Elector>,
    pub(super) node: NodeId,
    pub(super) timeout: Duration,
}

impl Link {
    /// Sends `request` once.
    pub(super) fn send(
        &self,
        request: CandidateRequest,
        timeout: Duration,
    ) -> Call<Result<CandidateReply, CandidateError>> {
        self.caller.call_with(self.node, Extended::Extension(request), timeout, |outcome| {
            outcome?.into_released().err().ok_or(CandidateError::Unsupported)
        })
    }

    /// Repeats `request` until the node replies. Returns the reply and the send time of the successful attempt.
    ///
    /// The timeout starts at the first failure, so that a pause of this process does not use it up.
    pub(super) async fn send_with_retries(
        &self,
        request: &CandidateRequest,
    ) -> Result<(CandidateReply, Instant), CandidateError> {
        let mut first_failure = None;
        loop {
            let sent = platform::now();
            let error = match self.send(request.clone(), self.timeout).await {
                Err(error @ CandidateError::NoAnswer(_)) => error,
                reply => return Ok((reply?, sent)),
            };
            let failing_for = platform::since(*first_failure.get_or_insert_with(platform::now));
            if failing_for >= self.timeout || !self.sleep(RETRY_DELAY).await {
                return Err(self.diagnose(error).await);
            }
        }
    }

    /// Returns `Unsupported` if the node replies only to the requests of a `Bully` node, and `error` otherwise.
    pub(super) async fn diagnose(&self, error: CandidateError) -> CandidateError {
        let [plain, extended] =
            [Request::Leader.into(), Extended::Extension(CandidateRequest::Observe)].map(
                |request| self.caller.call(self.node, request, self.timeout.min(DIAGNOSIS_MAX)),
            );
        match (plain.await, extended.await) {
            (Ok(_), Err(_)) => CandidateError::Unsupported,
            _ => error,
        }
    }

    /// Sleeps for `span`. Returns `false` if the sleep ended early because the cluster has shut down.
    pub(super) async fn sleep(&self, span: Duration) -> bool {
        let until = platform::now() + span;
        self.caller.rest(until).await;
        platform::now() >= until
    }
}
