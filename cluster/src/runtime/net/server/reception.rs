//! Handles the frames that arrive on a server's inbound connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;

use super::hosted::Inbox;
use super::peer_table::{PeerTable, Peers};
use super::recovery::Recovery;
use super::roles::Roles;
use super::roster_task::RosterTask;
use super::session::{ClientBudgets, ClientProfile, Session};
use super::unlisted::UnlistedPeers;
use super::unsent::Unsent;
use crate::net::identity::admission::Admission;
use crate::net::identity::boot::{BootId, Initiator};
use crate::net::identity::declaration::Declaration;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::net::roster::entries::is_recovery;
use crate::net::transport::connection::Connection;
use crate::net::transport::context::NetContext;
use crate::net::transport::frame::{self, Frame, Kind};
use crate::net::transport::handshake::{self, Extension, Hello, Welcome};
use crate::runtime::threads::mailbox::Control;
use crate::{Members, NodeId};

/// The other side of a connection, after its handshake.
pub(crate) enum Party {
    Peer(NodeId),
    Client(Arc<Session>),
}

/// The state shared by all inbound connections.
pub(crate) struct Reception {
    pub(crate) here: NodeId,
    pub(crate) boot_id: BootId,
    pub(crate) peers: Arc<PeerTable>,
    pub(crate) roster_tasks: Sender<RosterTask>,
    pub(crate) unlisted: Option<Arc<UnlistedPeers>>,
    pub(crate) recovery: Option<Arc<Recovery>>,
    pub(crate) roles: Roles,
    pub(crate) planted: Planted,
    pub(crate) admission: Arc<Admission>,
    pub(crate) inbox: Arc<dyn Inbox>,
    pub(crate) answers: Arc<Unsent>,
    pub(crate) net: Arc<NetContext>,
    pub(crate) budgets: ClientBudgets,
    /// Whether a peer's message has arrived.
    pub(crate) has_message: AtomicBool,
}

impl Reception {
    /// Identifies the other side from its first frame, and replies with a welcome.
    pub(crate) fn handshake(
        &self,
        connection: &Arc<Connection>,
        frame: &Frame<'_>,
        (clients, peers): (usize, usize),
    ) -> Result<Party, ConnectionError> {
        if frame.kind != Kind::Hello {
            return Err(Refused::new(Reason::Garbled, "no hello that states who it is").into());
        }
        let (mut hello, extension): (Hello, _) = handshake::read(frame.body)?;
        let is_extended = extension.is_some();
        let Extension { node, listed_at, is_for_any, declaration: theirs } =
            extension.unwrap_or_default();
        if is_for_any {
            hello.to = self.here;
        }
        let NetContext { cluster, pattern, limits, .. } = &*self.net;
        let Peers { roster, members, .. } = self.peers.latest();
        // A survivor of a recovery must be able to stop this node, even if the lost nodes had forgotten it.
        let is_survivor = theirs
            .as_ref()
            .is_some_and(|it| is_recovery(roster.version(self.here), it.reused_at()));
        // A peer may have been added while this node was down. Its first frames carry that change.
        let was_added = |id| {
            (listed_at > roster.version(id) || is_survivor)
                && peers < Members::MAX
                && !self.planted.is(Bug::RefusesAddedPeers)
        };
        let is_current = theirs.as_ref().is_some_and(Declaration::is_current);
        let is_empty = is_current && theirs.as_ref().is_some_and(Declaration::is_undecided);
        // A forgotten or lost peer with data receives the roster before its refusal, so that it stops serving.
        let dismisses = is_current && !is_empty && !self.planted.is(Bug::FoundsUnasked);
        let is_dismissed = |id| {
            dismisses
                && (roster.is_forgotten(id) && !was_added(id)
                    || roster.has_lost_since(id, listed_at))
        };
        let is_peer = |id| {
            if let Some(unlisted) = &self.unlisted
                && !is_empty
                && !members.contains(id)
                && connection.is_for(&cluster.host_of(id)).is_ok()
                && unlisted.note(id)
            {
                return false;
            }
            members.contains(id) || was_added(id) || is_dismissed(id)
        };
        hello.check((cluster, pattern), is_peer, self.here)?;
        connection.limit(hello.frame_max);
        let welcome = |declaration| {
            let welcome = Welcome { boot_id: self.boot_id, frame_max: limits.frame_max };
            let listed_at = roster.address(self.here).map_or(0, |_| roster.version(self.here));
            let extension =
                Extension { node: Some(self.here), listed_at, declaration, ..Extension::default() };
            handshake::send(connection, Kind::Welcome, &welcome, is_extended.then_some(extension))
        };
        let declaration;
        let state = match hello.initiator {
            Initiator::Node { id, boot_id } => {
                connection.is_for(&cluster.host_of(id))?;
                if is_dismissed(id) {
                    declaration = theirs.map_or(Ok(None), |it| self.admission.dismiss(id, it))?;
                } else {
                    // Unlike a refusal, the welcome lets the peer compare the settings, and shows whether this node has
                    // data. This node may never connect to that process.
                    if let Some(theirs) = theirs.as_ref().filter(|_| is_current)
                        && let Err(refusal) = self.admission.compare_settings(id, theirs)
                    {
                        // The marks that an old copy has stored could stop a current node.
                        if refusal.reason != Reason::Incarnation {
                            welcome(self.admission.declare(id))?;
                        }
                        return Err(refusal.into());
                    }
                    // An empty node or a replaced machine at a former address would displace the node at the listed
                    // address. A replacement is admitted when this node connects to it.
                    let link = self.peers.latest().link(id);
                    let current = link.and_then(|link| link.mark());
                    let is_double = self.admission.is_double(id, theirs.as_ref(), current);
                    if let Some(address) = roster
                        .address(id)
                        .filter(|_| is_double || is_empty && listed_at < roster.version(id))
                    {
                        // If the node has never moved, a copied directory is the likelier cause.
                        if let Some(mark) = current.filter(|_| roster.version(id) == 0) {
                            boot_id.check_not_twin(id, mark.boot)?;
                        }
                        let detail = format!(
                            "{id} is listed at {address}, and is admitted when this node reaches it there; \
                            if it runs elsewhere, stop it or use `members move`"
                        );
                        return Err(Refused::new(Reason::Stranger, detail).into());
                    }
                    self.admission.admit(id, boot_id, theirs.as_ref(), Some(members))?;
                    // The marks in the welcome stop the second copy, which could otherwise serve with further copies.
                    if let Err(refusal) = self.admission.check_not_twin(id, theirs.as_ref()) {
                        welcome(self.admission.declare(id))?;
                        return Err(refusal.into());
                    }
                    link.inspect(|link| link.note_inbound(connection));
                    declaration = theirs.and_then(|_| self.admission.declare(id));
                }
                Party::Peer(id)
            }
            Initiator::Client if clients >= limits.clients_max => {
                return Err(
                    Refused::new(Reason::Full, format!("{clients} clients are connected")).into()
                );
            }
            // An application would adopt the roster of a recovery that may yet be refused, and forget the serving nodes.
            Initiator::Client
                if node.is_none() && roster.has_changes() && self.is_checking_start() =>
            {
                return Err(std::io::Error::other("the node is checking its recovery").into());
            }
            Initiator::Client => {
                let role = self.roles.of(
                    connection,
                    cluster,
                    node.into_iter().chain(roster.entries().map(|it| it.0)),
                );
                let (connection, profile) =
                    (Arc::clone(connection), ClientProfile { role, is_extended });
                declaration = self.admission.disk().map(|it| Declaration::for_client(it.origin()));
                let Self { budgets, answers, net, .. } = self;
                Party::Client(Session::new(connection, profile, budgets, answers, net))
            }
        };
        welcome(declaration)?;
        match &state {
            Party::Client(client) => client.send_roster(roster),
            // This node's own connection leads to the listed address, where this process may not run.
            Party::Peer(_) if is_current && roster.has_changes() => {
                connection.send_or_fail(Kind::Roster, &roster.changes());
            }
            Party::Peer(_) => {}
        }
        match state {
            Party::Peer(id) if is_dismissed(id) => {
                let detail = match roster.has_lost_since(id, listed_at) {
                    true => format!(
                        "a recovery has declared {id} lost: start it with an empty directory and `--join`"
                    ),
                    false => {
                        format!("{id} was forgotten: stop it, or add it again with `members add`")
                    }
                };
                Err(Refused::new(Reason::Stranger, detail).into())
            }
            state => Ok(state),
        }
    }

