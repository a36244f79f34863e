//! The node that serves both `dlock://` URLs and [`Locks`](crate::Locks).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use cluster::store::Journal;
use cluster::{
    Access, Boot, CorruptRecords, EffectsOf, Extended, InputOf, InvalidConfig, Members, Node,
    NodeId, Now, Redirect, RequestId, Standing, Timestamp,
};
use raft::backup::{self, Exports};
use raft::recovery::{RecoveryError, Survivor};
use raft::{Completed, Raft};

use super::limits::{UPDATE_MAX, check_lookup, check_update};
use super::protocol::{
    Lookup, RecordReply, RecordRequest, Refusal, ServiceRequest, ServiceResponse, Update,
};
use super::state::{ServiceCommand, ServiceState};
use super::subscribers::{Subscribers, Topics};
use crate::node::Core;
use crate::{Config, Error, Event, LockNode, LockTable};

/// The node that `dlock run` starts. Over TCP, it serves `dlock://` URLs and all clients of a [`LockNode`].
///
/// Both kinds of client exclude each other, and share one sequence of fencing tokens.
///
/// Until the first `dlock://` client connects, this node stores and sends the same bytes as a `LockNode`, so either type
/// can replace the other, one node at a time. Afterwards, a `LockNode` can no longer read the log.
#[derive(Clone)]
pub struct ServiceNode {
    pub(super) core: Core<ServiceState>,
    /// The lookups and refusals that are waiting for their read index to be confirmed.
    lookups: BTreeMap<RequestId, Result<Lookup, Refusal>>,
    /// Invariant: after a flush, set exactly if this node is the leader and has applied all entries of earlier terms.
    subscribers: Option<Subscribers>,
    exports: Exports<ServiceState>,
}

/// The reply to a request, or `None` if the reply follows later.
type Accepted = Result<Option<RecordReply>, Error>;

// Accessors.
impl ServiceNode {
    /// Returns the lock table as of this node's applied index.
    pub fn table(&self) -> &LockTable {
        self.core.table()
    }

    /// Returns the underlying Raft node.
    pub fn raft(&self) -> &Raft<ServiceState> {
        &self.core.raft
    }

    pub(crate) fn into_raft(self) -> Raft<ServiceState> {
        self.core.raft
    }

    /// Returns the number of client requests on this node that are waiting for a lock in the table.
    pub fn waiting_requests(&self) -> usize {
        self.core.waiting_requests()
    }
}

impl ServiceNode {
    /// Opens the write-ahead log of `node` for manual recovery, like [`LockNode::survivor`]. Pass the result to
    /// [`recover`](Self::recover).
    ///
    /// # Errors
    /// Fails in the same cases as [`Survivor::open`].
    pub fn survivor(
        path: impl AsRef<Path>,
        node: NodeId,
        members: Members,
    ) -> Result<Survivor<ServiceState, Journal<<Self as Node>::Record>>, RecoveryError> {
        Survivor::open(path, node, members, &log_config(&Config::default()))
    }

    fn request(&mut self, now: Now, id: RequestId, request: RecordRequest) -> Accepted {
        let raft = &self.core.raft;
        let is_enabled = raft.machine().is_enabled;
        let subscribers = self.subscribers.as_mut().filter(|_| self.core.is_current_leader());
        match (request, subscribers) {
            (RecordRequest::Probe, _) => Ok(Some(RecordReply::Done)),
            (RecordRequest::Backup(request), _) => {
                let reply = self.exports.request(now, id, request, &mut self.core.raft)?;
                Ok(reply.map(RecordReply::Backup))
            }
            (_, None) => Err(Error::NotLeader { leader: raft.leader() }),
            (RecordRequest::Enable { .. }, _) if is_enabled => Ok(Some(RecordReply::Done)),
            (RecordRequest::Enable { probed }, _) => {
                // A member that cannot decode the entry could not follow the log.
                if !raft.configuration().nodes().is_subset(&probed) {
                    return self.read(now, id, Err(Refusal::NotEnabled));
                }
                self.update(now, id, Update::Enable)
            }
            _ if !is_enabled => self.read(now, id, Err(Refusal::NotEnabled)),
            (RecordRequest::Update(update), _) => self.update(now, id, update),
            (RecordRequest::Lookup(lookup), _) => {
                if let Err(refusal) = check_lookup(&lookup) {
                    return refuse(refusal);
                }
                self.read(now, id, Ok(lookup))
            }
            (RecordRequest::Poll { client, cursor }, Some(subscribers)) => {
                Ok(subscribers.poll(now.monotonic, id, client, cursor))
            }
        }
    }

