//! Tracks the progress of the server's threads.

use std::cell::OnceCell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

platform::local! {
    static CURRENT: OnceCell<Heartbeat> = OnceCell::new();
}

/// A handle that reports the progress of one server thread to [`Server::stall_check`](crate::Server::stall_check).
///
/// A store whose commands can take many steps calls [`beat`](Self::beat) at each step. The default value belongs to no
/// thread.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    /// The time of the last progress, or `None` while the thread is waiting for work.
    last: Arc<Mutex<Option<Instant>>>,
}

impl Heartbeat {
    /// Returns the heartbeat of the calling thread. The handle can be passed to tasks that the thread waits for.
    pub fn current() -> Self {
        CURRENT.with(|current| current.get_or_init(Self::default).clone())
    }

    /// Records progress. This has no effect if the thread is idle or does not belong to a server.
    pub fn beat(&self) {
        if let Some(last) = &mut *self.last() {
            *last = platform::now();
        }
    }

    /// Makes this the heartbeat of the calling thread, which must have just started.
    pub(crate) fn install(self) {
        CURRENT.with(|current| current.set(self)).expect("a new thread has no heartbeat");
    }

    pub(crate) fn set_busy(&self) {
        *self.last() = Some(platform::now());
    }

    pub(crate) fn set_idle(&self) {
        *self.last() = None;
    }

    pub(crate) fn is_stalled_for(&self, span: Duration) -> bool {
        self.last().is_some_and(|last| platform::since(last) >= span)
    }

    fn last(&self) -> MutexGuard<'_, Option<Instant>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
