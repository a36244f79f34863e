//! A server's outbound connection to one peer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use crossbeam_channel::Sender;
use serde::Serialize;

use super::roster_task::RosterTask;
use crate::NodeId;
use crate::net::identity::admission::Admission;
use crate::net::identity::declaration::Declaration;
use crate::net::identity::lineage::Lineage;
use crate::net::identity::marks::Mark;
use crate::net::identity::origin::Answer;
use crate::net::logging;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::net::roster::entries::Roster;
use crate::net::transport::connection::{Connection, PushOutcome};
use crate::net::transport::connector::ConnectorEvents;
use crate::net::transport::context::NetContext;
use crate::net::transport::destination::Destination;
use crate::net::transport::frame::{Frame, Kind};
use crate::net::transport::handshake::{Extension, Welcome};
use crate::runtime::lock;
use crate::runtime::threads::mailbox::News;

/// The outbound link to a peer, which may currently be disconnected.
pub(crate) struct PeerLink {
    here: NodeId,
    to: NodeId,
    connection: Mutex<Option<Arc<Connection>>>,
    /// The peer's latest connection to this node.
    inbound: Mutex<Weak<Connection>>,
    admission: Arc<Admission>,
    /// The mark in the welcome of the current connection. A peer without one stores no marks.
    mark: Mutex<Option<Mark>>,
    /// Whether the peer ran a release without rosters when it was last connected.
    is_outdated: AtomicBool,
    /// This node's durable roster changes. Lock this before `connection`.
    changes: Mutex<Roster>,
    /// Whether the peer of the current connection stores lineages, and may lack the lineage of this node.
    awaits_lineage: AtomicBool,
    /// The least version that the peer must have for its own entry if it replies at another address than the listed one.
    astray_version_min: AtomicU64,
    net: Arc<NetContext>,
    roster_tasks: Sender<RosterTask>,
    /// Tells the node that the peer has exited, or has refused it.
    tell: Box<dyn Fn(News) + Send + Sync>,
}

