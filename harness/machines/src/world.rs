//! The controls of a run: machines, processes and faults.

use std::fmt;
use std::hash::Hasher;
use std::net::{IpAddr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Once, OnceLock, mpsc};
use std::time::Duration;

use platform::kernel::Kernel;

use crate::disk::Tree;
use crate::kernel::Calls;
use crate::scheduler::Shared;
use crate::state::{Exit, Notice, Opened, ProcessState, ip};
use crate::trouble::Trouble;

/// The real time without a change of turns after which a run counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The virtual time that the threads have for unwinding at the end of a run.
const UNWINDING_MAX: Duration = Duration::from_secs(600);
/// The exit code of a process whose main thread panics.
const PANICKED: u8 = 101;

/// The result of [`simulate`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Run<T> {
    /// The result of the controlling function.
    pub output: T,
    /// The lines of [`log`], with their times.
    pub log: Vec<(Duration, String)>,
    /// The virtual duration.
    pub elapsed: Duration,
    /// The number of times that another thread took its turn.
    pub switches: u64,
    /// A hash of the schedule, which is equal for equal runs.
    pub digest: u64,
}

/// The error for a run that cannot end, because a thread loops or blocks outside the simulation.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stuck;

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a thread loops, or blocks without calling the crate `platform`")
    }
}

impl std::error::Error for Stuck {}

/// Runs `control` as the first process of a new world, and then kills all other processes.
///
/// # Errors
/// Fails if the run is stuck. Its real thread may then remain until the program exits.
///
/// # Panics
/// Resumes a panic of `control`.
pub fn simulate<T: Send + 'static>(
    seed: u64,
    control: impl FnOnce(&World) -> T + Send + 'static,
) -> Result<Run<T>, Stuck> {
    record_panics();
    let world = World(Arc::new(Shared::new(seed)));
    let (shared, (sender, result)) = (Arc::clone(&world.0), mpsc::channel());
    std::thread::spawn(move || {
        let machine = world.add_machine().index;
        let pid = world.0.lock().add_process(ProcessState { machine, ..ProcessState::default() });
        let calls = Calls { shared: Arc::clone(&world.0), pid };
        calls.shared.run(calls.thread(Box::new(move || {
            let output = catch_unwind(AssertUnwindSafe(|| control(&world)));
            let _ = sender.send(output.map(|output| world.finish(output)));
        })));
    });
    let mut before = None;
    loop {
        match result.recv_timeout(STUCK_AFTER) {
            Ok(run) => return run.unwrap_or_else(|panic| resume_unwind(panic)),
            Err(RecvTimeoutError::Timeout) if before.replace(shared.lock().switches) != before => {}
            Err(_) => return Err(Stuck),
        }
    }
}

/// Adds a line to the log of the current run, prefixed with the current machine. Does nothing outside a run.
pub fn log(line: impl fmt::Display) {
    if let Some(Calls { shared, pid }) = Calls::current() {
        let (line, state) = (line.to_string(), &mut shared.lock().state);
        let process = &state.processes[pid];
        if process.exit.is_none() {
            state.log.push((shared.elapsed(), format!("{}: {line}", ip(process.machine))));
        }
    }
}

/// Installs a hook that records the panics of simulated processes instead of printing them.
fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| match Calls::current() {
            Some(Calls { shared, pid }) if pid != 0 => {
                let state = &mut shared.lock().state;
                let process = &mut state.processes[pid];
                process.has_panicked = true;
                // An ended process sees impossible errors while it unwinds.
                if process.exit.is_none() {
                    let machine = ip(process.machine);
                    state.panics.push(format!("a process on {machine} {panic}"));
                }
            }
            _ => print(panic),
        }));
    });
}

/// A set of machines on one network. Only the threads of its run may use it.
#[derive(Clone)]
pub struct World(Arc<Shared>);

