//! The thread that changes, merges and stores a server's roster.
//!
//! ```text
//!  client ── change ──▶ n1: store, publish ── changes ──▶ n2: merge, store, publish
//!         ◀─ pending ──                    ◀─ changes ───
//!         ── change ──▶ n1: a majority has sent this entry
//!         ◀─ done ─────
//! ```
//! A server sends only durable changes, so a peer's frame is also its acknowledgement.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use platform::thread::JoinHandle;

use super::hosted::Protocol;
use super::roster_task::RosterTask;
use super::state::ServerState;
use crate::net::identity::admission::declared;
use crate::net::logging;
use crate::net::mutants::{Bug, Planted};
use crate::net::roster::change::{ChangeReply, RosterChange};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::net::transport::reactor::LoopWaker;
use crate::runtime::spawn_thread;
use crate::runtime::threads::mailbox::{Control, News};
use crate::{NodeId, NodeState, Role, Settings};

/// The delay before a failed write of the roster is retried.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) struct RosterKeeper {
    pub(crate) server: Arc<ServerState>,
    pub(crate) protocol: Box<dyn Protocol>,
    pub(crate) file: RosterFile,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) settings: Settings,
    /// The changes that each peer has sent last.
    pub(crate) received: BTreeMap<NodeId, Roster>,
    pub(crate) waker: LoopWaker,
    pub(crate) planted: Planted,
}

impl RosterKeeper {
    pub(crate) fn start(self, tasks: Receiver<RosterTask>) -> io::Result<JoinHandle<()>> {
        let name = format!("roster {}", self.server.here);
        spawn_thread(&name, Box::new(move || self.run(&tasks)))
    }

    fn run(mut self, tasks: &Receiver<RosterTask>) {
        let mut has_failed = false;
        loop {
            match platform::sync::receive(tasks, if has_failed { RETRY } else { Duration::MAX }) {
                Ok(RosterTask::Merge(peer, roster, _share)) => {
                    self.received.insert(peer, roster.changes());
                }
                Ok(RosterTask::Change(change, reply)) => {
                    reply(self.change(&change).map_or_else(|other| other, ChangeReply::Done));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Ok(RosterTask::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            }
            let adopted =
                self.adopt(self.received.values().fold(self.file.roster(), Roster::merged));
            match &adopted {
                Ok(()) => {
                    let members = &self.server.peers.latest().members;
                    self.received.retain(|&peer, _| members.contains(peer));
                }
                Err(error) if !has_failed => logging::roster_unsaved(self.server.here, error),
                Err(_) => {}
            }
            has_failed = adopted.is_err();
        }
    }

    /// Makes `change` unless it has been made. Returns the roster if a majority has stored the change.
    fn change(&mut self, change: &RosterChange) -> Result<Roster, ChangeReply> {
        let (here, node) = (self.server.here, change.node());
        self.check_peers(node)?;
        let next = change.apply(&self.file.roster()).map_err(ChangeReply::Rejected)?;
        if next.address(here).is_none() {
            // Peers send no acknowledgements to a forgotten node.
            return Err(ChangeReply::NotYet(format!("{here} is leaving the cluster")));
        }
        if next != self.file.roster() {
            self.check_protocol(change, &next)?;
            self.adopt(next.clone()).map_err(ChangeReply::Pending)?;
        }
        let has_stored =
            |peer| self.received.get(&peer).and_then(|it| it.get(node)) == next.get(node);
        match self.is_majority(node, has_stored) {
            true => Ok(next),
            false => Err(ChangeReply::Pending("no majority has stored the change".to_owned())),
        }
    }

    /// Returns `true` if this node and the peers that satisfy `counts` are a majority. The node `changed` is left out,
    /// because it is usually down.
    fn is_majority(&self, changed: NodeId, counts: impl Fn(NodeId) -> bool) -> bool {
        let others = self.server.peers.latest().members.others(changed);
        let total = others.clone().count();
        total == 0 || 2 * others.filter(|&id| id == self.server.here || counts(id)).count() > total
    }

    /// Checks that the peers can store a change of the node `changed`.
    fn check_peers(&self, changed: NodeId) -> Result<(), ChangeReply> {
        let (here, peers) = (self.server.here, self.server.peers.latest());
        if let Some((id, link)) = peers.links().find(|it| it.0 != changed && it.1.is_outdated()) {
            let why = format!("{id} runs an earlier release: upgrade every node first");
            // A peer that is down may be restarting with this release.
            return Err(if link.is_open() {
                ChangeReply::Rejected(why)
            } else {
                ChangeReply::NotYet(why)
            });
        }
        match self.is_majority(changed, |id| peers.link(id).is_some_and(|link| link.is_open())) {
            true => Ok(()),
            false => Err(ChangeReply::NotYet(format!("{here} reaches no majority of the nodes"))),
        }
    }

    /// Checks that the node can run with the roster `next`.
    fn check_protocol(&self, change: &RosterChange, next: &Roster) -> Result<(), ChangeReply> {
        let invalid = |error: crate::InvalidConfig| ChangeReply::Rejected(error.to_string());
        let members = next.members(None).map_err(invalid)?;
        if !self.protocol.changes_members() && members != self.server.peers.latest().members {
            let why = "this protocol cannot add or remove nodes while it runs";
            return Err(ChangeReply::Rejected(why.to_owned()));
        }
        self.protocol.validate_changed(&members).map_err(invalid)?;
        // Until such a cluster is founded, its list of nodes may determine the initial voters.
        let needs_founding = self.settings.compared(true).ne(self.settings.compared(false));
        let is_founded = || {
            let standing = self.server.question(Control::State).and_then(NodeState::standing);
            standing.is_some_and(|it| it.leader.is_some() || it.role == Role::Replica)
        };
        match matches!(change, RosterChange::Move(..)) || !needs_founding || is_founded() {
            true => Ok(()),
            false => Err(ChangeReply::NotYet(format!("{} knows no leader", self.server.here))),
        }
    }

    /// Stores `roster` and switches the server to it, unless it is the current roster.
    fn adopt(&mut self, roster: Roster) -> Result<(), String> {
        let ServerState { here, peers, admission, inbox, .. } = &*self.server;
        if roster == peers.latest().roster {
            return Ok(());
        }
        let members = roster.members(Some(*here)).map_err(|error| error.to_string())?;
        // Settings for founding may depend on the list, and no longer matter.
        let settings = declared(&self.settings, false).map_err(|error| error.to_string())?;
        let file = RosterFile { changes: roster.changes(), ..self.file.clone() };
        if let Some(directory) = &self.directory
            && !self.planted.is(Bug::KeepsRosterInMemory)
        {
            file.write(directory).map_err(|error| error.to_string())?;
        }
        self.file = file;
        admission.set_settings(settings);
        // The node must know a new peer before the acceptor delivers that peer's messages.
        if self.protocol.changes_members() && members != peers.latest().members {
            inbox.tell(News::Members(members.clone()));
        }
        logging::roster_changed(*here, roster.nodes());
        peers.publish(roster, members);
        self.waker.wake();
        Ok(())
    }
}
