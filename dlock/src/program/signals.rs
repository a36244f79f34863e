//! Catches signals, which either cancel the wait for the lock or are forwarded to the command.

use std::io;
use std::sync::Arc;

use cluster::call::Call;
use cluster::net::process::is_ignored;
use nix::sys::signal::{SigSet, Signal};
use signal_hook::consts::{
    SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGIO, SIGPROF, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2,
    SIGVTALRM, SIGXCPU, SIGXFSZ,
};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;

/// The polling interval for the command's status and for signals.
pub(crate) const GLANCE: std::time::Duration = std::time::Duration::from_millis(20);

/// The catchable signals that terminate a process by default.
///
/// Signals that indicate a fault in this process, such as SIGSEGV and SIGABRT, are excluded. They terminate `dlock`,
/// and the watchdog then kills the command.
const ENDING: [i32; 12] = [
    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO,
    SIGXCPU, SIGXFSZ,
];

/// Receives the signals that would otherwise terminate this process.
pub(crate) struct Signals(SignalsInfo<WithOrigin>);

impl Signals {
    /// Installs the signal handlers.
    ///
    /// Call this before requesting the lock, so that a signal can never terminate this process and leave the command or
    /// a wait queue entry behind. Signals that are already ignored, for example under `nohup` or in a background job,
    /// stay ignored, so the command ignores them too.
    pub(crate) fn catch() -> io::Result<Self> {
        let signals = SignalsInfo::new(ENDING.into_iter().filter(|&signal| !is_ignored(signal)))?;
        // While SIGCHLD is ignored, the system discards the exit status of children. Any handler undoes that.
        signal_hook::flag::register(SIGCHLD, Arc::default())?;
        // Clear the inherited signal mask, which the command would inherit too.
        SigSet::empty().thread_set_mask()?;
        Ok(Self(signals))
    }

    /// Waits for the result of `call`. If a signal arrives first, drops the call and returns the signal as the error.
    pub(crate) fn wait_for<T>(&mut self, mut call: Call<T>) -> Result<T, i32> {
        loop {
            if let Some(result) = call.wait_for(GLANCE) {
                return Ok(result);
            }
            if let Some(signal) = self.next() {
                return Err(signal);
            }
        }
    }

    /// Returns the next pending signal, if any.
    pub(crate) fn next(&mut self) -> Option<i32> {
        self.0.pending().next().map(|origin| origin.signal)
    }

    /// Returns the signals that have arrived since the last call.
    pub(crate) fn pending(&mut self) -> impl Iterator<Item = Caught> {
        self.0.pending().filter_map(|origin| {
            let signal = Signal::try_from(origin.signal).ok()?;
            Some(Caught { signal, is_from_kernel: origin.process.is_none() })
        })
    }
}

/// A signal that `dlock` has received.
#[derive(Clone, Copy)]
pub(crate) struct Caught {
    pub(crate) signal: Signal,
    is_from_kernel: bool,
}

impl Caught {
    /// Returns `true` if the signal came from the keyboard, in which case the terminal sent it to the whole foreground
    /// process group. A hangup is excluded because it may reach only the session leader.
    pub(crate) fn is_typed(self) -> bool {
        matches!(self.signal, Signal::SIGINT | Signal::SIGQUIT) && self.is_from_kernel
    }

    /// Returns `true` if the signal requires the job to stop.
    ///
    /// Interactive programs survive Ctrl-C, and daemons reload on a SIGHUP from another process, so the command decides
    /// how to handle those signals.
    pub(crate) fn asks_to_stop(self) -> bool {
        match self.signal {
            Signal::SIGTERM => true,
            Signal::SIGINT | Signal::SIGQUIT => !self.is_from_kernel,
            Signal::SIGHUP => self.is_from_kernel,
            _ => false,
        }
    }
}
