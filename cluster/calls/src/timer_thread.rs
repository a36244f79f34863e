//! The thread that runs the timers of calls.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

use platform::sync::{Condvar, lock};
use platform::thread::JoinHandle;

/// Identifies a timer by its expiry time and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AlarmKey {
    /// The time at which the timer fires.
    pub at: Instant,
    count: u64,
}

/// A timer that wakes a waker. Dropping the `Alarm` cancels the timer.
pub struct Alarm {
    alarms: Arc<Alarms>,
    key: AlarmKey,
}

/// A background thread that wakes tasks at given times. Dropping the `TimerThread` stops the thread.
pub struct TimerThread {
    pub(crate) alarms: Arc<Alarms>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
pub(crate) struct Alarms {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    alarms: BTreeMap<AlarmKey, Waker>,
    count: u64,
    sleep: Sleep,
    stopped: bool,
}

/// The sleep state of the thread. Setting a timer wakes the thread only if the thread would otherwise sleep past that
/// timer. This is rare, because most timers are far in the future and are cancelled before they fire.
#[derive(Default)]
enum Sleep {
    /// The thread will check the timers again before sleeping.
    #[default]
    Awake,
    Until(Instant),
    ForEver,
}

impl TimerThread {
    /// Spawns the timer thread.
    ///
    /// # Panics
    /// Panics if the thread cannot be spawned.
    pub fn start() -> Self {
        Self::try_start().expect("a thread can be started")
    }

    /// Like [`start`](Self::start), but does not panic.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn try_start() -> io::Result<Self> {
        let alarms = Arc::new(Alarms::default());
        let own = Arc::clone(&alarms);
        let thread = platform::thread::spawn("timer", Box::new(move || own.run()))?;
        Ok(Self { alarms, thread: Mutex::new(Some(thread)) })
    }

    /// Wakes `waker` at `at`, or earlier if the thread is stopped. Returns `None` if the thread has already been
    /// stopped.
    pub fn wake_at(&self, at: Instant, waker: Waker) -> Option<Alarm> {
        let key = self.alarms.insert(at, waker)?;
        Some(Alarm { alarms: Arc::clone(&self.alarms), key })
    }

    /// Returns `true` if the thread has been stopped.
    pub fn is_stopped(&self) -> bool {
        lock(&self.alarms.state).stopped
    }

    /// Fires all pending timers immediately and rejects new timers. Joins the timer thread, unless called from that
    /// thread.
    pub fn stop(&self) {
        self.alarms.stop();
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread.filter(|it| !it.is_current()) {
            let _ = thread.join();
        }
    }
}

impl Alarm {
    /// Returns the time at which the timer fires.
    pub fn at(&self) -> Instant {
        self.key.at
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.alarms.remove(self.key);
    }
}

impl Drop for TimerThread {
    fn drop(&mut self) {
        // Do not join: the last call may drop this value on the timer thread itself.
        self.alarms.stop();
    }
}

impl Alarms {
    pub(crate) fn insert(&self, at: Instant, waker: Waker) -> Option<AlarmKey> {
        let mut state = lock(&self.state);
        if state.stopped {
            return None;
        }
        state.count += 1;
        let key = AlarmKey { at, count: state.count };
        state.alarms.insert(key, waker);
        let oversleeps = match state.sleep {
            Sleep::Awake => false,
            Sleep::Until(until) => at < until,
            Sleep::ForEver => true,
        };
        if oversleeps {
            state.sleep = Sleep::Awake;
            self.changed.notify_one();
        }
        Some(key)
    }

    pub(crate) fn remove(&self, key: AlarmKey) {
        let taken = lock(&self.state).alarms.remove(&key);
        // Drop the waker outside the lock, because it may hold the last reference to a call.
        drop(taken);
    }

    fn stop(&self) {
        lock(&self.state).stopped = true;
        self.changed.notify_one();
    }

    fn run(&self) {
        loop {
            let (due, stopped) = self.next_due();
            for waker in due {
                // A panicking waker must not kill the thread that the other timers depend on.
                let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
            }
            if stopped {
                return;
            }
        }
    }

    /// Sleeps until timers are due and returns their wakers. After `stop`, returns all remaining wakers and `true`.
    fn next_due(&self) -> (Vec<Waker>, bool) {
        let mut state = lock(&self.state);
        loop {
            state.sleep = Sleep::Awake;
            if state.stopped {
                return (std::mem::take(&mut state.alarms).into_values().collect(), true);
            }
            let now = platform::now();
            let mut due = Vec::new();
            while let Some(first) = state.alarms.first_entry().filter(|it| it.key().at <= now) {
                due.push(first.remove());
            }
            if !due.is_empty() {
                return (due, false);
            }
            state = match state.alarms.first_key_value().map(|(key, _)| key.at) {
                Some(until) => {
                    state.sleep = Sleep::Until(until);
                    self.changed.wait(&self.state, state, until - now)
                }
                None => {
                    state.sleep = Sleep::ForEver;
                    self.changed.wait(&self.state, state, Duration::MAX)
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::task::Wake;

    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    struct Bell(Sender<&'static str>, &'static str);

    impl Wake for Bell {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(self.1);
        }
    }

    /// Timers fire in order of expiry, regardless of the order of creation. A cancelled timer does not fire.
    #[test]
    fn timers_fire_in_order_of_expiry() {
        let timer = TimerThread::start();
        let (sender, rung) = channel();
        let bell = |name| Waker::from(Arc::new(Bell(sender.clone(), name)));
        let now = Instant::now();
        let at = |millis| now + Duration::from_millis(millis);
        let _second = timer.wake_at(at(60), bell("second")).unwrap();
        let taken_back = timer.wake_at(at(40), bell("never")).unwrap();
        let _first = timer.wake_at(at(20), bell("first")).unwrap();
        drop(taken_back);
        assert_eq!(rung.recv_timeout(LONG), Ok("first"));
        assert!(Instant::now() >= at(20));
        assert_eq!(rung.recv_timeout(LONG), Ok("second"));
        assert!(Instant::now() >= at(60));
        assert!(rung.try_recv().is_err());
    }

    #[test]
    fn stop_fires_pending_timers_and_rejects_new_ones() {
        let timer = TimerThread::start();
        let (sender, rung) = channel();
        let bell = Waker::from(Arc::new(Bell(sender, "far off")));
        let _alarm = timer.wake_at(Instant::now() + 1000 * LONG, bell.clone()).unwrap();
        timer.stop();
        assert_eq!(rung.try_recv(), Ok("far off"), "the timer fires before `stop` returns");
        assert!(timer.wake_at(Instant::now(), bell).is_none());
    }
}