impl World {
    /// Adds a running machine with an empty disk. Machine 1 has the address 10.0.0.1 and the name `db-1`, and so on.
    pub fn add_machine(&self) -> Machine {
        Machine { shared: Arc::clone(&self.0), index: self.0.lock().state.add_machine() }
    }

    /// Returns the machine 10.0.0.0, which runs the controlling process.
    pub fn first_machine(&self) -> Machine {
        Machine { shared: Arc::clone(&self.0), index: 0 }
    }

    /// Returns the virtual time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    /// Makes [`platform::is_planted`] return `true` for the bug `name`.
    pub fn plant(&self, name: &str) {
        self.0.lock().state.planted = Some(name.to_owned());
    }

    /// Stops all traffic between two machines.
    pub fn cut(&self, one: &Machine, other: &Machine) {
        self.0.lock().state.network.cut(one.ip(), other.ip());
    }

    /// Drops the attempts of `from` to connect to `to`, like a firewall. Existing connections and the other direction work.
    pub fn filter(&self, from: &Machine, to: &Machine) {
        self.0.lock().state.network.filter(from.ip(), to.ip());
    }

    /// Flips a bit in one in `odds` of the packets from or to `port`, unnoticed by TCP.
    pub fn corrupt(&self, port: u16, odds: u64) {
        self.0.lock().state.network.noise = Some((port, odds));
    }

    /// Reverts all cuts, filters and corruption.
    pub fn heal(&self) {
        self.0.lock().state.network.heal();
    }

    /// Makes one in `odds` of the calls that `trouble` affects fail, in all processes except the controlling one.
    pub fn begin_trouble(&self, trouble: Trouble, odds: u64) {
        self.0.lock().state.trouble = Some((trouble, odds));
    }

    /// Returns `true` if there has been trouble at any time since `time`.
    pub fn had_trouble_since(&self, time: Duration) -> bool {
        let state = &self.0.lock().state;
        state.trouble.is_some() || state.trouble_ended > time
    }

    /// Reverts [`begin_trouble`](Self::begin_trouble).
    pub fn end_trouble(&self) {
        let state = &mut self.0.lock().state;
        (state.trouble, state.trouble_ended) = (None, self.elapsed());
    }

    /// Returns the lines that [`log`] has received since `time`.
    pub fn log_since(&self, time: Duration) -> Vec<String> {
        let log = &self.0.lock().state.log;
        log[log.partition_point(|it| it.0 < time)..].iter().map(|it| it.1.clone()).collect()
    }

    /// Returns the first panic of a process, if there was one.
    pub fn first_panic(&self) -> Option<String> {
        self.0.lock().state.panics.first().cloned()
    }

    /// Sends an HTTP request, regardless of any cuts. Returns the response, unless nothing answers within `timeout`.
    pub fn http(
        &self,
        address: SocketAddr,
        request: &'static str,
        timeout: Duration,
    ) -> Option<String> {
        let (pid, respond) = {
            let state = &self.0.lock().state;
            let mut ports = state.http.values();
            let (pid, _, respond) =
                ports.find(|it| it.1 == address && state.processes[it.0].exit.is_none())?;
            (*pid, Arc::clone(respond))
        };
        let response = Arc::new(OnceLock::new());
        let (written, awaited) = (Arc::clone(&response), Arc::clone(&response));
        Calls { shared: Arc::clone(&self.0), pid }
            .start("request", Box::new(move || drop(written.set(respond(request)))));
        self.0.wait(0, Box::new(move || awaited.get().is_some()), timeout);
        response.get().cloned()
    }

