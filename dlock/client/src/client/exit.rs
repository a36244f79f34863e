//! Completes the releases of dropped guards before their thread ends, and thereby before `main` ends the process.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// The longest time for which an unreachable backend delays the end of a thread.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// A channel without messages. Each release in progress holds a sender.
struct Releases(Option<Sender<()>>, Receiver<()>);

impl Drop for Releases {
    #[allow(clippy::disallowed_methods, reason = "simulated threads have no such value")]
    fn drop(&mut self) {
        self.0 = None;
        let _ = self.1.recv_timeout(DELAY_MAX);
    }
}

/// Delays the end of the current thread until the result is dropped.
pub(super) fn delay() -> impl Send + 'static {
    thread_local! {
        static RELEASES: Releases = {
            let (sender, receiver) = channel();
            Releases(Some(sender), receiver)
        };
    }
    // Windows ends all other threads before it runs the destructors of the main thread.
    let can_wait = cfg!(unix) && !platform::is_simulated();
    can_wait.then(|| RELEASES.try_with(|releases| releases.0.clone()))
}
