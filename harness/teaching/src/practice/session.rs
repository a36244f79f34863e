//! The state that all processes of one run share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::{fs, io};

use cluster::NodeId;
use tempfile::TempDir;

use failures::operations::Op;

use super::lin_kv::LinKv;
use super::process::Program;
use super::protocol::Protocol;

/// The number of log lines that the description of a program failure shows.
const SHOWN_LINES: usize = 12;

/// A program failure that ends the run: the program exited, hung or violated the protocol.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{node} {what}")]
pub struct Fault {
    /// The node whose process failed.
    pub node: NodeId,
    /// A description of the actual and the expected behaviour.
    pub what: String,
}

/// The state shared by all processes of a cluster.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) program: Program,
    pub(super) protocol: Protocol,
    pub(super) lin_kv: LinKv,
    /// The directory with the nodes' standard error output, in one file per node.
    logs: TempDir,
    fault: OnceLock<Fault>,
    next_msg_id: AtomicU64,
    requests: Mutex<BTreeMap<u64, (NodeId, Op)>>,
}

impl Session {
    pub(super) fn new(program: &Program, protocol: Protocol) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            program: program.clone(),
            protocol,
            lin_kv: LinKv::default(),
            logs: TempDir::new()?,
            fault: OnceLock::new(),
            next_msg_id: AtomicU64::new(1),
            requests: Mutex::default(),
        }))
    }

    /// Returns a `msg_id` that is unique across all nodes and restarts.
    pub(super) fn msg_id(&self) -> u64 {
        self.next_msg_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the receiver and the operation of every client request so far, by `msg_id`.
    pub(super) fn requests(&self) -> MutexGuard<'_, BTreeMap<u64, (NodeId, Op)>> {
        self.requests.lock().expect("no holder panics")
    }

    /// Returns the first program failure. All nodes stop after it.
    pub(super) fn fault(&self) -> Option<&Fault> {
        self.fault.get()
    }

    /// Records a failure of `node` with the end of its log, unless a node has failed before.
    pub(super) fn fail(&self, node: NodeId, mut what: String) {
        self.fault.get_or_init(|| {
            let printed = self.printed(node);
            let lines: Vec<&str> = printed.lines().collect();
            for line in &lines[lines.len().saturating_sub(SHOWN_LINES)..] {
                what += &format!("\n  {line}");
            }
            Fault { node, what }
        });
    }

    /// Returns the path of the file with the standard error output of `node`.
    pub(super) fn log(&self, node: NodeId) -> PathBuf {
        self.logs.path().join(format!("{node}.log"))
    }

    /// Returns the standard error output of a cluster of `nodes` nodes. Each line starts with the name of its node.
    pub(super) fn combined_log(&self, nodes: usize) -> String {
        let mut log = String::new();
        for node in (1..).take(nodes).map(NodeId::new) {
            log.extend(self.printed(node).lines().map(|line| format!("{node}: {line}\n")));
        }
        log
    }

    /// Returns the standard error output of `node`, across all restarts.
    fn printed(&self, node: NodeId) -> String {
        // A node that never started has no file.
        String::from_utf8_lossy(&fs::read(self.log(node)).unwrap_or_default()).into_owned()
    }
}
