//! A channel for a single value.
//!
//! A general channel compiles to about 30 kB of code for each type of value, in every crate that starts a node.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;
use platform::sync::Condvar;

use super::lock;
use crate::{NoAnswer, Sink};

struct Slot<T> {
    /// The result for a receiver that stops waiting now. It is `Timeout` until the sender sends or is dropped.
    result: Mutex<Result<T, RecvTimeoutError>>,
    changed: Condvar,
}

pub(crate) struct Sender<T>(Arc<Slot<T>>);

pub(crate) struct Receiver<T>(Arc<Slot<T>>);

pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let result = Mutex::new(Err(RecvTimeoutError::Timeout));
    let slot = Arc::new(Slot { result, changed: Condvar::default() });
    (Sender(Arc::clone(&slot)), Receiver(slot))
}

fn is_pending<T>(result: &mut Result<T, RecvTimeoutError>) -> bool {
    matches!(result, Err(RecvTimeoutError::Timeout))
}

impl<T> Sender<T> {
    /// Sends `value` without blocking. The value is dropped if the receiver has stopped waiting.
    pub(crate) fn send(self, value: T) {
        self.finish(Ok(value));
    }

    fn finish(&self, result: Result<T, RecvTimeoutError>) {
        let mut slot = lock(&self.0.result);
        if is_pending(&mut slot) {
            *slot = result;
            drop(slot);
            self.0.changed.notify_one();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.finish(Err(RecvTimeoutError::Disconnected));
    }
}

impl<P: Send> Sink<P> for Sender<Result<P, NoAnswer>> {
    fn complete(self: Arc<Self>, _tag: u64, outcome: Result<P, NoAnswer>) {
        self.finish(Ok(outcome));
    }
}

impl<T> Receiver<T> {
    /// Waits for the value. Returns `None` if the sender is dropped first.
    pub(crate) fn recv(self) -> Option<T> {
        self.recv_timeout(Duration::MAX).ok()
    }

    /// Waits for the value for at most `timeout`.
    pub(crate) fn recv_timeout(self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let (begun, mut result) = (platform::now(), lock(&self.0.result));
        while is_pending(&mut result)
            && let Some(left) = timeout.checked_sub(platform::since(begun))
        {
            result = self.0.changed.wait(&self.0.result, result, left);
        }
        std::mem::replace(&mut result, Err(RecvTimeoutError::Disconnected))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn value_outlives_its_sender() {
        let (sender, receiver) = channel();
        sender.send(7);
        assert_eq!(receiver.recv_timeout(Duration::ZERO), Ok(7));
    }

    #[test]
    fn receiver_distinguishes_a_silent_sender_from_a_dropped_sender() {
        let (_silent, receiver) = channel::<()>();
        assert_eq!(receiver.recv_timeout(Duration::ZERO), Err(RecvTimeoutError::Timeout));

        let (dropped, receiver) = channel::<()>();
        thread::spawn(move || drop(dropped));
        let result = receiver.recv_timeout(Duration::from_secs(60));
        assert_eq!(result, Err(RecvTimeoutError::Disconnected));
    }
}
