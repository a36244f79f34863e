//! Catches signals, which either cancel the wait for the lock or are forwarded to the command.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use cluster::call::Call;
use cluster::net::process::ignored_signals;
use nix::sys::signal::{SigSet, Signal};
use signal_hook::consts::{
    SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGIO, SIGPROF, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2,
    SIGVTALRM, SIGXCPU, SIGXFSZ,
};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithOrigin;

/// The catchable signals that terminate a process by default.
///
/// Signals that indicate a fault in this process, such as SIGSEGV and SIGABRT, are excluded. They terminate `dlock`,
/// and the watchdog then kills the command.
const ENDING: [i32; 12] = [
    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO,
    SIGXCPU, SIGXFSZ,
];

/// Receives the signals that would otherwise terminate this process.
pub(crate) struct Signals {
    delivery: SignalDelivery<UnixStream, WithOrigin>,
    waker: Waker,
}

/// The socket through which signal handlers and completed calls end a [`sleep`](Signals::sleep).
struct Wakeup(UnixStream);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        // A full socket also ends the sleep.
        let _ = io::Write::write(&mut &self.0, b"!");
    }
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// Call this before requesting the lock, so that a signal can never terminate this process and leave the command or
    /// a wait queue entry behind. Signals that are already ignored, for example under `nohup` or in a background job,
    /// stay ignored, so the command ignores them too.
    pub(crate) fn catch() -> io::Result<Self> {
        let (reader, writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        let is_ignored = ignored_signals();
        let caught = ENDING.into_iter().filter(|&signal| !is_ignored(signal));
        let delivery =
            SignalDelivery::with_pipe(reader, writer.try_clone()?, WithOrigin::default(), caught)?;
        // While SIGCHLD is ignored, the system discards the exit status of children. Any handler undoes that.
        signal_hook::low_level::pipe::register(SIGCHLD, writer.try_clone()?)?;
        // Clear the inherited signal mask, which the command would inherit too.
        SigSet::empty().thread_set_mask()?;
        Ok(Self { delivery, waker: Arc::new(Wakeup(writer)).into() })
    }

    /// Waits for at most `timeout`, unless a signal has arrived or a child has exited since the last call of
    /// [`pending`](Self::pending) or [`next`](Self::next). It may return early.
    pub(crate) fn sleep(&self, timeout: Option<Duration>) {
        let mut reader = self.delivery.get_read();
        let _ = reader.set_read_timeout(timeout).and_then(|()| reader.read(&mut [0]));
    }

    /// Waits for the result of `call`. If a signal arrives first, drops the call and returns the signal as the error.
    pub(crate) fn wait_for<T>(&mut self, mut call: Call<T>) -> Result<T, i32> {
        loop {
            if let Some(signal) = self.next() {
                return Err(signal);
            }
            match Pin::new(&mut call).poll(&mut Context::from_waker(&self.waker)) {
                Poll::Ready(result) => return Ok(result),
                Poll::Pending => self.sleep(None),
            }
        }
    }

    /// Returns the next pending signal, if any.
    pub(crate) fn next(&mut self) -> Option<i32> {
        self.delivery.pending().next().map(|origin| origin.signal)
    }

    /// Returns the signals that have arrived since the last call.
    pub(crate) fn pending(&mut self) -> impl Iterator<Item = Caught> {
        self.delivery.pending().filter_map(|origin| {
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
