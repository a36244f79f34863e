//! The interface that a simulator implements.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Shutdown, SocketAddr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use std::{fmt, io};

/// A condition for which a thread waits. It must neither block nor call the kernel. It is not called again once it
/// has returned `true`.
pub type Condition = Box<dyn Fn() -> bool + Send>;

/// Takes the first line of an HTTP request, and returns the whole response.
pub type Responder = Arc<dyn Fn(&str) -> String + Send + Sync>;

/// The place of one [`Global`](crate::process::Global) in a simulated process.
pub type Slot = Arc<OnceLock<Box<dyn Any + Send + Sync>>>;

/// The number of an open file, socket or poller.
pub type Fd = u64;

/// The operating system of one simulated process. Only one simulated thread runs at a time.
///
/// The methods for files and sockets behave like the system calls with similar names. Sockets never block.
#[allow(missing_docs, reason = "the methods without a comment mirror system calls")]
pub trait Kernel: Send + Sync {
    fn now(&self) -> Instant;
    fn wall_clock(&self) -> SystemTime;
    fn random(&self) -> u64;
    /// Implements [`limit`](crate::limit).
    fn limit(&self, name: &'static str, small: RangeInclusive<usize>) -> usize;
    /// Implements [`is_planted`](crate::is_planted).
    fn is_planted(&self, name: &str) -> bool;

    /// Starts a thread, and returns its id. The thread does not call `task` if the process ends before its first turn.
    fn spawn(&self, name: &str, task: Box<dyn FnOnce() + Send>) -> io::Result<usize>;
    /// Returns the id of the current thread.
    fn thread_id(&self) -> usize;
    /// Implements [`is_panicking`](crate::thread::is_panicking).
    fn is_panicking(&self) -> bool;
    /// Runs other threads until `condition` holds or `timeout` has passed. Unwinds if the process is killed.
    fn wait(&self, condition: Condition, timeout: Duration);

    /// Returns this process's slot for the static variable at `address`.
    fn global(&self, address: usize) -> Slot;
    fn arguments(&self) -> Vec<OsString>;
    fn print(&self, stream: Stream, bytes: &[u8]);
    /// Handles the stop signals from now on. Returns a flag that such a signal sets.
    fn catch_stop(&self) -> Arc<AtomicBool>;
    /// Sends `NAME=VALUE` to the service manager, like `sd_notify`.
    fn notify(&self, assignment: &str);
    /// Returns the time within which the service manager expects each ping.
    fn watchdog(&self) -> Duration;
    /// Ends the process, and unwinds the current thread.
    fn exit(&self, code: u8) -> !;

    fn open(&self, path: &Path, mode: Mode) -> io::Result<Fd>;
    fn file_metadata(&self, file: Fd) -> io::Result<Metadata>;
    fn read_at(&self, file: Fd, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;
    fn write_at(&self, file: Fd, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync(&self, file: Fd) -> io::Result<()>;
    /// Locks the file until it is closed. Returns `false` if it is already locked.
    fn try_lock(&self, file: Fd) -> io::Result<bool>;
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>>;
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file, or a directory with its contents.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Resolves `HOST:PORT`.
    fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>>;
    fn listen(&self, address: SocketAddr) -> io::Result<Fd>;
    fn accept(&self, listener: Fd) -> io::Result<(Fd, SocketAddr)>;
    fn connect(&self, address: SocketAddr) -> io::Result<Fd>;
    /// Returns the address of the other side, the error of the connection attempt, or `NotConnected`.
    fn peer(&self, socket: Fd) -> io::Result<SocketAddr>;
    fn receive(&self, socket: Fd, bytes: &mut [u8]) -> io::Result<usize>;
    fn send(&self, socket: Fd, bytes: &[u8]) -> io::Result<usize>;
    fn shutdown(&self, socket: Fd, how: Shutdown) -> io::Result<()>;
    /// Answers HTTP requests at `address` until the result is closed.
    fn serve_http(&self, address: SocketAddr, respond: Responder) -> io::Result<Fd>;

    fn new_poller(&self) -> io::Result<Fd>;
    /// Makes `poller` report `token` whenever `socket` becomes readable or writable.
    fn register(&self, poller: Fd, socket: Fd, token: usize);
    /// Makes `poller` report `token` once.
    fn wake(&self, poller: Fd, token: usize);
    /// Waits until there are tokens to report or `timeout` has passed, and returns the tokens.
    fn poll(&self, poller: Fd, timeout: Duration) -> Vec<usize>;

    fn close(&self, fd: Fd);
}

/// A standard stream for output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stream {
    /// Standard output.
    Output,
    /// Standard error.
    Error,
}

/// How a file is opened. New files are readable only by their owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Update,
    /// Opens a file for reading and writing, and creates it if it is missing.
    Create,
    /// Like `Create`, but empties an existing file.
    Truncate,
    /// Like `Create`, but fails if the file exists.
    CreateNew,
}

/// Facts about a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The device and the inode, or zeroes on systems without inodes.
    pub inode: (u64, u64),
    /// The creation time, if the file system records it.
    pub created: Option<SystemTime>,
    /// The length in bytes, or `None` for anything other than a regular file.
    pub len: Option<u64>,
    /// Whether this is a directory.
    pub is_dir: bool,
}

