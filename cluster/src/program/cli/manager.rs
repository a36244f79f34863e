//! Notifications to systemd for units with `Type=notify`. They have no effect elsewhere.

use std::time::{Duration, Instant};

use sd_notify::NotifyState;

/// The extension of the startup timeout per notification, in microseconds. Replaying a long log can exceed systemd's
/// timeout, and a node that is killed for that reason has to start over.
const BOOT: u32 = 30_000_000;

pub(super) struct Manager {
    /// The interval between watchdog pings and the time of the last ping, if the watchdog is enabled.
    watchdog: Option<(Duration, Instant)>,
}

impl Manager {
    pub(super) fn new() -> Self {
        // Ping twice as often as required.
        let watchdog = sd_notify::watchdog_enabled().map(|span| (span / 2, Instant::now()));
        Self { watchdog }
    }

    /// Extends the startup timeout while the node is booting.
    pub(super) fn boots(&self) {
        tell(&[NotifyState::ExtendTimeoutUsec(BOOT)]);
    }

    /// Reports that the node is up.
    pub(super) fn is_ready(&self) {
        tell(&[NotifyState::Ready]);
    }

    /// Pings the watchdog if a ping is due.
    pub(super) fn is_alive(&mut self) {
        if let Some((span, last)) = &mut self.watchdog
            && last.elapsed() >= *span
        {
            *last = Instant::now();
            tell(&[NotifyState::Watchdog]);
        }
    }

    /// Sets the text that `systemctl status` shows.
    pub(super) fn knows(&self, what: &str) {
        tell(&[NotifyState::Status(what)]);
    }

    pub(super) fn stops(&self) {
        tell(&[NotifyState::Stopping]);
    }
}

fn tell(state: &[NotifyState<'_>]) {
    // A failed notification does not stop the node.
    let _ = sd_notify::notify(state);
}
