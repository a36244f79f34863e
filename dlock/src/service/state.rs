//! The state machine: the lock table, the records and the sessions.
//!
//! Record versions come from the table's sequence of fencing tokens, so tokens increase across both kinds
//! of client. Until the first `Update`, the state machine behaves and is stored exactly like a `LockTable`.

use std::time::Duration;

use cluster::Extended;
use raft::{Chunk, Image, LogIndex, Part, Snapshot, StateMachine, Unreadable};
use serde::{Deserialize, Serialize};

use super::bridge::{Proxies, acts_as_proxy};
use super::protocol::{RecordReply, RecordWrite, Refusal, ServiceResponse, Update};
use super::records::{Records, write_size};
use super::sessions::Sessions;
use crate::machine::Machine;
use crate::table::state_machine::command_size;
use crate::{
    Action, Change, Command, Error, LockTable, LogTime, Outcome, Output, Resource, TableSnapshot,
};

/// Starts a snapshot that includes records. A `TableSnapshot` starts with a varint, which these bytes would overflow.
const SNAPSHOT_MARKER: [u8; 10] = [0xff; 10];
/// The maximum time between two commands while a session is open. A new leader resumes the log time at the last command,
/// so a failover in an idle cluster would otherwise restart a long timer.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(10);

/// A log entry. Unless it holds an `Update`, it is encoded exactly like the `Command` of earlier releases.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ServiceCommand {
    pub(super) at: LogTime,
    pub(super) action: Extended<Action, Update>,
}

