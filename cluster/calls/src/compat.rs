//! The interfaces of earlier releases.

#![allow(deprecated, missing_docs, reason = "each item names its replacement")]

use std::any::Any;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Instant;

use crate::call::{Call, Running};
use crate::timer_thread::{AlarmKey, TimerThread};

#[deprecated(note = "implement `std::task::Wake`")]
pub trait Alarmed: Send + Sync {
    fn alarm(self: Arc<Self>);
}

struct AlarmedWaker(Arc<dyn Alarmed>);

impl Wake for AlarmedWaker {
    fn wake(self: Arc<Self>) {
        Arc::clone(&self.0).alarm();
    }
}

impl TimerThread {
    #[deprecated(note = "use `wake_at`")]
    pub fn arm(&self, at: Instant, whom: Arc<dyn Alarmed>) -> Option<AlarmKey> {
        self.alarms.insert(at, Waker::from(Arc::new(AlarmedWaker(whom))))
    }

    #[deprecated(note = "drop the `Alarm`")]
    pub fn disarm(&self, key: AlarmKey) {
        self.alarms.remove(key);
    }
}

impl<R: Send + 'static> Call<R> {
    #[deprecated(note = "use `Caller::start`, or `run`")]
    pub fn new(running: Arc<dyn Running<R>>, keeps: Arc<dyn Any + Send + Sync>) -> Self {
        let call = Self::running(running);
        Self::run(async move {
            let _keeps = keeps;
            call.await
        })
    }
}
