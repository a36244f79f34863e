//! Signals that are meant for the command, or for the wait before it.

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

use crate::lock::GLANCE;

/// What would end a process that does not expect it, and can be caught. Left out is what tells of a fault in the process
/// itself (SIGSEGV, SIGABRT and the like): it ends this one, and the watchdog then ends the command.
const ENDING: [i32; 12] = [
    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO,
    SIGXCPU, SIGXFSZ,
];

/// Signals that would end this process, and are for the command that it runs.
pub(crate) struct Signals(SignalsInfo<WithOrigin>);

impl Signals {
    /// Catches them from now on. This is for before the lock is asked for: there is no moment at which such a signal
    /// ends this process and leaves the command, or a place in line, behind. What `nohup`, or a shell that starts
    /// something in the background, has this process ignore stays ignored, and so the command ignores it too.
    pub(crate) fn catch() -> io::Result<Self> {
        let signals = SignalsInfo::new(ENDING.into_iter().filter(|&signal| !is_ignored(signal)))?;
        // While SIGCHLD is ignored, the system discards the exit status of children. Any handler undoes that.
        signal_hook::flag::register(SIGCHLD, Arc::default())?;
        // The signal mask is inherited too, by this process and by the command.
        SigSet::empty().thread_set_mask()?;
        Ok(Self(signals))
    }

    /// What `call` brings; or a signal, if one comes before that. Then the call is dropped.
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

    /// One that has come and was not returned yet.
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
    /// Returns whether it was typed at the terminal, which sends it to the whole foreground process group. A terminal
    /// that hangs up may signal only the session leader.
    pub(crate) fn is_typed(self) -> bool {
        matches!(self.signal, Signal::SIGINT | Signal::SIGQUIT) && self.is_from_kernel
    }

    /// Returns whether the job must end. Interactive programs survive Ctrl-C, and daemons reload on a SIGHUP that a
    /// process sends, so the command decides what those mean.
    pub(crate) fn asks_to_stop(self) -> bool {
        match self.signal {
            Signal::SIGTERM => true,
            Signal::SIGINT | Signal::SIGQUIT => !self.is_from_kernel,
            Signal::SIGHUP => self.is_from_kernel,
            _ => false,
        }
    }
}
