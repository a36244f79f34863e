//! Fetches or changes a roster over temporary connections, without knowing which node is at which address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use super::channel::{DISOWNED_TIMEOUT, OTHER_CLUSTER};
use crate::contract::time::after;
use crate::net::address::Address;
use crate::net::identity::origin::Origin;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::net::roster::change::{ChangeReply, RosterChange, RosterError};
use crate::net::roster::entries::Roster;
use crate::net::transport::connection::Connection;
use crate::net::transport::connector::{ConnectorEvents, UNGREETED};
use crate::net::transport::connectors::{Connectors, Target};
use crate::net::transport::context::NetContext;
use crate::net::transport::destination::Destination;
use crate::net::transport::frame::{self, Frame, Kind};
use crate::net::transport::handshake::{Extension, Welcome};
use crate::net::transport::reactor::{PreparedLoop, Reactor};
use crate::net::transport::tagged::GaugesFrame;
use crate::runtime::jitter;
use crate::runtime::store::remedy_for;
use crate::{Access, NodeId};

/// The typical delay before a change is repeated.
const POLL: Duration = Duration::from_millis(20);
/// The longest time that a comparison of lineages waits for the other nodes after the first reply.
const FURTHER_REPLIES_TIMEOUT: Duration = Duration::from_secs(5);
/// The usual time that a discovery waits for further nodes after the first roster.
const UNLISTED_TIMEOUT: Duration = Duration::from_millis(250);
/// The interval at which a waiting client checks for its cancellation.
const CANCEL_POLL: Duration = Duration::from_millis(250);

pub(crate) struct RosterClient {
    /// The events of the connections, each with the index of its address.
    events: Receiver<(usize, Event)>,
    /// For each address, the open connection or the reason why there is none.
    connections: Vec<Result<Arc<Connection>, RosterError>>,
    deadline: Instant,
    is_cancelled: Option<Arc<AtomicBool>>,
    _reactor: Reactor,
}

enum Event {
    Welcomed(Option<NodeId>, Origin),
    Opened(Arc<Connection>),
    Roster(Roster),
    Gauges(Vec<(String, u64)>),
    Reply(ChangeReply),
    Closed(RosterError),
}

impl RosterClient {
    /// Starts connecting to `addresses`. `here` is the id of the local node, if there is one. `timeout` covers all
    /// requests.
    pub(crate) fn connect(
        net: &Arc<NetContext>,
        here: Option<NodeId>,
        addresses: &[Address],
        timeout: Duration,
    ) -> Result<Self, RosterError> {
        let (sender, events) = crossbeam_channel::unbounded();
        let targets = addresses.iter().enumerate().map(|(index, address)| {
            let line = Arc::new(Line { index, here, events: sender.clone() });
            Target { line, addresses: vec![address.clone()] }
        });
        let mut connectors = Connectors::new(net);
        // The ids only distinguish the connectors, because a hello for any node is not checked against them.
        connectors.retarget((0..).map(NodeId::new).zip(targets).collect());
        let _reactor = PreparedLoop::new()
            .and_then(|prepared| prepared.start("net roster", Box::new(connectors)))
            .map_err(|error| {
                RosterError::Unavailable(format!(
                    "cannot start a client: {error}{}",
                    remedy_for(&error)
                ))
            })?;
        let silent = |address| Err(RosterError::Unavailable(format!("at {address}: {UNGREETED}")));
        let connections = addresses.iter().map(silent).collect();
        let deadline = after(platform::now(), timeout);
        Ok(Self { events, connections, deadline, is_cancelled: None, _reactor })
    }

    /// Lets all requests fail once `flag` is set, if there is one.
    pub(crate) fn cancelled_by(self, flag: Option<Arc<AtomicBool>>) -> Self {
        Self { is_cancelled: flag, ..self }
    }

    /// Returns the roster of the first node that replies.
    pub(crate) fn fetch(&mut self) -> Result<Roster, RosterError> {
        while self.may_succeed() {
            if let Some((_, Event::Roster(roster))) = self.next_event(self.deadline) {
                return Ok(roster);
            }
        }
        Err(self.failure(&BTreeMap::new()))
    }

