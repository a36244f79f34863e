//! Delivers notifications to the tasks that wait for them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use calls::Call;

use super::error::Error;
use super::task::locked;

/// A write in progress.
type Written = Call<Result<Option<u64>, Error>>;

/// Wakes the tasks of one client by topic. Clones share their listeners.
///
/// A woken task may call the backend on the notifying thread, so do not notify while holding a mutex.
#[derive(Clone, Debug, Default)]
pub struct Notifier(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The listeners that have not been notified, by topic and sequence number.
    listeners: BTreeMap<(u64, u64), Waker>,
    sequence: u64,
    reconnections: u64,
    reconnected_at: Option<Instant>,
}

impl Notifier {
    /// Wakes the tasks that wait for `topic`.
    pub fn notify(&self, topic: u64) {
        let wakers: Vec<_> = {
            let listeners = &mut locked(&self.0).listeners;
            let keys: Vec<_> =
                listeners.range((topic, 0)..=(topic, u64::MAX)).map(|(key, _)| *key).collect();
            keys.iter().filter_map(|key| listeners.remove(key)).collect()
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Reports that a lost connection was replaced. The client then checks all its locks, because it may have missed
    /// notifications, and the engine may have failed over.
    pub fn reconnected(&self) {
        let listeners = {
            let mut state = locked(&self.0);
            state.reconnections += 1;
            state.reconnected_at = Some(platform::now());
            std::mem::take(&mut state.listeners)
        };
        listeners.into_values().for_each(Waker::wake);
    }

    /// Delivers the topics of a successful write to its own client, for a backend that cannot reach other clients.
    pub(crate) fn notify_after(&self, write: Written, topics: Vec<u64>) -> Written {
        let notifier = self.clone();
        Call::run(async move {
            Ok(write.await?.inspect(|_| topics.iter().for_each(|&topic| notifier.notify(topic))))
        })
    }

    pub(crate) fn reconnections(&self) -> u64 {
        locked(&self.0).reconnections
    }

    pub(crate) fn reconnected_at(&self) -> Option<Instant> {
        locked(&self.0).reconnected_at
    }

    /// Returns a future that completes at the first notification of `topic` after this call.
    pub(crate) fn listen(&self, topic: u64) -> Listener {
        let mut state = locked(&self.0);
        state.sequence += 1;
        let key = (topic, state.sequence);
        state.listeners.insert(key, Waker::noop().clone());
        Listener { notifier: self.clone(), key }
    }

    /// Calls `check` now and after each notification of `topic`, until it returns a value.
    pub(crate) async fn until<T>(&self, topic: u64, mut check: impl FnMut() -> Option<T>) -> T {
        if let Some(value) = check() {
            return value;
        }
        loop {
            let notified = self.listen(topic);
            match check() {
                Some(value) => return value,
                None => notified.await,
            }
        }
    }
}

pub(crate) struct Listener {
    notifier: Notifier,
    key: (u64, u64),
}

// Dropping a waker can drop its task with further listeners, so wakers are dropped after the mutex is unlocked.
impl Future for Listener {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let replace = |waker: &mut Waker| std::mem::replace(waker, context.waker().clone());
        let previous = locked(&self.notifier.0).listeners.get_mut(&self.key).map(replace);
        if previous.is_some() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _waker = locked(&self.notifier.0).listeners.remove(&self.key);
    }
}