impl Metadata {
    /// Describes a simulated file of length `len`, or a simulated directory.
    pub fn new(inode: u64, len: Option<u64>) -> Self {
        Self { inode: (0, inode), created: None, len, is_dir: len.is_none() }
    }
}

/// The name of an entry in a directory, and whether that entry is a directory.
pub type DirEntry = (OsString, bool);

/// An open file, socket or poller of a simulated process. Dropping the handle closes it.
pub struct Handle {
    kernel: Arc<dyn Kernel>,
    fd: Fd,
}

impl Handle {
    /// Calls `open` with the current kernel. Returns `None` outside a simulation.
    pub fn open(open: impl FnOnce(&dyn Kernel) -> io::Result<Fd>) -> Option<io::Result<Self>> {
        with(|kernel| Ok(Self { fd: open(&**kernel)?, kernel: Arc::clone(kernel) }))
    }

    /// Takes ownership of `fd`, which belongs to the same process as this handle.
    #[must_use]
    pub fn sibling(&self, fd: Fd) -> Self {
        Self { kernel: Arc::clone(&self.kernel), fd }
    }

    /// Returns the kernel that opened the handle.
    pub fn kernel(&self) -> &dyn Kernel {
        &*self.kernel
    }

    /// Returns the number by which the kernel knows the handle.
    pub fn fd(&self) -> Fd {
        self.fd
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.kernel.close(self.fd);
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").field(&self.fd).finish()
    }
}

// A kernel stays consistent when one of its threads panics.
impl std::panic::UnwindSafe for Handle {}
impl std::panic::RefUnwindSafe for Handle {}

/// Whether any thread was ever simulated. This spares real programs the access to a thread-local variable.
static IS_USED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Thread>>> = const { RefCell::new(None) };
}

/// A simulated thread. Several of them can take turns on one real thread.
pub struct Thread {
    kernel: Arc<dyn Kernel>,
    /// The value of each [`Local`](crate::thread::Local), by its address.
    pub(crate) locals: RefCell<BTreeMap<usize, Rc<dyn Any>>>,
}

impl Thread {
    /// Creates a thread of the process that `kernel` simulates.
    pub fn new(kernel: Arc<dyn Kernel>) -> Rc<Self> {
        IS_USED.store(true, Ordering::Relaxed);
        Rc::new(Self { kernel, locals: RefCell::default() })
    }

    /// Calls `turn` with this thread as the current thread.
    pub fn enter<T>(self: &Rc<Self>, turn: impl FnOnce() -> T) -> T {
        let previous = CURRENT.replace(Some(Rc::clone(self)));
        let output = turn();
        CURRENT.set(previous);
        output
    }

    /// Returns the current thread, or `None` outside a simulation.
    #[inline]
    pub(crate) fn current() -> Option<Rc<Self>> {
        #[cold]
        fn look_up() -> Option<Rc<Thread>> {
            CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
        }
        IS_USED.load(Ordering::Relaxed).then(look_up)?
    }
}

impl fmt::Debug for Thread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Thread").finish_non_exhaustive()
    }
}

/// Calls `call` with the kernel of the current thread. Returns `None` outside a simulation.
#[inline]
pub fn with<T>(call: impl FnOnce(&Arc<dyn Kernel>) -> T) -> Option<T> {
    Thread::current().map(|thread| call(&thread.kernel))
}
