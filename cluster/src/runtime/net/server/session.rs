//! The server side of a client connection.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crossbeam_channel::Sender;
use serde::Serialize;

use super::intake::{OpenRequest, RequestGate, RequestIntake};
use super::peer_table::Peers;
use super::roster_task::RosterTask;
use super::unsent::Unsent;
use crate::net::logging;
use crate::net::node::NetNode;
use crate::net::refusal::{Reason, Refused};
use crate::net::roster::change::ChangeReply;
use crate::net::roster::entries::Roster;
use crate::net::transport::budget::{Budget, Share};
use crate::net::transport::connection::{Connection, PushOutcome};
use crate::net::transport::context::NetContext;
use crate::net::transport::frame::{self, Frame, Kind};
use crate::net::transport::tagged::{GaugesFrame, RequestFrame, ResponseFrame, link_gauge};
use crate::runtime::lock;
use crate::runtime::threads::mailbox::TakeGauges;
use crate::{Access, NoAnswer, ReplyTo, Sink, TooLong};

/// The parts of a server's budget that clients may use. The rest is kept for messages between nodes, on which the
/// responses may depend.
pub(crate) struct ClientBudgets {
    /// The budget for all client data.
    pub(crate) all: Arc<Budget>,
    /// The budget for partially received frames.
    pub(crate) parts: Arc<Budget>,
    /// The budget for pending requests. A request that does not fit is rejected once fully received, and the connection
    /// stays open.
    pub(crate) asked: Arc<Budget>,
    clients: Arc<ClientConnections>,
}

impl ClientBudgets {
    pub(crate) fn of(budget: &Arc<Budget>) -> Self {
        let all = budget.quarters(2);
        // Inbound data must leave room for responses. Partial frames, which may never complete, must leave room for
        // requests.
        let sent = all.quarters(3);
        let (parts, asked) = (sent.quarters(2), sent.quarters(2));
        Self { all, parts, asked, clients: Arc::default() }
    }
}

#[derive(Default)]
struct ClientConnections(Mutex<Vec<Arc<Connection>>>);

impl ClientConnections {
    /// Returns the connection with the largest send buffer, or `None` if all buffers are empty.
    fn fullest(&self) -> Option<Arc<Connection>> {
        let connections = lock(&self.0);
        let waiting = connections.iter().map(|connection| (connection.waiting(), connection));
        let (most, connection) = waiting.max_by_key(|(waiting, _)| *waiting)?;
        (most > 0).then(|| Arc::clone(connection))
    }
}

/// The facts about a client that its handshake has established.
pub(crate) struct ClientProfile {
    pub(crate) role: Option<Access>,
    /// Whether the client supports rosters and roles.
    pub(crate) is_extended: bool,
}

pub(crate) struct Session {
    connection: Arc<Connection>,
    profile: ClientProfile,
    clients: Arc<ClientConnections>,
    asked: Arc<Budget>,
    answers: Arc<Unsent>,
    net: Arc<NetContext>,
    under_way: AtomicUsize,
}

/// A client request that has not been answered yet.
struct PendingRequest {
    client: Arc<Session>,
    _share: Share,
    _open: OpenRequest,
}

impl Session {
    /// Creates a session on `connection`, whose send buffer must be empty.
    pub(crate) fn new(
        connection: Arc<Connection>,
        profile: ClientProfile,
        budgets: &ClientBudgets,
        answers: &Arc<Unsent>,
        net: &Arc<NetContext>,
    ) -> Arc<Self> {
        connection.charge(budgets.all.share());
        let clients = Arc::clone(&budgets.clients);
        // A connection without another owner has outlived its session. Real servers have too many to check.
        debug_assert!(
            !platform::is_simulated()
                || lock(&clients.0).iter().all(|it| Arc::strong_count(it) > 1)
        );
        lock(&clients.0).push(Arc::clone(&connection));
        let asked = Arc::clone(&budgets.asked);
        let (answers, net) = (Arc::clone(answers), Arc::clone(net));
        let under_way = AtomicUsize::new(0);
        Arc::new(Self { connection, profile, clients, asked, answers, net, under_way })
    }

    /// Handles a request frame. A request that exceeds a limit is rejected without effect.
    pub(crate) fn request<N: NetNode>(
        self: &Arc<Self>,
        intake: &RequestIntake<N>,
        frame: &Frame<'_>,
    ) -> Result<(), Refused> {
        let RequestFrame { tag, request } = match frame::read_tagged(frame.body) {
            Ok(request) => request,
            // An undecodable request must not cause the client's other requests to fail.
            Err((Some(tag), refused)) => {
                self.net.counters.count_refusal(self.connection.peer(), &refused);
                self.reject(tag, TooLong::UNREADABLE_REQUEST.into());
                return Ok(());
            }
            Err((None, refused)) => return Err(refused),
        };
        let role = N::access(&request);
        if !self.has(role) {
            intake.gate.count_refused();
            return self.deny(tag, role);
        }
        match self.admit(&intake.gate, frame) {
            Some(asked) => intake.submit(request, ReplyTo::new(Arc::new(asked), tag)),
            None => {
                intake.gate.count_refused();
                self.reject(tag, NoAnswer::Unreachable);
            }
        }
        Ok(())
    }