    /// Returns the roster with which a new client starts. `addresses` are those of this client.
    ///
    /// If the first roster lacks some of the addresses, this waits for further replies, and selects the
    /// [prevailing](Origin::prevailing) cluster. A node that lists itself at the address where it has replied keeps that
    /// address, because one node's typing error must not hide another node from the clients.
    pub(crate) fn discover(mut self, addresses: &[Address]) -> Result<Roster, RosterError> {
        let (mut welcomes, mut replies) = (BTreeMap::new(), Vec::new());
        let mut pending = BTreeSet::from_iter(0..addresses.len());
        let (deadline, mut replied_at) = (self.deadline, None);
        while (replies.is_empty() || !pending.is_empty())
            && self.may_succeed()
            && let Some((index, event)) = self.next_event(self.deadline)
        {
            match event {
                Event::Welcomed(Some(id), origin) => _ = welcomes.insert(index, (id, origin)),
                Event::Roster(roster) => {
                    let Some((id, origin)) = welcomes.remove(&index) else { continue };
                    pending.remove(&index);
                    let is_listed = |&it: &usize| roster.nodes().any(|(_, at)| at == addresses[it]);
                    if replies.is_empty() && is_listed(&index) && pending.iter().all(is_listed) {
                        return Ok(roster);
                    }
                    replies.push(Reply { id, address: &addresses[index], origin, roster });
                    let silent = Vec::from_iter(pending.iter().map(|&it| &addresses[it]));
                    let first = *replied_at.get_or_insert_with(platform::now);
                    self.deadline = deadline.min(first + survey_timeout(&replies, &silent));
                }
                Event::Closed(_) => _ = pending.remove(&index),
                _ => {}
            }
        }
        if replies.is_empty() {
            return Err(self.failure(&BTreeMap::new()));
        }
        starting_roster(replies).ok_or_else(|| RosterError::Refused(OTHER_CLUSTER.to_owned()))
    }

    /// Returns the roster of each node that replies in time, with the index of its address.
    pub(crate) fn fetch_all(self) -> BTreeMap<usize, Roster> {
        self.collect(|event| if let Event::Roster(roster) = event { Some(roster) } else { None })
    }

    /// Returns the origin of each node that replies in time, with the index of its address.
    pub(crate) fn fetch_origins(self) -> BTreeMap<usize, Origin> {
        self.collect(
            |event| if let Event::Welcomed(_, origin) = event { Some(origin) } else { None },
        )
    }

    /// Returns the gauges of each node that replies in time, with the index of its address.
    pub(crate) fn fetch_gauges(self) -> BTreeMap<usize, Vec<(String, u64)>> {
        self.collect(|event| match event {
            Event::Opened(connection) => {
                connection.send_or_fail(Kind::GaugesRequest, &0_u64);
                None
            }
            Event::Gauges(gauges) => Some(gauges),
            _ => None,
        })
    }

    /// Passes events to `reply` until each connection has produced a reply or has failed.
    fn collect<T>(mut self, reply: fn(Event) -> Option<T>) -> BTreeMap<usize, T> {
        let mut outcomes = BTreeMap::new();
        while outcomes.len() < self.connections.len() {
            match self.next_event(self.deadline) {
                Some((index, Event::Closed(_))) => _ = outcomes.entry(index).or_default(),
                Some((index, event)) => outcomes.extend(reply(event).map(|it| (index, Some(it)))),
                None => break,
            }
        }
        outcomes.into_iter().filter_map(|(index, reply)| Some((index, reply?))).collect()
    }

    /// Returns the id and the origin of the node that replies first, or `None` after a failed connection attempt or the
    /// timeout.
    pub(crate) fn identify(mut self) -> Option<(NodeId, Origin)> {
        let (_, Event::Welcomed(id, origin)) = self.next_event(self.deadline)? else { return None };
        Some((id?, origin))
    }

    /// Returns `true` if the lineage of a node contradicts `origin`, and no node shares it. Fails if no node replies.
    ///
    /// A node with such an origin must not be listed, because it would serve the cluster's clients from its own data.
    /// A node without a lineage objects too if it does not list `node`, which then cannot have named the cluster.
    pub(crate) fn rejects(mut self, node: NodeId, origin: Origin) -> Result<bool, RosterError> {
        if self.connections.is_empty() || Planted::ambient().is(Bug::ListsForeignNodes) {
            return Ok(false);
        }
        let (mut pending, mut verdict) = (BTreeSet::from_iter(0..self.connections.len()), None);
        let mut origins = BTreeMap::new();
        while (verdict.is_none() || !pending.is_empty())
            && self.may_succeed()
            && let Some((index, event)) = self.next_event(self.deadline)
        {
            let roster = match event {
                Event::Welcomed(_, theirs) if theirs == origin => return Ok(false),
                Event::Welcomed(_, theirs) => {
                    origins.insert(index, theirs);
                    continue;
                }
                Event::Roster(roster) => Some(roster),
                Event::Closed(_) => None,
                _ => continue,
            };
            pending.remove(&index);
            let Some((roster, theirs)) = roster.zip(origins.remove(&index)) else { continue };
            if verdict.is_none() {
                // A hung node must not use up the time for the change that follows.
                let now = platform::now();
                self.deadline = now
                    + FURTHER_REPLIES_TIMEOUT.min(self.deadline.saturating_duration_since(now) / 4);
            }
            *verdict.get_or_insert(false) |= origin.contradicts(theirs)
                || theirs == Origin::Unnamed && roster.get(node).is_none();
        }
        verdict.ok_or_else(|| self.failure(&BTreeMap::new()))
    }

