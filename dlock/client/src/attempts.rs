//! Tracks pending lock attempts, so that a program can wait for them to finish before it exits.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// The pending attempts of a client and its clones.
#[derive(Clone, Debug, Default)]
pub struct Attempts(Arc<Mutex<Open>>);

#[derive(Debug, Default)]
struct Open {
    count: usize,
    /// The tasks waiting for `count` to reach zero.
    waiting: Vec<Waker>,
}

/// A guard that counts an attempt as pending until it is dropped.
#[derive(Debug)]
pub struct OpenAttempt(Attempts);

impl Attempts {
    fn open(&self) -> MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn begin(&self) -> OpenAttempt {
        self.open().count += 1;
        OpenAttempt(self.clone())
    }

    /// Waits until no attempt is pending.
    pub async fn over(&self) {
        poll_fn(|context| {
            let mut open = self.open();
            if open.count == 0 {
                return Poll::Ready(());
            }
            open.waiting.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Drop for OpenAttempt {
    fn drop(&mut self) {
        let waiting = {
            let mut open = self.0.open();
            open.count -= 1;
            if open.count == 0 { std::mem::take(&mut open.waiting) } else { Vec::new() }
        };
        waiting.into_iter().for_each(Waker::wake);
    }
}
