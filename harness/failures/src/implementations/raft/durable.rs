//! `raft` as a service, with watchers and with the registers in a durable machine.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex, PoisonError};

use ::raft::durable::{AppliedState, MachineError, Opening};
use ::raft::invariants::{Monitor, StepMonitor};
use ::raft::{
    Config, Durable, DurableMachine, Image, LogIndex, Part, Request, Service, Snapshot,
    StateMachine,
};
use cluster::{Digest, Node, NodeId};

use super::{Command, DRIFT_PPM, Query, Registers, Told};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, start_with};
use crate::native::{NativeClient, raft::LogClient, watch::WatchClient};
use crate::operations::{Answer, Op};
use crate::settings::{self, Draws};
use crate::system::{Pattern, Seen};
use crate::view::NodeView;

/// The name of the implementation.
pub(crate) const DURABLE: &str = "raft-durable";

type Machine = Durable<StoredRegisters>;

/// Returns `raft` with a durable machine and a watcher.
pub fn durable() -> Implementation {
    with(|config| config)
}

/// Like [`durable`], but passes each cluster's configuration through `adjust`.
pub(crate) fn with(
    adjust: impl Fn(Config<Machine>) -> Config<Machine> + Send + Sync + 'static,
) -> Implementation {
    Implementation {
        name: DURABLE,
        summary: "the state machine has its own storage, and a watcher follows the applied commands",
        start: Arc::new(move |setting| start_with::<Stored>(adjust(config()))(setting)),
        ..super::with(super::config())
    }
}

/// Returns the configuration of a cluster with new storage.
fn config() -> Config<Machine> {
    let storage = Storage::default();
    let config = Config::durable(move |opening| Ok(StoredRegisters::open(&storage, opening)));
    super::with_frequent_snapshots(config).with_chunk_bytes(1024).with_lease(DRIFT_PPM)
}

/// The last commit of each node.
type Storage = Arc<Mutex<BTreeMap<NodeId, (Registers, AppliedState)>>>;

/// Registers that lose everything after their last commit in a crash.
pub(crate) struct StoredRegisters {
    node: NodeId,
    storage: Storage,
    registers: Registers,
    applied: Option<AppliedState>,
    received: Vec<u8>,
}

impl StoredRegisters {
    fn open(storage: &Storage, Opening { node, is_new, .. }: Opening) -> Self {
        let mut commits = storage.lock().unwrap_or_else(PoisonError::into_inner);
        if is_new {
            // The log and the machine share the disk that was wiped.
            commits.remove(&node);
        }
        let (registers, applied) = commits.get(&node).cloned().unzip();
        let (storage, registers) = (Arc::clone(storage), registers.unwrap_or_default());
        Self { node, storage, registers, applied, received: Vec::new() }
    }
}

impl DurableMachine for StoredRegisters {
    type Command = Command;
    type Output = ();
    type Query = Query;
    type Answer = Told;

    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError> {
        Ok(self.applied.clone())
    }

    fn apply(&mut self, batch: &[(LogIndex, &Command)]) -> Result<Vec<()>, MachineError> {
        Ok(batch.iter().map(|&(index, command)| self.registers.apply(index, command)).collect())
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        let mut commits = self.storage.lock().unwrap_or_else(PoisonError::into_inner);
        commits.insert(self.node, (self.registers.clone(), applied.clone()));
        self.applied = Some(applied.clone());
        Ok(())
    }

    fn query(&mut self, query: &Query) -> Result<Told, MachineError> {
        Ok(self.registers.query(query))
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        match Image::take(&self.registers).read(usize::MAX) {
            Part::Bytes(bytes) => Ok(Box::new(Cursor::new(bytes))),
            Part::Later | Part::End => unreachable!("the image is complete and not empty"),
        }
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        self.received.truncate(offset as usize);
        self.received.extend(bytes);
        Ok(())
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        Image::restore(&mut self.registers, &self.received)?;
        self.commit(applied)
    }

    fn digest(&mut self, _: LogIndex) -> Result<Option<u64>, MachineError> {
        Ok(Some(Digest::of(&self.registers.log)))
    }
}

/// Adapts the requests, replies and invariants of [`durable`] to the suite.
struct Stored;

impl Pattern for Stored {
    type Node = Service<Machine>;
    type Monitor = (Monitor<Machine>, StepMonitor);

    fn request(op: Op) -> <Self::Node as Node>::Request {
        super::request(op).into()
    }

    fn answer(response: <Self::Node as Node>::Response) -> Answer {
        super::answer(response)
    }

    fn farewell() -> Option<<Self::Node as Node>::Request> {
        Some(Request::Transfer { to: None }.into())
    }

    fn vary(draws: Draws<Config<Machine>>) -> Draws<Config<Machine>> {
        settings::raft::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(WatchClient::default()))
    }

    fn companion() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(LogClient::default()))
    }

    fn view((_, node, now): Seen<'_, Self::Node>) -> NodeView {
        NodeView::of_raft(node.raft(), now)
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        let [live, booted] = [node, &recovered].map(|node| node.raft().status());
        let differs =
            |name: &&str| live.applied == booted.applied && live.gauge(name) != booted.gauge(name);
        ["sessions", "session outputs"].into_iter().find(differs).map_or(Ok(()), |name| {
            Err(Violation::new(
                Guarantee::ExactlyOnce,
                format!("{} would lose {name} in a crash", live.node),
            ))
        })
    }

    fn observe(
        (monitor, steps): &mut Self::Monitor,
        (id, node, now): Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        monitor.observe_node(id, node.raft()).map_err(super::violation)?;
        if let Some(problem) = node.problem().filter(|it| it.contains("diverged")) {
            let what = format!("{id} reports that {problem}");
            return Err(Violation::new(Guarantee::StateMachineSafety, what));
        }
        super::check_step(steps, (id, node.raft(), now), all.map(super::core))
    }
}