    /// Sends `change` to the nodes in turn until a reply is final. Returns the roster with the change.
    ///
    /// At most one request is in flight, so that no copy of the request can undo a later change.
    pub(crate) fn change(&mut self, change: &RosterChange) -> Result<Roster, RosterError> {
        let (mut is_doubtful, mut delays) = (false, BTreeMap::new());
        let mut turns = (0..self.connections.len()).cycle();
        let error = loop {
            // A request with less time would turn a definite failure into an unknown outcome.
            if !self.may_succeed() || platform::now() + 5 * POLL >= self.deadline {
                break self.failure(&delays);
            }
            let mut round = turns.by_ref().take(self.connections.len());
            if let Some(index) = round.find(|&index| self.connections[index].is_ok()) {
                let reply = self.request(index, change);
                is_doubtful |= matches!(reply, ChangeReply::Pending(_));
                match reply {
                    ChangeReply::Done(roster) => return Ok(roster),
                    // One server's configuration may lack the node, so each other server gets a turn.
                    ChangeReply::Rejected(why)
                        if why == change.unknown_node() && !self.is_final(index, &why, &delays) =>
                    {
                        delays.insert(index, why)
                    }
                    ChangeReply::Rejected(why) => break RosterError::Rejected(why),
                    ChangeReply::Denied => break RosterError::Refused(Access::Admin.denial()),
                    ChangeReply::Pending(why) | ChangeReply::NotYet(why) => {
                        delays.insert(index, why)
                    }
                };
            }
            // At equal intervals, conflicting changes would keep overwriting each other before one is confirmed.
            let until = platform::now() + jitter().span(POLL / 4..=2 * POLL);
            while self.next_event(until).is_some() {}
        };
        Err(if is_doubtful { RosterError::Unknown(reason(&error).to_owned()) } else { error })
    }

    /// Returns `true` if the server `index` has given the reason `why` before, and no connected server has given another.
    fn is_final(&self, index: usize, why: &str, delays: &BTreeMap<usize, String>) -> bool {
        delays.contains_key(&index)
            && delays.iter().all(|(&server, it)| it == why || self.connections[server].is_err())
    }

    fn request(&mut self, index: usize, change: &RosterChange) -> ChangeReply {
        if let Ok(connection) = &self.connections[index] {
            connection.send_or_fail(Kind::RosterChange, change);
        }
        loop {
            match self.next_event(self.deadline).map(|(from, event)| (from == index, event)) {
                Some((true, Event::Reply(reply))) => return reply,
                Some((true, Event::Closed(_))) | None => {
                    return ChangeReply::Pending("a node did not reply".to_owned());
                }
                Some(_) => {}
            }
        }
    }

    fn next_event(&mut self, until: Instant) -> Option<(usize, Event)> {
        let longest = if self.is_cancelled.is_some() { CANCEL_POLL } else { Duration::MAX };
        let (index, event) = loop {
            let left = until.saturating_duration_since(platform::now());
            match platform::sync::receive(&self.events, left.min(longest)) {
                Err(RecvTimeoutError::Timeout) if left > longest && !self.is_cancelled() => {}
                received => break received.ok()?,
            }
        };
        match &event {
            Event::Opened(connection) => self.connections[index] = Ok(Arc::clone(connection)),
            Event::Closed(error) => self.connections[index] = Err(error.clone()),
            Event::Welcomed(..) | Event::Roster(_) | Event::Gauges(_) | Event::Reply(_) => {}
        }
        Some((index, event))
    }

    fn may_succeed(&self) -> bool {
        platform::now() < self.deadline && !self.is_refused_by_all() && !self.is_cancelled()
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.as_ref().is_some_and(|it| it.load(Ordering::Relaxed))
    }

    fn is_refused_by_all(&self) -> bool {
        !self.connections.iter().any(|it| matches!(it, Ok(_) | Err(RosterError::Unavailable(_))))
    }

    /// Returns the error for a request that no node has served. `delays` has the reasons that nodes gave.
    fn failure(&self, delays: &BTreeMap<usize, String>) -> RosterError {
        let errors = self.connections.iter().filter_map(|it| it.as_ref().err());
        if let Some(error) = errors.clone().next().filter(|_| self.is_refused_by_all()) {
            return error.clone();
        }
        let reasons = delays.values().map(String::as_str).chain(errors.map(reason));
        let end = if self.is_cancelled() { "stopped by a signal" } else { "timed out" };
        let mut reasons: Vec<_> = [end].into_iter().chain(reasons).collect();
        reasons.dedup();
        RosterError::Unavailable(reasons.join("; "))
    }
}