impl PeerLink {
    pub(crate) fn new(
        (here, to): (NodeId, NodeId),
        admission: Arc<Admission>,
        net: Arc<NetContext>,
        roster_tasks: Sender<RosterTask>,
        tell: impl Fn(News) + Send + Sync + 'static,
    ) -> Self {
        Self {
            here,
            to,
            connection: Mutex::default(),
            inbound: Mutex::default(),
            admission,
            mark: Mutex::default(),
            is_outdated: AtomicBool::new(false),
            changes: Mutex::default(),
            awaits_lineage: AtomicBool::new(false),
            astray_version_min: AtomicU64::new(0),
            net,
            roster_tasks,
            tell: Box::new(tell),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        lock(&self.connection).is_some()
    }

    pub(crate) fn set_astray_version_min(&self, version: u64) {
        self.astray_version_min.store(version, Ordering::Relaxed);
    }

    pub(crate) fn note_inbound(&self, connection: &Arc<Connection>) {
        *lock(&self.inbound) = Arc::downgrade(connection);
    }

    pub(crate) fn is_calling(&self) -> bool {
        lock(&self.inbound).strong_count() > 0
    }

    pub(crate) fn mark(&self) -> Option<Mark> {
        *lock(&self.mark)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    /// Sends the roster's `changes` now, and at the start of each later connection.
    pub(crate) fn share(&self, changes: Roster) {
        let mut shared = lock(&self.changes);
        *shared = changes;
        lock(&self.connection).iter().for_each(|it| self.send_changes(&shared, it));
    }

    fn send_changes(&self, changes: &Roster, connection: &Connection) {
        if changes.has_changes() && !self.is_outdated() {
            connection.send_or_fail(Kind::Roster, changes);
        }
    }

    /// Queues a message, or drops it if the link is disconnected or the send buffer is full. The newest message is
    /// dropped because older messages may be partially written.
    pub(crate) fn push(&self, message: &impl Serialize, skips_duplicate: bool) {
        let connection = lock(&self.connection);
        let pushed = match &*connection {
            Some(connection)
                if connection.waiting() < self.net.limits.link_max
                    && !connection.is_backlogged() =>
            {
                connection.push_with(Kind::Message, message, skips_duplicate)
            }
            Some(_) | None => PushOutcome::Closed,
        };
        match pushed {
            PushOutcome::NeedsFlush | PushOutcome::Queued => return,
            PushOutcome::Full(_) | PushOutcome::Closed => {}
            PushOutcome::Unsendable(problem) => {
                if let Some(connection) = &*connection {
                    logging::unsendable(connection.peer(), &problem);
                }
            }
        }
        self.net.counters.dropped_outbound();
    }

    /// Sends a mark of this node's disk. If it is lost, the next mark or the next handshake replaces it.
    pub(crate) fn announce(&self, mark: Mark) {
        if let Some(connection) = &*lock(&self.connection)
            && self.mark().is_some()
        {
            let _ = connection.push(Kind::Mark, &mark);
        }
        self.flush();
    }

    /// Sends the lineage once per connection.
    pub(crate) fn announce_lineage(&self, lineage: Lineage) {
        if let Some(connection) = &*lock(&self.connection)
            && self.awaits_lineage.swap(false, Ordering::Relaxed)
        {
            connection.send_or_fail(Kind::Lineage, &lineage);
        }
    }

    pub(crate) fn flush(&self) {
        let connection = lock(&self.connection).clone();
        if let Some(connection) = connection {
            connection.flush();
        }
    }
}

impl ConnectorEvents for PeerLink {
    fn extension(&self) -> Extension {
        let declaration = self.admission.declare(self.to);
        let changes = lock(&self.changes);
        let listed_at = changes.address(self.here).map_or(0, |_| changes.version(self.here));
        Extension { listed_at, declaration, ..Extension::default() }
    }

    fn check_astray(&self, listed_at: u64) -> Result<(), Refused> {
        if listed_at >= self.astray_version_min.load(Ordering::Relaxed) {
            return Ok(());
        }
        let detail = format!("{} has left this address: stop the process there", self.to);
        Err(Refused::new(Reason::Incarnation, detail))
    }

    fn on_welcome(
        &self,
        welcome: Welcome,
        extension: Option<Extension>,
    ) -> Result<(), ConnectionError> {
        self.is_outdated.store(extension.is_none(), Ordering::Relaxed);
        let theirs = extension.and_then(|it| it.declaration);
        self.admission.admit(self.to, welcome.boot_id, theirs.as_ref(), None)?;
        self.admission.check_not_twin(self.to, theirs.as_ref())?;
        let is_current = theirs.as_ref().is_some_and(Declaration::is_current);
        self.admission
            .note_answer(self.to, if is_current { Answer::Current } else { Answer::Outdated });
        self.awaits_lineage.store(is_current, Ordering::Relaxed);
        // The peer has checked its own disk, or it would not have sent a welcome.
        let mark = theirs.and_then(|theirs| theirs.own);
        *lock(&self.mark) = mark;
        mark.into_iter().for_each(|mark| self.admission.observe(self.to, mark));
        Ok(())
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        let changes = lock(&self.changes);
        // The changes precede all messages.
        self.send_changes(&changes, connection);
        *lock(&self.connection) = Some(Arc::clone(connection));
        drop(changes);
        self.admission.disk().into_iter().for_each(|disk| self.announce(disk.mark()));
    }

    fn on_frame(&self, frame: Frame<'_>) -> Result<(), Refused> {
        match frame.kind {
            Kind::Roster => {
                RosterTask::merge(&self.roster_tasks, self.to, &frame, &self.net.budget)
            }
            _ => Err(Refused::new(
                Reason::Garbled,
                "a peer must send frames over its own connection",
            )),
        }
    }

    fn closed(&self, _: &Destination, broken: &ConnectionError) {
        *lock(&self.connection) = None;
        *lock(&self.mark) = None;
        let is_for = |reason| matches!(broken, ConnectionError::Refused(it) if it.reason == reason);
        let objects = is_for(Reason::Stranger) || is_for(Reason::Address);
        self.admission.note_answer(self.to, if objects { Answer::Objects } else { Answer::Absent });
        if self.admission.has_objection(self.to) && !Planted::ambient().is(Bug::FoundsUnasked) {
            let is_excluded = (is_for(Reason::Stranger) || is_for(Reason::Cluster))
                && !Planted::ambient().is(Bug::WritesWhenForgotten);
            (self.tell)(News::Refused { peer: self.to, is_excluded });
        }
    }

    fn ended(&self) {
        (self.tell)(News::Ended(self.to));
    }
}
