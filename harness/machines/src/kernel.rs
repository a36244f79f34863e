//! The system calls of one simulated process.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use cluster::{Digest, Rng};
use platform::kernel::{Condition, DirEntry, Fd, Kernel, Metadata, Mode, Responder, Slot, Stream};

use crate::coroutines::Start;
use crate::disk::{Inode, SECTOR};
use crate::scheduler::{Inner, Shared, unwind};
use crate::state::{Exit, Notice, Opened, Pid, State, WATCHDOG, ip};
use crate::trouble::{Trouble, io_error};

/// The Unix time at which every run starts.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

platform::local! {
    static CURRENT: OnceCell<Calls> = OnceCell::new();
}

#[derive(Clone)]
pub(crate) struct Calls {
    pub(crate) shared: Arc<Shared>,
    pub(crate) pid: Pid,
}

impl Calls {
    /// Returns the process of the current thread, if it is simulated.
    pub(crate) fn current() -> Option<Self> {
        platform::is_simulated().then(|| CURRENT.with(|current| current.get().cloned()))?
    }

    /// Returns a thread of this process, which calls `task` unless the process has ended.
    pub(crate) fn thread(&self, task: Box<dyn FnOnce() + Send>) -> Start {
        let calls = self.clone();
        let task = Box::new(move || {
            CURRENT.with(|current| drop(current.set(calls.clone())));
            drop(catch_unwind(AssertUnwindSafe(|| {
                calls.shared.unwind_if_ended(calls.pid);
                task();
            })));
        });
        Start { kernel: Arc::new(self.clone()), task }
    }

    /// Starts a thread of this process, and returns its id.
    pub(crate) fn start(&self, name: &str, task: Box<dyn FnOnce() + Send>) -> usize {
        let start = self.thread(task);
        self.shared.lock().add_thread(self.pid, name, start)
    }

    /// Locks the state for a system call, which fails if the process has ended.
    fn live(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.shared.lock();
        match inner.state.processes[self.pid].exit {
            None => Ok(inner),
            Some(_) => Err(ErrorKind::BrokenPipe.into()),
        }
    }

    /// Like `live`, but first kills the process if it has made its last write.
    fn writing(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.live()?;
        match &mut inner.state.processes[self.pid].writes_left {
            Some(0) => inner.end(self.pid, Exit::Killed),
            Some(left) => *left -= 1,
            None => {}
        }
        drop(inner);
        self.live()
    }

    /// Fails at random if one of `troubles` is present.
    fn risk(&self, troubles: &[Trouble]) -> io::Result<()> {
        let state = &mut self.shared.lock().state;
        troubles.iter().try_for_each(|&trouble| state.risk(self.pid, trouble))
    }

    fn own(&self, state: &mut State, fd: Fd) -> Fd {
        state.opened.insert(fd, (self.pid, Opened::Network));
        fd
    }

    /// Waits for as long as a sync takes, and then makes `inode` durable.
    fn sync_inode(&self, inode: Inode) -> io::Result<()> {
        let span = {
            let state = &mut self.live()?.state;
            let machine = &state.machines[state.processes[self.pid].machine];
            let stall = machine.stalled_until.saturating_sub(self.shared.elapsed());
            stall + state.rng.span(machine.sync_time_max / 4..=machine.sync_time_max)
        };
        self.wait(Box::new(|| false), span);
        let state = &mut self.writing()?.state;
        let machine = &mut state.machines[state.processes[self.pid].machine];
        if let Some(left) = machine.syncs_left.take() {
            machine.syncs_left = Some(left.checked_sub(1).ok_or_else(io_error)?);
        }
        machine.syncs += 1;
        machine.disk.sync(inode);
        Ok(())
    }

    fn inode(&self, fd: Fd) -> io::Result<Inode> {
        match self.live()?.state.opened.get(&fd) {
            Some(&(_, Opened::File { inode, .. })) => Ok(inode),
            Some((_, Opened::Network)) | None => Err(ErrorKind::InvalidInput.into()),
        }
    }
}

impl Kernel for Calls {
    fn now(&self) -> Instant {
        self.shared.origin + self.shared.read_clock()
    }

    fn wall_clock(&self) -> SystemTime {
        let state = &self.shared.lock().state;
        let lag = state.machines[state.processes[self.pid].machine].clock_lag;
        SystemTime::UNIX_EPOCH + EPOCH + self.shared.read_clock() - lag
    }

    fn random(&self) -> u64 {
        self.shared.lock().state.rng.next()
    }