    fn finish<T>(&self, output: T) -> Result<Run<T>, Stuck> {
        let (elapsed, count) = (self.elapsed(), self.0.lock().state.processes.len());
        (1..count).for_each(|pid| self.0.lock().end(pid, Exit::Killed));
        // A static variable of the controlling process may own a thread, which ends with it.
        let globals = std::mem::take(&mut self.0.lock().state.processes[0].globals);
        drop(globals);
        while self.0.lock().thread_count() > 1 {
            if self.elapsed() > elapsed + UNWINDING_MAX {
                return Err(Stuck);
            }
            platform::thread::sleep(Duration::from_millis(100));
        }
        // The responders own handles that refer to this world.
        let responders = std::mem::take(&mut self.0.lock().state.http);
        drop(responders);
        let mut inner = self.0.lock();
        inner.state.machines.clear();
        let log = std::mem::take(&mut inner.state.log);
        Ok(Run { output, log, elapsed, switches: inner.switches, digest: inner.digest.finish() })
    }
}

/// A machine with a disk and an address.
#[derive(Clone)]
pub struct Machine {
    shared: Arc<Shared>,
    index: usize,
}

impl Machine {
    /// Returns the machine's address.
    pub fn ip(&self) -> IpAddr {
        ip(self.index)
    }

    /// Starts a process with the command line `arguments`. `main` returns its exit code.
    pub fn spawn(&self, arguments: &[&str], main: impl FnOnce() -> u8 + Send + 'static) -> Process {
        let arguments = arguments.iter().map(Into::into).collect();
        let process = ProcessState { machine: self.index, arguments, ..ProcessState::default() };
        let calls = Calls {
            shared: Arc::clone(&self.shared),
            pid: self.shared.lock().add_process(process),
        };
        let own = calls.clone();
        calls.start(
            "main",
            Box::new(move || {
                let code = catch_unwind(AssertUnwindSafe(main)).unwrap_or(PANICKED);
                own.shared.lock().end(own.pid, Exit::Code(code));
            }),
        );
        Process(calls)
    }

    /// Cuts the power, which kills all processes and loses a part of the unsynced data. Peers receive no notice.
    pub fn power_off(&self) {
        let inner = &mut *self.shared.lock();
        inner.state.network.set_power(self.ip(), false);
        for pid in 0..inner.state.processes.len() {
            if inner.state.processes[pid].machine == self.index {
                inner.end(pid, Exit::Killed);
            }
        }
        inner.state.machines[self.index].disk.lose_power(&mut inner.state.rng);
    }

    /// Switches the machine on, without starting any process.
    pub fn power_on(&self) {
        self.shared.lock().state.network.set_power(self.ip(), true);
    }

    /// Delays all syncs that start within `span` until its end.
    pub fn stall_disk(&self, span: Duration) {
        self.shared.lock().state.machines[self.index].stalled_until = self.shared.elapsed() + span;
    }

    /// Returns the number of syncs that have succeeded.
    pub fn syncs(&self) -> u64 {
        self.shared.lock().state.machines[self.index].syncs
    }

    /// Makes one sync fail with `EIO`, after `count` further syncs. `None` cancels the failure.
    pub fn fail_sync_after(&self, count: Option<u32>) {
        self.shared.lock().state.machines[self.index].syncs_left = count;
    }

    /// Resets a random half of the machine's connections, and tells only this end.
    pub fn reset_connections(&self) {
        self.shared.lock().state.network.reset(self.ip());
    }

    /// Sets the wall clock to `lag` before the correct time.
    pub fn set_clock_lag(&self, lag: Duration) {
        self.shared.lock().state.machines[self.index].clock_lag = lag;
    }

    /// Makes the disk full once files have been created or extended `room` more times. `None` removes the limit.
    pub fn limit_disk(&self, room: Option<u32>) {
        self.shared.lock().state.machines[self.index].disk.room = room;
    }

    /// Makes the sector with the byte `offset` of the file `path` unreadable, until it is overwritten completely.
    ///
    /// # Panics
    /// Panics if `path` is not a file.
    pub fn spoil(&self, path: &str, offset: usize) {
        let disk = &mut self.shared.lock().state.machines[self.index].disk;
        disk.spoil(Path::new(path), offset).expect("the path is a file");
    }