    /// Handles a request to change the roster. `roster_tasks` is `None` while the server accepts no changes.
    pub(crate) fn change_roster(
        self: &Arc<Self>,
        gate: &Arc<RequestGate>,
        roster_tasks: Option<&Sender<RosterTask>>,
        frame: &Frame<'_>,
    ) -> Result<(), Refused> {
        let change = frame::read(frame.body)?;
        if !self.has(Access::Admin) {
            self.count_denial(Access::Admin);
            self.reply_to_change(&ChangeReply::Denied);
        } else if let Some(roster_tasks) = roster_tasks
            && let Some(asked) = self.admit(gate, frame)
        {
            let reply = move |reply| asked.client.reply_to_change(&reply);
            let _ = roster_tasks.send(RosterTask::Change(change, Box::new(reply)));
        } else {
            self.reply_to_change(&ChangeReply::NotYet(
                "a node is starting, busy or stopping".to_owned(),
            ));
        }
        Ok(())
    }

    /// Handles a request for the gauges. Returns the callback that replies, if the node must be asked.
    pub(crate) fn ask_gauges(
        self: &Arc<Self>,
        gate: &Arc<RequestGate>,
        peers: &Peers,
        frame: &Frame<'_>,
    ) -> Result<Option<TakeGauges>, Refused> {
        let tag: u64 = frame::read(frame.body)?;
        if !self.has(Access::Read) {
            self.count_denial(Access::Read);
            self.send_gauges(tag, None);
            return Ok(None);
        }
        // The client gets no reply if a limit is exceeded.
        let Some(asked) = self.admit(gate, frame) else { return Ok(None) };
        let links = peers
            .links()
            .map(|(id, link)| (link_gauge(id), u64::from(link.is_open() && link.is_calling())));
        let links = Vec::from_iter(links);
        Ok(Some(Box::new(move |gauges| {
            let own = |(name, value): (&str, u64)| (name.to_owned(), value);
            let all = gauges.map(|it| it.into_iter().map(own).chain(links).collect());
            asked.client.send_gauges(tag, all);
        })))
    }

    fn has(&self, role: Access) -> bool {
        self.profile.role >= Some(role)
    }

    /// Rejects the request `tag`, which needs `role`.
    fn deny(&self, tag: u64, role: Access) -> Result<(), Refused> {
        if !self.profile.is_extended {
            // An earlier release can show a reason only for the refusal of a whole connection.
            self.reject(tag, NoAnswer::Unreachable);
            return Err(Refused::new(Reason::Certificate, role.denial()));
        }
        self.count_denial(role);
        self.reject(tag, NoAnswer::denied(role));
        Ok(())
    }

    fn count_denial(&self, role: Access) {
        let refused = Refused::new(Reason::Certificate, role.denial());
        self.net.counters.count_refusal(self.connection.peer(), &refused);
    }

    pub(crate) fn send_roster(&self, roster: &Roster) {
        if self.profile.is_extended {
            self.connection.send_or_fail(Kind::Roster, roster);
        }
    }

    fn reply_to_change(&self, reply: &ChangeReply) {
        self.connection.send_or_fail(Kind::RosterReply, reply);
    }

    /// Admits the request in `frame`. Returns `None` if a limit is exceeded or the gate is shut.
    fn admit(
        self: &Arc<Self>,
        gate: &Arc<RequestGate>,
        frame: &Frame<'_>,
    ) -> Option<PendingRequest> {
        let room = self.under_way.load(Ordering::Relaxed) < self.net.limits.requests_max;
        let _share = self.asked.take(frame.len()).filter(|_| room)?;
        let _open = gate.enter()?;
        self.under_way.fetch_add(1, Ordering::Relaxed);
        Some(PendingRequest { client: Arc::clone(self), _share, _open })
    }

    /// Sends the node's gauges to the client. The list is empty if the node is down.
    fn send_gauges(&self, tag: u64, gauges: Option<Vec<(String, u64)>>) {
        let frame = GaugesFrame { tag, gauges: gauges.unwrap_or_default() };
        if let PushOutcome::NeedsFlush = self.connection.push(Kind::Gauges, &frame) {
            self.connection.flush();
        }
    }

    /// Returns `true` if the client has no pending requests. Responses may still be in the send buffer.
    pub(crate) fn is_answered(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) == 0
    }

    fn reject(&self, tag: u64, why: NoAnswer) {
        // The encoding of an error does not depend on the type of the response.
        self.answer::<()>(tag, Err(why));
    }

    fn answer<P: Serialize>(&self, tag: u64, outcome: Result<P, NoAnswer>) {
        let response = ResponseFrame { tag, outcome };
        loop {
            match self.connection.push(Kind::Response, &response) {
                PushOutcome::Full(due) => {
                    self.make_room(due);
                    continue;
                }
                PushOutcome::NeedsFlush => self.answers.add(&self.connection),
                PushOutcome::Queued | PushOutcome::Closed => {}
                PushOutcome::Unsendable(problem) => {
                    logging::unsendable(self.connection.peer(), &problem);
                    // An error response fits within the frame limit of any client that has completed the handshake.
                    self.reject(tag, problem.of_answer());
                }
            }
            return;
        }
    }

    /// Disconnects the client with the largest send buffer, counting this client's buffer as `due` bytes.
    fn make_room(&self, due: usize) {
        let fullest = self.clients.fullest().filter(|connection| connection.waiting() > due);
        let connection = fullest.as_ref().unwrap_or(&self.connection);
        // Free the buffer before counting the refusal, because a test that sees the count may use the space
        // immediately.
        connection.fail();
        let detail = "the buffers are full, and this client has the most unread responses";
        self.net
            .counters
            .count_refusal(connection.peer(), &Refused::new(Reason::Overloaded, detail));
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        lock(&self.clients.0).retain(|connection| !Arc::ptr_eq(connection, &self.connection));
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.client.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<P: Serialize> Sink<P> for PendingRequest {
    fn complete(self: Arc<Self>, tag: u64, outcome: Result<P, NoAnswer>) {
        self.client.answer(tag, outcome);
    }
}
