//! Blocking on locks, condition variables and channels.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{self, Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, TryRecvError};

use crate::kernel;

/// The interval at which a simulated thread retries a lock whose holder is waiting, for example for its disk.
const LOCK_RETRY: Duration = Duration::from_millis(1);

/// Locks `mutex` even if it is poisoned, so that a panic on one thread does not spread to the others.
#[inline]
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    while crate::is_simulated() && matches!(mutex.try_lock(), Err(TryLockError::WouldBlock)) {
        crate::thread::sleep(LOCK_RETRY);
    }
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A condition variable.
#[derive(Debug, Default)]
pub struct Condvar {
    real: sync::Condvar,
    /// The number of notifications, once a simulated thread has waited.
    simulated: OnceLock<Arc<AtomicU64>>,
}

impl Condvar {
    /// Releases `guard`, which locks `mutex`, and waits for a notification for at most `timeout`. It may return early.
    pub fn wait<'a, T>(
        &self,
        mutex: &'a Mutex<T>,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> MutexGuard<'a, T> {
        if crate::is_simulated() {
            drop(guard);
            self.wait_simulated(timeout);
            return lock(mutex);
        }
        self.real.wait_timeout(guard, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    fn wait_simulated(&self, timeout: Duration) {
        let count = Arc::clone(self.simulated.get_or_init(Arc::default));
        let before = count.load(Ordering::Relaxed);
        let is_notified = Box::new(move || count.load(Ordering::Relaxed) != before);
        kernel::with(|kernel| kernel.wait(is_notified, timeout));
    }

    /// Wakes at least one waiting thread.
    pub fn notify_one(&self) {
        match self.simulated.get() {
            Some(count) => _ = count.fetch_add(1, Ordering::Relaxed),
            None => self.real.notify_one(),
        }
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        match self.simulated.get() {
            Some(count) => _ = count.fetch_add(1, Ordering::Relaxed),
            None => self.real.notify_all(),
        }
    }
}

/// Like [`Receiver::recv_timeout`], for a channel with a buffer.
///
/// # Errors
/// Fails if the timeout passes, or if the channel is empty and disconnected.
pub fn receive<T: Send + 'static>(
    receiver: &Receiver<T>,
    timeout: Duration,
) -> Result<T, RecvTimeoutError> {
    let simulated = kernel::with(|kernel| {
        // A channel shows that it is disconnected only to a receive operation, so the condition receives the value.
        let result = Arc::new(Mutex::new(Err(TryRecvError::Empty)));
        let (own, slot) = (receiver.clone(), Arc::clone(&result));
        let has_result = move || {
            let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
            *slot = own.try_recv();
            !matches!(*slot, Err(TryRecvError::Empty))
        };
        kernel.wait(Box::new(has_result), timeout);
        std::mem::replace(&mut *lock(&result), Err(TryRecvError::Empty))
    });
    match simulated {
        None => receiver.recv_timeout(timeout),
        Some(Ok(value)) => Ok(value),
        Some(Err(TryRecvError::Empty)) => Err(RecvTimeoutError::Timeout),
        Some(Err(TryRecvError::Disconnected)) => Err(RecvTimeoutError::Disconnected),
    }
}
