//! Notifications to systemd for units with `Type=notify`. They have no effect elsewhere.

use std::time::{Duration, Instant};

use platform::kernel;
use sd_notify::NotifyState;

/// The extension of the startup timeout per notification, in microseconds. Replaying a long log can exceed systemd's
/// timeout, and a node that is killed for that reason has to start over.
pub(super) const BOOT: u32 = 30_000_000;

pub(super) struct Watchdog {
    /// The interval between watchdog pings and the time of the last ping, if the watchdog is enabled.
    pings: Option<(Duration, Instant)>,
}

impl Watchdog {
    pub(super) fn new() -> Self {
        let timeout = kernel::with(|it| it.watchdog()).or_else(sd_notify::watchdog_enabled);
        // Ping twice as often as required.
        Self { pings: timeout.map(|span| (span / 2, platform::now())) }
    }

    pub(super) fn ping_if_due(&mut self) {
        if let Some((span, last)) = &mut self.pings
            && platform::since(*last) >= *span
        {
            *last = platform::now();
            notify(NotifyState::Watchdog);
        }
    }
}

pub(super) fn notify(state: NotifyState<'_>) {
    if kernel::with(|it| it.notify(&state.to_string())).is_none() {
        // A failed notification does not stop the node.
        let _ = sd_notify::notify(&[state]);
    }
}