    fn limit(&self, name: &'static str, small: RangeInclusive<usize>) -> usize {
        // A limit depends only on the seed and its name, so a new limit changes only the runs that reach it.
        let mut rng = Rng::from_seed(Digest::of(&(self.shared.seed, name)));
        small.start() + rng.index(small.end() - small.start() + 1)
    }

    fn is_planted(&self, name: &str) -> bool {
        self.shared.lock().state.planted.as_deref() == Some(name)
    }

    fn spawn(&self, name: &str, task: Box<dyn FnOnce() + Send>) -> io::Result<usize> {
        self.risk(&[Trouble::Threads])?;
        Ok(self.start(name, task))
    }

    fn thread_id(&self) -> usize {
        self.shared.lock().current
    }

    fn is_panicking(&self) -> bool {
        self.shared.lock().is_unwinding()
    }

    fn wait(&self, condition: Condition, timeout: Duration) {
        self.shared.wait(self.pid, condition, timeout);
    }

    fn global(&self, address: usize) -> Slot {
        Arc::clone(self.shared.lock().state.processes[self.pid].globals.entry(address).or_default())
    }

    fn arguments(&self) -> Vec<OsString> {
        self.shared.lock().state.processes[self.pid].arguments.clone()
    }

    fn print(&self, stream: Stream, bytes: &[u8]) {
        if let Ok(mut inner) = self.live() {
            let process = &mut inner.state.processes[self.pid];
            process.output += &String::from_utf8_lossy(bytes);
            if matches!(stream, Stream::Output) {
                process.standard_output.extend(bytes);
            }
        }
    }

    fn catch_stop(&self) -> Arc<AtomicBool> {
        Arc::clone(self.shared.lock().state.processes[self.pid].stop.get_or_insert_default())
    }

    fn notify(&self, assignment: &str) {
        let (name, value) = assignment.split_once('=').expect("a notification has a value");
        if let Ok(mut inner) = self.live() {
            let notice = Notice { time: self.shared.elapsed(), value: value.to_owned() };
            inner.state.processes[self.pid].notices.insert(name.to_owned(), notice);
        }
    }

    fn watchdog(&self) -> Duration {
        WATCHDOG
    }