    /// Delays the reply until this node has confirmed its leadership. A later leader may have changed or enabled records.
    fn read(&mut self, now: Now, id: RequestId, lookup: Result<Lookup, Refusal>) -> Accepted {
        self.core.raft.read_index(now, id)?;
        self.lookups.insert(id, lookup);
        Ok(None)
    }

    fn update(&mut self, now: Now, id: RequestId, update: Update) -> Accepted {
        let state = self.core.raft.machine();
        if let Update::Write { writes, .. } = &update
            && writes.iter().any(|write| state.is_outdated(write))
        {
            return Ok(Some(RecordReply::Written(None)));
        }
        if let Err(refusal) = check_update(&update, state) {
            return refuse(refusal);
        }
        let action = Extended::Extension(update);
        self.core.propose(now, Some(id), |at| ServiceCommand { at, action })?;
        Ok(None)
    }

    fn look_up(&self, now: Now, lookup: &Lookup) -> RecordReply {
        let ServiceState { records, sessions, .. } = self.core.raft.machine();
        match lookup {
            Lookup::Records(names) => {
                let read = |name| records.get(name).map(|it| (it.version, it.bytes.clone()));
                RecordReply::Records(names.iter().map(read).collect())
            }
            Lookup::Names { after, limit } => {
                RecordReply::Names(records.names_after(after).take(*limit).cloned().collect())
            }
            Lookup::Sessions(ids) => {
                let status = |&id: &u64| {
                    let session = sessions.get(id)?;
                    let client = self.subscribers.as_ref().zip(session.client);
                    let is_connected =
                        client.is_none_or(|(all, client)| all.is_connected(now.monotonic, client));
                    Some((session.expires_at.since(self.core.log_time(now)), is_connected))
                };
                RecordReply::Sessions(ids.iter().map(status).collect())
            }
        }
    }

    /// Returns the reply to a completed request, and collects its topics. The core reports failures.
    fn complete(
        &mut self,
        now: Now,
        completed: &mut Completed<ServiceState>,
        topics: &mut Topics,
    ) -> Option<(RequestId, RecordReply)> {
        if let Some((id, reply)) = self.exports.complete(now, completed, &self.core.raft) {
            return Some((id, RecordReply::Backup(reply)));
        }
        match completed {
            Completed::Applied { request, output, .. } => {
                topics.add(&output.topics);
                request.zip(output.reply.take())
            }
            Completed::Readable { request } => {
                let lookup = self.lookups.remove(request)?;
                Some((
                    *request,
                    lookup.map_or_else(RecordReply::Refused, |it| self.look_up(now, &it)),
                ))
            }
            Completed::Failed { request, .. } => {
                self.lookups.remove(request);
                None
            }
            _ => None,
        }
    }

    /// Publishes `topics`, or redirects the pending polls if this node has lost its leadership.
    fn notify(&mut self, now: Now, topics: &Topics, out: &mut EffectsOf<Self>) {
        let term = self.core.is_current_leader().then(|| self.core.raft.term());
        if let Some(outdated) = self.subscribers.take_if(|it| Some(it.term()) != term) {
            let leader = self.core.raft.leader();
            for id in outdated.into_pending() {
                out.respond_now(id, Err(Error::NotLeader { leader }).into());
            }
        }
        if let Some(term) = term {
            let subscribers =
                self.subscribers.get_or_insert_with(|| Subscribers::new(term, now.monotonic));
            let respond = |id, reply| out.respond_now(id, Extended::Extension(reply));
            subscribers.flush(now.monotonic, topics, respond);
        }
    }
}

fn refuse(refusal: Refusal) -> Accepted {
    Ok(Some(RecordReply::Refused(refusal)))
}

pub(super) fn log_config(config: &Config) -> raft::Config<ServiceState> {
    config.raft_for(UPDATE_MAX)
}

