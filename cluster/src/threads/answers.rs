//! The way back to the thread that polls: one send a batch, however many answers it carries.

use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;

use super::spinner::Spinner;
use crate::{Completion, NoAnswer, RequestId, Timestamp};

/// What a node has answered at once.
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

/// Waits for what comes next until then.
pub(super) fn next<T>(inbox: &Receiver<T>, spinner: &mut Spinner, until: Instant) -> Option<T> {
    if let Ok(found) = inbox.try_recv() {
        return Some(found);
    }
    let left = until.saturating_duration_since(Instant::now());
    // A channel looks again by itself, for microseconds, even if the time is over.
    if left.is_zero() {
        return None;
    }
    if left > SPINNING_MAX
        && let Some(found) = spinner.spin(|| inbox.try_recv().ok())
    {
        return Some(found);
    }
    spinner.sleep(|| inbox.recv_deadline(until).ok())
}

/// Longer than spinning takes on a machine that is not overloaded. A thread that has to wake sooner sleeps at
/// once.
const SPINNING_MAX: Duration = Duration::from_millis(1);
