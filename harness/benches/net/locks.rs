//! Measures the `dlock` program. Each client alternately acquires and releases a lock of its own.
//!
//! The clients share one [`Locks`], because the previous release serves that interface too.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Result;
use cluster::call::Caller;
use cluster::net::Remote;
use dlock::{Call, Lease, LockNode, Locks};

use crate::common::is_selected;
use crate::servers::measured::{Measured, Recorder};
use crate::servers::nodes::{CLUSTER, NODES, Service, node_list, run_args};
use crate::servers::process::{self, ServerProcess, TIMEOUT, addresses};
use crate::servers::rounds::{self, OUR_SYNC, Row, Scale};
use crate::servers::workload::{Load, Workload};

pub(crate) fn measure(names: &[String], scale: &Scale) -> Result<()> {
    let row = |name, program: PathBuf| {
        Row::new(name, OUR_SYNC, move |directory| LockService::start(&program, directory))
    };
    let mut rows = vec![row("ours", process::binary("dlock", "DLOCK_PROGRAM")?)];
    rows.extend(process::previous("dlock").map(|program| row("previous release", program)));
    rows.retain(|row| is_selected(&row.name, names));
    rounds::measure("locks", Workload::Puts, &rows, scale).map(drop)
}

struct LockService {
    processes: Vec<ServerProcess>,
    locks: Locks,
}

enum Pending {
    Acquire(Call<Lease>),
    Release(Call<()>),
}

impl LockService {
    fn start(program: &Path, directory: &Path) -> Result<Self> {
        let (ports, [peers]) = addresses::<NODES, 1>()?;
        let start = |index| {
            let (args, log) = run_args(directory, &peers, index, &["--election-timeout", "1s"])?;
            ServerProcess::start(program, &args, &log).map(|it| it.holding(&ports))
        };
        let processes = (0..NODES).map(start).collect::<Result<_>>()?;
        let remote = Remote::<LockNode>::builder_for(CLUSTER, &node_list(&peers))?.connect()?;
        let locks = Locks::new(Caller::over(remote), "bench").with_timeout(TIMEOUT);
        Ok(Self { processes, locks })
    }
}

impl Service for LockService {
    fn drive(&mut self, load: Load) -> Result<Measured> {
        let mut recorder =
            Recorder::start(self.processes.iter().map(ServerProcess::id).collect(), load);
        let acquire = |client| {
            (
                client,
                Instant::now(),
                Pending::Acquire(self.locks.try_acquire(format!("lock-{client}"), None)),
            )
        };
        // The log completes the calls in order, so it is sufficient to wait for the oldest call.
        let mut calls: VecDeque<_> = (0..load.clients).map(acquire).collect();
        while let Some((client, sent_at, call)) = calls.pop_front() {
            let lease = match call {
                Pending::Acquire(call) => Some(call.wait()?),
                Pending::Release(call) => call.wait().map(|()| None)?,
            };
            recorder.answered(sent_at);
            calls.extend(match lease {
                Some(lease) => {
                    Some((client, Instant::now(), Pending::Release(self.locks.release(&lease))))
                }
                None => recorder.next_request().map(|_| acquire(client)),
            });
        }
        Ok(recorder.stop())
    }
}