    fn exit(&self, code: u8) -> ! {
        self.shared.lock().end(self.pid, Exit::Code(code));
        unwind(self.shared.lock())
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<Fd> {
        self.risk(&[
            Trouble::Descriptors,
            if mode == Mode::Read { Trouble::Reads } else { Trouble::Writes },
        ])?;
        let state = &mut self.live()?.state;
        let (inode, fd) = (state.disk(self.pid).open(path, mode)?, state.network.new_fd());
        state.opened.insert(fd, (self.pid, Opened::File { inode, has_lock: false }));
        Ok(fd)
    }

    fn file_metadata(&self, file: Fd) -> io::Result<Metadata> {
        let inode = self.inode(file)?;
        Ok(self.live()?.state.disk(self.pid).metadata(inode))
    }

    fn read_at(&self, file: Fd, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        self.risk(&[Trouble::Reads])?;
        let inode = self.inode(file)?;
        self.live()?.state.disk(self.pid).read(inode, offset as usize, bytes)
    }

    fn write_at(&self, file: Fd, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let inode = self.inode(file)?;
        let state = &mut self.writing()?.state;
        let outcome = state.risk(self.pid, Trouble::Writes);
        let mut count = bytes.len();
        if outcome.is_err() {
            let end = offset as usize + state.rng.index(count + 1);
            count = (end / SECTOR * SECTOR).saturating_sub(offset as usize);
        }
        state.disk(self.pid).write(inode, offset as usize, &bytes[..count]).and(outcome)
    }

    fn sync(&self, file: Fd) -> io::Result<()> {
        self.sync_inode(self.inode(file)?)
    }

    fn try_lock(&self, file: Fd) -> io::Result<bool> {
        let inode = self.inode(file)?;
        let state = &mut self.live()?.state;
        if state.disk(self.pid).set_locked(inode, true)? {
            return Ok(false);
        }
        state.opened.insert(file, (self.pid, Opened::File { inode, has_lock: true }));
        Ok(true)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.risk(&[Trouble::Reads])?;
        let mut inner = self.live()?;
        let disk = inner.state.disk(self.pid);
        disk.find(path).map(|inode| disk.metadata(inode))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<DirEntry>> {
        self.risk(&[Trouble::Descriptors, Trouble::Reads])?;
        self.live()?.state.disk(self.pid).list(directory)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.risk(&[Trouble::Writes])?;
        self.writing()?.state.disk(self.pid).create_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.risk(&[Trouble::Descriptors])?;
        let inode = self.live()?.state.disk(self.pid).find(path)?;
        self.sync_inode(inode)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.risk(&[Trouble::Writes])?;
        self.writing()?.state.disk(self.pid).link(from, to)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.risk(&[Trouble::Writes])?;
        self.writing()?.state.disk(self.pid).rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.risk(&[Trouble::Writes])?;
        self.writing()?.state.disk(self.pid).remove(path)
    }

    /// The machine with the index 3 has the name `db-3`.
    fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        self.risk(&[Trouble::Descriptors, Trouble::Names])?;
        let parts = name.strip_prefix("db-").and_then(|rest| rest.split_once(':'));
        let found =
            parts.and_then(|(machine, port)| Some((ip(machine.parse().ok()?), port.parse().ok()?)));
        let (own, port) = found.ok_or(ErrorKind::NotFound)?;
        // In half of the runs, other machines also find an address that refuses them, as if the name had an IPv6 address.
        let is_remote = own != ip(self.shared.lock().state.processes[self.pid].machine);
        let (serving, refusing) = ((own, port).into(), (own, 1).into());
        Ok(match self.shared.seed % 4 {
            1 if is_remote => vec![refusing, serving],
            3 if is_remote => vec![serving, refusing],
            _ => vec![serving],
        })
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Fd> {
        self.risk(&[Trouble::Descriptors])?;
        let state = &mut self.live()?.state;
        let fd = state.network.listen(ip(state.processes[self.pid].machine), address)?;
        Ok(self.own(state, fd))
    }

    fn accept(&self, listener: Fd) -> io::Result<(Fd, SocketAddr)> {
        self.risk(&[Trouble::Descriptors])?;
        let state = &mut self.live()?.state;
        let (fd, peer) = state.network.accept(listener)?;
        Ok((self.own(state, fd), peer))
    }

    fn connect(&self, address: SocketAddr) -> io::Result<Fd> {
        self.risk(&[Trouble::Descriptors])?;
        let state = &mut self.live()?.state;
        let fd = state.network.connect(ip(state.processes[self.pid].machine), address);
        Ok(self.own(state, fd))
    }

    fn peer(&self, socket: Fd) -> io::Result<SocketAddr> {
        self.live()?.state.network.peer(socket)
    }

    fn receive(&self, socket: Fd, bytes: &mut [u8]) -> io::Result<usize> {
        self.live()?.state.network.receive(socket, bytes)
    }

    fn send(&self, socket: Fd, bytes: &[u8]) -> io::Result<usize> {
        self.writing()?.state.network.send(socket, bytes)
    }

    fn shutdown(&self, socket: Fd, how: Shutdown) -> io::Result<()> {
        self.live()?.state.network.shutdown(socket, how)
    }

    fn serve_http(&self, mut address: SocketAddr, respond: Responder) -> io::Result<Fd> {
        self.risk(&[Trouble::Descriptors])?;
        let state = &mut self.live()?.state;
        address.set_ip(ip(state.processes[self.pid].machine));
        let fd = state.network.new_fd();
        state.http.insert(fd, (self.pid, address, respond));
        Ok(fd)
    }

    fn new_poller(&self) -> io::Result<Fd> {
        self.risk(&[Trouble::Descriptors])?;
        let state = &mut self.shared.lock().state;
        let fd = state.network.new_poller();
        Ok(self.own(state, fd))
    }

    fn register(&self, poller: Fd, socket: Fd, token: usize) {
        self.shared.lock().state.network.register(poller, socket, token);
    }

    fn wake(&self, poller: Fd, token: usize) {
        self.shared.lock().state.network.wake(poller, token);
    }

    fn poll(&self, poller: Fd, timeout: Duration) -> Vec<usize> {
        let has_tokens = self.shared.lock().state.network.has_tokens(poller);
        self.wait(Box::new(move || has_tokens.load(Ordering::Relaxed)), timeout);
        self.shared.lock().state.network.take_tokens(poller)
    }

    fn close(&self, fd: Fd) {
        let mut inner = self.shared.lock();
        inner.state.close(fd);
        let responder = inner.state.http.remove(&fd);
        // The responder may own further handles.
        drop(inner);
        drop(responder);
    }
}