impl Node for ServiceNode {
    const PATTERN: &'static str = LockNode::PATTERN;
    const TRACKS_DISKS: bool = LockNode::TRACKS_DISKS;
    const CHANGES_MEMBERS: bool = LockNode::CHANGES_MEMBERS;

    type Config = Config;
    type Request = ServiceRequest;
    type Response = ServiceResponse;
    type Message = raft::Message<ServiceCommand>;
    type Record = raft::Record<ServiceCommand>;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        LockNode::validate(config, members)
    }

    fn validate_changed(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        LockNode::validate_changed(config, members)
    }

    fn joining(config: Config) -> Config {
        LockNode::joining(config)
    }

    fn settings(config: &Config, members: &Members) -> cluster::Settings {
        LockNode::settings(config, members)
    }

    fn message_max(config: &Config) -> usize {
        Raft::message_max(&log_config(config))
    }

    fn boot(
        config: &Config,
        boot: Boot<Self::Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let core = Core::new(Raft::boot_core(&log_config(config), boot)?, config);
        Ok(Self {
            core,
            lookups: BTreeMap::new(),
            subscribers: None,
            exports: Exports::new(Self::PATTERN),
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        let Some((id, body)) = self.core.handle(now, input, out) else { return };
        let accepted = match body.into_released() {
            Ok(request) => self.core.request(now, id, request, out).map(|()| None),
            Err(request) => self.request(now, id, request),
        };
        match accepted {
            Ok(None) => {}
            Ok(Some(reply)) => out.respond_now(id, Extended::Extension(reply)),
            Err(error) => out.respond_now(id, Err(error).into()),
        }
    }

    fn on_receiving(&mut self, now: Now, peer: NodeId, _: &mut EffectsOf<Self>) {
        self.core.raft.receiving(now, peer);
    }

    fn on_members_changed(&mut self, _: Now, members: &Members, _: &mut EffectsOf<Self>) {
        self.core.raft.set_members(members);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        let mut topics = Topics::default();
        for mut completed in self.core.begin_flush(now, out) {
            if let Some((id, reply)) = self.complete(now, &mut completed, &mut topics) {
                out.respond_now(id, Extended::Extension(reply));
            }
            self.core.settle(now, completed, out);
        }
        self.core.end_flush(now, out);
        self.notify(now, &topics, out);
        self.exports.expire(now);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let heartbeat = self.subscribers.as_ref().and_then(Subscribers::deadline);
        self.core.deadline().into_iter().chain(heartbeat).min()
    }

    fn standing(&self, now: Now) -> Standing {
        self.core.raft.standing(now)
    }

    fn problem(&self) -> Option<String> {
        self.core.raft.problem()
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let ServiceState { records, sessions, .. } = self.core.raft.machine();
        let mut gauges = self.core.gauges();
        gauges.extend([
            ("lock records", records.len() as u64),
            ("lock record bytes", records.size() as u64),
            ("lock sessions", sessions.len() as u64),
        ]);
        gauges
    }

    fn message_size(message: &Self::Message) -> usize {
        Raft::<ServiceState>::message_size(message)
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        crate::LockNode::handover_request().map(|(request, timeout)| (request.into(), timeout))
    }

    fn access(request: &ServiceRequest) -> Access {
        request.as_released().map_or_else(RecordRequest::access, LockNode::access)
    }

    fn redirect(response: &ServiceResponse) -> Option<Redirect> {
        let Extended::Released(response) = response else { return None };
        LockNode::redirect(response)
    }
}

impl backup::Source for ServiceNode {
    fn backup_request(request: backup::Request) -> ServiceRequest {
        Extended::Extension(RecordRequest::Backup(request))
    }

    fn backup_reply(response: ServiceResponse) -> Result<backup::Reply, backup::Error> {
        match response {
            Extended::Extension(RecordReply::Backup(reply)) => Ok(reply),
            Extended::Released(Err(error)) => Err(backup::Error::Refused(error.to_string())),
            _ => Err(backup::Error::Refused("the reply does not match the request".to_owned())),
        }
    }

    #[cfg(feature = "mutants")]
    fn plant_backup_bug(&mut self, bug: backup::Bug) {
        self.exports.plant_bug(bug);
    }
}