    fn is_checking_start(&self) -> bool {
        self.unlisted.as_ref().is_some_and(|it| it.is_pending())
    }

    /// Handles a frame from a peer, and delivers a message to the node.
    pub(crate) fn receive(&self, from: NodeId, frame: &Frame<'_>) -> Result<(), ConnectionError> {
        match frame.kind {
            Kind::Roster => {
                return Ok(RosterTask::merge(&self.roster_tasks, from, frame, &self.net.budget)?);
            }
            // The sender was forgotten, or the change that adds it is not durable yet.
            Kind::Message | Kind::Mark | Kind::Lineage
                if !self.peers.latest().members.contains(from) =>
            {
                return Ok(());
            }
            Kind::Message if self.has_message.load(Ordering::Relaxed) => {}
            Kind::Message => {
                self.has_message.store(true, Ordering::Relaxed);
                // The server may be stopping.
                let _ = self.roster_tasks.send(RosterTask::FirstMessage);
            }
            Kind::Lineage => return self.admission.observe_lineage(from, frame::read(frame.body)?),
            Kind::Mark => {
                self.admission.observe(from, frame::read(frame.body)?);
                return Ok(());
            }
            _ => return Err(Refused::new(Reason::Garbled, "a peer that sends no message").into()),
        }
        Ok(self.inbox.deliver(from, frame, &self.net)?)
    }

    /// Handles a frame from a client.
    pub(crate) fn serve(&self, session: &Arc<Session>, frame: &Frame<'_>) -> Result<(), Refused> {
        match frame.kind {
            Kind::Request => self.inbox.request(session, frame),
            Kind::RosterChange => {
                // A node that joined would spread the roster of a recovery that may yet be refused.
                let tasks = (!self.is_checking_start()).then_some(&self.roster_tasks);
                session.change_roster(self.inbox.gate(), tasks, frame)
            }
            Kind::GaugesRequest => {
                if let Some(reply) =
                    session.ask_gauges(self.inbox.gate(), self.peers.latest(), frame)?
                {
                    match self.recovery.as_deref().and_then(Recovery::gauges) {
                        Some(gauges) => reply(Some(gauges)),
                        None => _ = self.inbox.control(Control::Gauges(reply)),
                    }
                }
                Ok(())
            }
            _ => Err(Refused::new(Reason::Garbled, "a client that sends no request")),
        }
    }
}
