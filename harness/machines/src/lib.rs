//! Simulated machines, on which whole programs run in virtual time.
//!
//! This crate implements [`platform::kernel::Kernel`]. A simulated thread is a coroutine, and all threads of a run
//! share one real thread. A thread keeps its turn until it waits for a condition, a socket or its disk. The seed then decides
//! which thread continues, and the clock jumps forward when all threads wait. Equal seeds therefore give equal runs.
//!
//! | part | model |
//! |---|---|
//! | processes | start, exit, `SIGTERM`, `SIGKILL`, `SIGSTOP`, and a kill after a given number of writes |
//! | disks | A power loss keeps any subset of the unsynced sectors and directory changes. A disk can be full, stall or have bad sectors. |
//! | network | TCP with latency, split packets, limited windows, resets, flipped bits, firewalls, and timeouts after a partition |
//! | system calls | A call can fail because of a [`Trouble`], such as a lack of file descriptors. |
//!
//! ```
//! use std::time::Duration;
//!
//! let run = machines::simulate(7, |world| {
//!     let sleeper = world.add_machine().spawn(&["sleep"], || {
//!         platform::thread::sleep(Duration::from_secs(3600));
//!         3
//!     });
//!     sleeper.wait(Duration::MAX)
//! });
//! assert_eq!(run.expect("no thread hangs").output, Some(machines::Exit::Code(3)));
//! ```

mod coroutines;
mod disk;
mod kernel;
mod network;
mod scheduler;
mod state;
mod trouble;
mod world;

pub use disk::Tree;
pub use state::{Exit, Notice, WATCHDOG};
pub use trouble::Trouble;
pub use world::{Machine, Process, Run, Stuck, World, log, simulate};