impl From<Command> for ServiceCommand {
    fn from(Command { at, action }: Command) -> Self {
        Self { at, action: action.into() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServiceOutput {
    /// The effects on the lock table. After an `Update`, the outcome is `Ticked`.
    pub(super) table: Output,
    pub(super) reply: Option<RecordReply>,
    pub(super) topics: Vec<u64>,
}

impl From<ServiceOutput> for Output {
    fn from(output: ServiceOutput) -> Self {
        output.table
    }
}

/// Invariant: while an open session holds a record, its name in the table is free or held by a proxy.
#[derive(Clone, Debug)]
pub struct ServiceState {
    pub(super) table: LockTable,
    pub(super) is_enabled: bool,
    pub(super) records: Records,
    pub(super) sessions: Sessions,
    pub(super) proxies: Proxies,
}

impl From<LockTable> for ServiceState {
    fn from(table: LockTable) -> Self {
        let (records, sessions, proxies) = Default::default();
        Self { table, is_enabled: false, records, sessions, proxies }
    }
}

impl ServiceState {
    /// Returns `true` if `write` expects a version that has been replaced. Versions never return, so the write also
    /// fails in every later state.
    pub(super) fn is_outdated(&self, write: &RecordWrite) -> bool {
        (1..=self.table.last_token().get()).contains(&write.expected)
            && self.records.conflicts_with(write)
    }

    /// Returns the time at which the last holder of a record expires, or `None` if the record has no holder.
    pub(super) fn held_until(&self, name: &Resource) -> Option<LogTime> {
        self.sessions.last_expiry(&self.records.get(name)?.holders)
    }

    /// Makes all leases and sessions end after one more TTL. See [`LockTable::revoke_leases`].
    pub(super) fn revoke_leases(&mut self) {
        self.table.revoke_leases(super::bridge::PROXY);
        self.proxies.reload_tokens(&self.table);
        self.sessions.revoke(self.table.time());
        self.update_proxies(&self.proxies.names(), &mut Vec::new());
    }

    fn apply_action(&mut self, at: LogTime, action: &Action, changes: &mut Vec<Change>) -> Outcome {
        if self.is_enabled && acts_as_proxy(action) {
            return Outcome::Answer(Err(Error::NotHolder));
        }
        if let Action::Acquire { resource, .. } | Action::Wait { resource, .. } = action
            && let Some(until) = self.held_until(resource)
        {
            self.proxies.acquire(&mut self.table, resource, until);
        }
        let output = self.table.apply_action(at, action);
        changes.extend(output.changes);
        output.outcome
    }

    fn apply_update(&mut self, update: &Update, output: &mut ServiceOutput) -> RecordReply {
        let (now, changes) = (self.table.time(), &mut output.table.changes);
        match *update {
            Update::Enable => {
                self.is_enabled = true;
                RecordReply::Done
            }
            Update::Write { ref writes, ref topics } => {
                let reply = self.write(writes);
                if let RecordReply::Written(Some(_)) = reply {
                    self.update_proxies(writes.iter().map(|write| &write.name), changes);
                    output.topics.clone_from(topics);
                }
                reply
            }
            Update::Open { ttl, client } => {
                // A cluster that is rebuilt from empty directories repeats tokens. Adding the time keeps a surviving client
                // from mistaking a new session for its own.
                let id = self.table.issue_token().get().wrapping_add(now.as_nanos());
                self.sessions.open(now, id, ttl, client);
                RecordReply::Opened(id)
            }
            Update::Renew(id) => {
                let is_open = self.sessions.renew(now, id);
                self.update_proxies(&self.proxies.names(), changes);
                RecordReply::Renewed(is_open)
            }
            Update::Close(id) => {
                self.sessions.close(id);
                self.update_proxies(&self.proxies.names(), changes);
                RecordReply::Done
            }
        }
    }

    fn write(&mut self, writes: &[RecordWrite]) -> RecordReply {
        if writes.iter().any(|write| self.records.conflicts_with(write)) {
            return RecordReply::Written(None);
        }
        for RecordWrite { name, holders, .. } in writes {
            if !holders.is_empty()
                && let Some(owner) = self.proxies.other_owner(&self.table, name)
            {
                return RecordReply::Refused(Refusal::HeldInTable { name: name.clone(), owner });
            }
        }
        let version = self.table.issue_token().get();
        writes.iter().for_each(|write| self.records.write(write, version));
        RecordReply::Written(Some(version))
    }

    fn update_proxies<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a Resource>,
        changes: &mut Vec<Change>,
    ) {
        for name in names {
            let until = self.held_until(name);
            changes.extend(self.proxies.update(&mut self.table, name, until));
        }
    }
}

// The invariants.
impl ServiceState {
    pub(crate) fn has_records(&self) -> bool {
        self.is_enabled
    }

    /// Compares everything except the table.
    pub(crate) fn has_same_records(&self, other: &Self) -> bool {
        let Self { table: _, is_enabled, records, sessions, proxies } = self;
        (is_enabled, records, sessions, proxies)
            == (&other.is_enabled, &other.records, &other.sessions, &other.proxies)
    }

    /// Returns a lock in the table that a proxy holds although its record has no holder, or the reverse.
    pub(crate) fn misplaced_lock(&self) -> Option<&Resource> {
        let is_proxy = |name| self.proxies.other_owner(&self.table, name).is_none();
        let mut names = self.table.locks().map(|(name, _)| name);
        names.find(|name| is_proxy(name) != self.held_until(name).is_some())
    }
}

impl StateMachine for ServiceState {
    type Command = ServiceCommand;
    type Output = ServiceOutput;
    // The node reads the state directly.
    type Query = ();
    type Answer = ();
    type Snapshot = ServiceSnapshot;

    fn apply(&mut self, _index: LogIndex, command: &ServiceCommand) -> ServiceOutput {
        let table = self.table.apply_action(command.at, &Action::Tick);
        let mut output = ServiceOutput { table, reply: None, topics: Vec::new() };
        if self.sessions.expire(self.table.time()) {
            self.update_proxies(&self.proxies.names(), &mut output.table.changes);
        }
        if let Extended::Released(action) = &command.action {
            output.table.outcome = self.apply_action(command.at, action, &mut output.table.changes);
        } else if let Extended::Extension(update) = &command.action {
            output.reply = Some(self.apply_update(update, &mut output));
        }
        output
    }

    fn query(&self, (): &()) {}

    fn size_of(command: &ServiceCommand) -> usize {
        match &command.action {
            Extended::Released(action) => command_size(action),
            Extended::Extension(Update::Write { writes, topics }) => {
                writes.iter().map(write_size).sum::<usize>() + size_of_val(&topics[..])
            }
            _ => size_of_val(command),
        }
    }
}

impl Machine for ServiceState {
    type Response = ServiceResponse;

    fn table(&self) -> &LockTable {
        &self.table
    }

    fn next_deadline(&self) -> Option<LogTime> {
        let sessions =
            self.sessions.next_expiry().map(|at| at.min(self.table.time().after(IDLE_MAX)));
        self.table.next_deadline().into_iter().chain(sessions).min()
    }

    fn timestamp(command: &ServiceCommand) -> LogTime {
        command.at
    }
}

#[derive(Clone, Debug)]
pub struct ServiceSnapshot(TableSnapshot);

impl Snapshot<ServiceState> for ServiceSnapshot {
    fn take(state: &ServiceState) -> Self {
        let ServiceState { table, is_enabled, records, sessions, proxies } = state;
        let table = TableSnapshot::take(table);
        if !is_enabled {
            return Self(table);
        }
        let table = Chunk::from(table.bytes());
        Self(TableSnapshot::of(&(SNAPSHOT_MARKER, table, records, sessions, proxies)))
    }

    fn read(&mut self, max: usize) -> Part {
        self.0.read(max)
    }

    fn restore(state: &mut ServiceState, bytes: &[u8]) -> Result<(), Unreadable> {
        let Some(bytes) = bytes.strip_prefix(&SNAPSHOT_MARKER) else {
            return TableSnapshot::restore(&mut state.table, bytes);
        };
        let mut parts = <(Vec<u8>, Records, Sessions, Proxies)>::default();
        Image::restore(&mut parts, bytes)?;
        let table;
        (table, state.records, state.sessions, state.proxies) = parts;
        state.is_enabled = true;
        TableSnapshot::restore(&mut state.table, &table)
    }
}
