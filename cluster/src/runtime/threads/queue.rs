//! A bounded queue from threads to a task. A full queue drops its oldest item, so a sender never waits.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use crate::runtime::lock;

/// The error that a stream yields in place of the events that it dropped because its consumer was too slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the consumer fell behind and missed {missed} of the events")]
#[non_exhaustive]
pub struct Lagged {
    /// The number of dropped events.
    pub missed: u64,
}

#[derive(Debug)]
struct State<T> {
    items: VecDeque<T>,
    capacity: usize,
    /// The number of items that were dropped since the last poll.
    missed: u64,
    is_closed: bool,
    waker: Option<Waker>,
}

pub(super) fn bounded<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let state =
        State { items: VecDeque::new(), capacity, missed: 0, is_closed: false, waker: None };
    let state = Arc::new(Mutex::new(state));
    (Sender(Arc::downgrade(&state)), Receiver(state))
}

/// The sending end. Dropping it closes the queue.
pub(crate) struct Sender<T>(Weak<Mutex<State<T>>>);

impl<T> Sender<T> {
    pub(super) fn send(&self, item: T) {
        self.update(|state| {
            if state.items.len() == state.capacity {
                state.items.pop_front();
                state.missed += 1;
            }
            state.items.push_back(item);
        });
    }

    pub(super) fn has_receiver(&self) -> bool {
        self.0.strong_count() > 0
    }

    fn update(&self, change: impl FnOnce(&mut State<T>)) {
        let Some(state) = self.0.upgrade() else { return };
        let mut state = lock(&state);
        change(&mut state);
        let waker = state.waker.take();
        // An executor may poll the task from within `wake`.
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.update(|state| state.is_closed = true);
    }
}

#[derive(Debug)]
pub(super) struct Receiver<T>(Arc<Mutex<State<T>>>);

impl<T> Receiver<T> {
    /// Polls for the next item or gap. Returns `None` once the queue is closed and empty.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<Option<Result<T, Lagged>>> {
        let mut state = lock(&self.0);
        match std::mem::take(&mut state.missed) {
            0 => state.poll(cx).map(|item| item.map(Ok)),
            missed => Poll::Ready(Some(Err(Lagged { missed }))),
        }
    }

    /// Like [`poll`](Self::poll), but does not report gaps.
    pub(super) fn poll_item(&self, cx: &Context<'_>) -> Poll<Option<T>> {
        lock(&self.0).poll(cx)
    }
}

impl<T> State<T> {
    fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<T>> {
        if self.items.is_empty() && !self.is_closed {
            self.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(self.items.pop_front())
    }
}