    /// Makes all bad sectors readable again.
    pub fn remap(&self) {
        self.shared.lock().state.machines[self.index].disk.remap();
    }

    /// Returns a copy of the file or directory at `path`, including data that is not durable.
    pub fn copy(&self, path: &str) -> Option<Tree> {
        let disk = &mut self.shared.lock().state.machines[self.index].disk;
        disk.find(Path::new(path)).ok().map(|inode| disk.copy(inode))
    }

    /// Durably replaces `path` with `tree`, or removes it. Does nothing if the parent directory is missing.
    pub fn put(&self, path: &str, tree: Option<&Tree>) {
        let _ = self.shared.lock().state.machines[self.index].disk.put(Path::new(path), tree);
    }
}

/// A process that is running or has ended.
#[derive(Clone)]
pub struct Process(Calls);

impl Process {
    fn with<T>(&self, access: impl FnOnce(&mut ProcessState) -> T) -> T {
        access(&mut self.0.shared.lock().state.processes[self.0.pid])
    }

    /// Returns how the process ended, or `None` while it runs.
    pub fn exit(&self) -> Option<Exit> {
        self.with(|process| process.exit)
    }

    /// Returns the standard output and standard error so far.
    pub fn output(&self) -> String {
        self.with(|process| process.output.clone())
    }

    /// Returns the bytes of standard output so far.
    pub fn standard_output(&self) -> Vec<u8> {
        self.with(|process| process.standard_output.clone())
    }

    /// Returns the latest notification `name` to the service manager, such as `READY`.
    pub fn notice(&self, name: &str) -> Option<Notice> {
        self.with(|process| process.notices.get(name).cloned())
    }

    /// Returns the number of threads, of open files, and of sockets and pollers.
    pub fn resources(&self) -> [usize; 3] {
        let inner = self.0.shared.lock();
        let own = inner.state.opened.values().filter(|it| it.0 == self.0.pid);
        let (network, files): (Vec<_>, Vec<_>) =
            own.partition(|it| matches!(it.1, Opened::Network));
        [inner.threads_of(self.0.pid).count(), files.len(), network.len()]
    }

    /// Returns the names of the threads, oldest first.
    pub fn threads(&self) -> Vec<String> {
        self.0.shared.lock().threads_of(self.0.pid).map(str::to_owned).collect()
    }

    /// Waits for at most `timeout` until the process ends.
    pub fn wait(&self, timeout: Duration) -> Option<Exit> {
        let has_exited = self.with(|process| Arc::clone(&process.has_exited));
        let controller = Calls { pid: 0, ..self.0.clone() };
        controller.wait(Box::new(move || has_exited.load(Ordering::Relaxed)), timeout);
        self.exit()
    }

    /// Sends `SIGTERM`.
    pub fn terminate(&self) {
        match self.with(|process| process.stop.clone()) {
            Some(flag) => flag.store(true, Ordering::Relaxed),
            None => self.kill(),
        }
        self.wake();
    }

    /// Lets the waiting threads of the process notice a change that another process has made to shared memory.
    pub fn wake(&self) {
        self.0.shared.lock().wake_satisfied(self.0.pid);
    }

    /// Sends `SIGKILL`.
    pub fn kill(&self) {
        self.0.shared.lock().end(self.0.pid, Exit::Killed);
    }

    /// Kills the process after `count` more writes to its disk or the network.
    pub fn kill_after_writes(&self, count: Option<u32>) {
        self.with(|process| process.writes_left = count);
    }

    /// Like [`World::begin_trouble`], for this process only.
    pub fn begin_trouble(&self, trouble: Trouble, odds: u64) {
        self.with(|process| process.trouble = Some((trouble, odds)));
    }

    /// Sends `SIGSTOP` or `SIGCONT`. The connections of a frozen process stay open.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.with(|process| process.is_frozen = is_frozen && process.exit.is_none());
    }
}