/// The reply of one node during a discovery.
struct Reply<'a> {
    id: NodeId,
    address: &'a Address,
    origin: Origin,
    roster: Roster,
}

/// Returns how long a discovery waits for the `silent` addresses after the first reply.
fn survey_timeout(replies: &[Reply<'_>], silent: &[&Address]) -> Duration {
    let may_lose = |reply: &Reply<'_>| {
        let agreeing = replies.iter().filter(|it| it.origin == reply.origin).count();
        2 * agreeing <= replies.len() + silent.len()
            && silent.iter().any(|other| reply.roster.disowns(reply.address, other))
    };
    if replies.iter().any(may_lose) { DISOWNED_TIMEOUT } else { UNLISTED_TIMEOUT }
}

/// Returns the first roster of the prevailing cluster, with the addresses that its nodes have confirmed. Returns `None` if
/// no cluster prevails.
fn starting_roster(mut replies: Vec<Reply<'_>>) -> Option<Roster> {
    if replies.iter().any(|it| it.origin.has_lineage()) {
        let lineage =
            Origin::prevailing(&Vec::from_iter(replies.iter().map(|it| it.origin)), None)?;
        replies.retain(|it| !it.origin.contradicts(lineage));
    }
    let first = &replies.first()?.roster;
    let confirmed = replies.iter().filter(|it| {
        first.address(it.id).is_some() && it.roster.address(it.id) == Some(it.address)
    });
    Some(Roster::configured(confirmed.map(|it| (it.id, it.address.clone()))).merged(first))
}

fn reason(error: &RosterError) -> &str {
    let (RosterError::Rejected(why)
    | RosterError::Refused(why)
    | RosterError::Unavailable(why)
    | RosterError::Unknown(why)) = error;
    why
}

/// Forwards the events of one connection to the client.
struct Line {
    index: usize,
    here: Option<NodeId>,
    events: Sender<(usize, Event)>,
}

impl Line {
    fn send(&self, event: Event) {
        // The client may have finished.
        let _ = self.events.send((self.index, event));
    }
}

impl ConnectorEvents for Line {
    fn accepts_any_node(&self) -> bool {
        true
    }

    fn extension(&self) -> Extension {
        Extension { node: self.here, ..Extension::default() }
    }

    fn on_welcome(&self, _: Welcome, extension: Option<Extension>) -> Result<(), ConnectionError> {
        let Extension { node, declaration, .. } = extension.unwrap_or_default();
        self.send(Event::Welcomed(node, declaration.map_or(Origin::Unnamed, |it| it.origin())));
        Ok(())
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.send(Event::Opened(Arc::clone(connection)));
    }

    fn on_frame(&self, frame: Frame<'_>) -> Result<(), Refused> {
        match frame.kind {
            Kind::Roster => self.send(Event::Roster(frame::read(frame.body)?)),
            Kind::RosterReply => self.send(Event::Reply(frame::read(frame.body)?)),
            Kind::Gauges => {
                self.send(Event::Gauges(frame::read::<GaugesFrame<_>>(frame.body)?.gauges));
            }
            Kind::Farewell => {}
            _ => return Err(Refused::new(Reason::Garbled, "expected a roster frame")),
        }
        Ok(())
    }

    fn closed(&self, at: &Destination, broken: &ConnectionError) {
        self.send(Event::Closed(match broken {
            ConnectionError::Refused(refused) if frame::is_undecodable(refused) => {
                let why =
                    format!("the node at {at} runs an earlier release: upgrade every node first");
                RosterError::Rejected(why)
            }
            ConnectionError::Refused(refused) if refused.reason.is_lasting() => {
                RosterError::Refused(format!("at {at}: {broken}"))
            }
            _ => RosterError::Unavailable(format!("at {at}: {broken}")),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_node_that_replies_at_its_own_address_corrects_the_first_roster() {
        let at = |host: u32| format!("db-{host}:1").parse::<Address>().unwrap();
        let roster = |nodes: &[(u32, u32)]| {
            Roster::configured(nodes.iter().map(|it| (NodeId::new(it.0), at(it.1))))
        };
        let (first, reached) = (at(1), at(9));
        // The second node to reply has an id, and lists itself on a host.
        for (id, host, expected) in [(2, 9, 9), (2, 8, 2), (3, 9, 2)] {
            let reply = |id, address, roster| Reply {
                id: NodeId::new(id),
                address,
                origin: Origin::Unnamed,
                roster,
            };
            let replies = vec![
                reply(1, &first, roster(&[(1, 1), (2, 2)])),
                reply(id, &reached, roster(&[(id, host)])),
            ];
            assert_eq!(starting_roster(replies), Some(roster(&[(1, 1), (2, expected)])));
        }
    }
}
