//! The machines and processes of a run.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster::Rng;
use platform::kernel::{Fd, Responder, Slot};

use crate::disk::{Disk, Inode};
use crate::network::Network;
use crate::trouble::Trouble;

/// The `WatchdogSec` of every process. The simulator records the pings, but kills no process that omits them.
pub const WATCHDOG: Duration = Duration::from_secs(4);

/// The index of a process. The process 0 controls the run.
pub(crate) type Pid = usize;

/// The way in which a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exit {
    /// The process exited with this code.
    Code(u8),
    /// The process was killed, or its machine lost power.
    Killed,
}

/// A notification from a process to its service manager.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Notice {
    /// The time since the start of the run.
    pub time: Duration,
    /// The text after the equals sign.
    pub value: String,
}

pub(crate) struct MachineState {
    pub(crate) disk: Disk,
    pub(crate) sync_time_max: Duration,
    /// The time since the start of the run before which no sync completes.
    pub(crate) stalled_until: Duration,
    /// The number of syncs that have succeeded.
    pub(crate) syncs: u64,
    /// The number of syncs that succeed before one fails.
    pub(crate) syncs_left: Option<u32>,
    /// The time by which the wall clock is behind.
    pub(crate) clock_lag: Duration,
}

#[derive(Default)]
pub(crate) struct ProcessState {
    pub(crate) machine: usize,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) globals: BTreeMap<usize, Slot>,
    pub(crate) exit: Option<Exit>,
    pub(crate) has_exited: Arc<AtomicBool>,
    pub(crate) has_panicked: bool,
    pub(crate) is_frozen: bool,
    /// The flag for a stop signal, if the process handles it.
    pub(crate) stop: Option<Arc<AtomicBool>>,
    /// The number of writes to the disk or the network after which the process is killed.
    pub(crate) writes_left: Option<u32>,
    /// A trouble with its odds, which replaces that of the world.
    pub(crate) trouble: Option<(Trouble, u64)>,
    /// The latest notification with each name.
    pub(crate) notices: BTreeMap<String, Notice>,
    /// Standard output and standard error, interleaved.
    pub(crate) output: String,
    pub(crate) standard_output: Vec<u8>,
}

pub(crate) enum Opened {
    File {
        inode: Inode,
        has_lock: bool,
    },
    /// A socket or a poller.
    Network,
}

pub(crate) struct State {
    pub(crate) machines: Vec<MachineState>,
    pub(crate) processes: Vec<ProcessState>,
    pub(crate) network: Network,
    pub(crate) opened: BTreeMap<Fd, (Pid, Opened)>,
    pub(crate) http: BTreeMap<Fd, (Pid, SocketAddr, Responder)>,
    pub(crate) planted: Option<String>,
    /// The current trouble, and the number of affected calls among which one fails.
    pub(crate) trouble: Option<(Trouble, u64)>,
    /// The time since the start of the run at which the last trouble ended.
    pub(crate) trouble_ended: Duration,
    pub(crate) rng: Rng,
    /// The panics of live processes.
    pub(crate) panics: Vec<String>,
    pub(crate) log: Vec<(Duration, String)>,
}

/// Returns the address of the machine with the index `machine`.
pub(crate) fn ip(machine: usize) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() + machine as u32).into()
}

impl State {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let (planted, trouble, trouble_ended) = Default::default();
        let (machines, processes, opened, http, panics, log) = Default::default();
        let (network, rng) = (Network::new(rng.fork(1)), rng.fork(2));
        Self {
            machines,
            processes,
            network,
            opened,
            http,
            planted,
            trouble,
            trouble_ended,
            rng,
            panics,
            log,
        }
    }

    pub(crate) fn add_machine(&mut self) -> usize {
        let sync_time_max = Duration::from_micros(250 << self.rng.below(6));
        self.network.set_power(ip(self.machines.len()), true);
        self.machines.push(MachineState {
            disk: Disk::new(),
            sync_time_max,
            stalled_until: Duration::ZERO,
            syncs: 0,
            syncs_left: None,
            clock_lag: Duration::ZERO,
        });
        self.machines.len() - 1
    }

    pub(crate) fn disk(&mut self, pid: Pid) -> &mut Disk {
        &mut self.machines[self.processes[pid].machine].disk
    }

    /// Fails at random if `trouble` is present. The controlling process is exempt.
    pub(crate) fn risk(&mut self, pid: Pid, trouble: Trouble) -> io::Result<()> {
        match self.processes[pid].trouble.or(self.trouble).filter(|it| it.0 == trouble && pid != 0)
        {
            Some((_, odds)) if self.rng.below(odds) == 0 => Err(trouble.error()),
            _ => Ok(()),
        }
    }

    pub(crate) fn close(&mut self, fd: Fd) {
        match self.opened.remove(&fd) {
            Some((pid, Opened::File { inode, has_lock: true })) => {
                drop(self.disk(pid).set_locked(inode, false));
            }
            Some((_, Opened::Network)) => self.network.close(fd),
            Some((_, Opened::File { .. })) | None => {}
        }
    }

    /// Marks the process as ended, and closes its files and sockets. Does nothing if it has already ended.
    pub(crate) fn end(&mut self, pid: Pid, exit: Exit) {
        let process = &mut self.processes[pid];
        process.exit.get_or_insert(exit);
        process.is_frozen = false;
        process.has_exited.store(true, std::sync::atomic::Ordering::Relaxed);
        let own = self.opened.iter().filter(|(_, (owner, _))| *owner == pid);
        Vec::from_iter(own.map(|(fd, _)| *fd)).into_iter().for_each(|fd| self.close(fd));
    }
}
