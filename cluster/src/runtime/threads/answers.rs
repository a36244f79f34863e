//! The return path to the polling thread. All responses of a batch travel in a single channel message.

use std::time::{Duration, Instant};

use calls::spinner::Spinner;
use crossbeam_channel::Receiver;

use crate::{Completion, NoAnswer, RequestId, Timestamp};

/// The responses from a single batch of a node.
pub(crate) struct Answers<P> {
    pub(super) at: Timestamp,
    pub(super) list: Vec<(RequestId, Result<P, NoAnswer>)>,
}

impl<P> Answers<P> {
    pub(super) fn completions(self) -> impl Iterator<Item = Completion<P>> {
        let Self { at, list } = self;
        list.into_iter().map(move |(request, outcome)| Completion { request, at, outcome })
    }
}

/// Receives the next item from `inbox`, waiting no longer than `until`.
pub(super) fn next<T: Send + 'static>(
    inbox: &Receiver<T>,
    spinner: &mut Spinner,
    until: Instant,
) -> Option<T> {
    if let Ok(found) = inbox.try_recv() {
        return Some(found);
    }
    let left = until.saturating_duration_since(platform::now());
    // Return early, because a channel spins for microseconds even if the timeout is zero.
    if left.is_zero() {
        return None;
    }
    if left > SPINNING_MAX
        && let Some(found) = spinner.spin(|| inbox.try_recv().ok())
    {
        return Some(found);
    }
    spinner.sleep(|| {
        platform::sync::receive(inbox, until.saturating_duration_since(platform::now())).ok()
    })
}

/// An upper bound on the spinning time on a machine that is not overloaded. A thread with an earlier deadline does not
/// spin.
const SPINNING_MAX: Duration = Duration::from_millis(1);
