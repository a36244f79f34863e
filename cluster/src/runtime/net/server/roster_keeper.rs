//! The thread that runs a server's roster [`Keeper`], and stores its decisions.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use platform::thread::JoinHandle;

use super::hosted::Protocol;
use super::roster_task::RosterTask;
use super::state::ServerState;
use crate::net::identity::declaration::declared;
use crate::net::logging;
use crate::net::mutants::{Bug, Planted};
use crate::net::roster::change::{ChangeReply, RosterChange};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::net::roster::keeper::{Keeper, LinkState};
use crate::net::transport::reactor::LoopWaker;
use crate::runtime::spawn_thread;
use crate::runtime::threads::mailbox::{Control, News, NodeReport};
use crate::{Role, Settings};

/// The delay before a failed write of the roster is retried.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) struct RosterKeeper {
    pub(crate) server: Arc<ServerState>,
    pub(crate) protocol: Box<dyn Protocol>,
    pub(crate) file: RosterFile,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) settings: Settings,
    pub(crate) keeper: Keeper,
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
                Ok(RosterTask::Merge(peer, roster, _share)) => self.keeper.receive(peer, &roster),
                Ok(RosterTask::Change(change, reply)) => {
                    reply(self.change(&change).unwrap_or_else(|refusal| refusal));
                }
                Ok(RosterTask::FirstMessage) => self.keeper.has_data = true,
                Err(RecvTimeoutError::Timeout) => {}
                Ok(RosterTask::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            }
            // The roster stays as it is, so that the operator can still recover from this directory.
            if self.keeper.is_lost(self.server.admission.disk().map_or(0, |it| it.reused_at()))
                && !self.planted.is(Bug::KeepsLostNodes)
                && self.server.admission.condemn("a recovery has since declared this node lost")
            {
                continue;
            }
            let adopted = self.adopt(self.keeper.merged());
            if let Some(error) = adopted.as_ref().err().filter(|_| !has_failed) {
                logging::roster_unsaved(self.server.here, error);
            }
            has_failed = adopted.is_err();
        }
    }

    /// Makes `change` unless it has been made.
    fn change(&mut self, change: &RosterChange) -> Result<ChangeReply, ChangeReply> {
        let links = self.server.peers.latest().links();
        let links = Vec::from_iter(links.map(|(peer, it)| LinkState {
            peer,
            is_open: it.is_open(),
            is_calling: it.is_calling(),
            is_outdated: it.is_outdated(),
        }));
        let next = self.keeper.propose(change, &links)?;
        let report = self.server.question(Control::Report);
        let standing = report.as_ref().and_then(|it| it.state.standing());
        if next != *self.keeper.stored() {
            self.check_protocol(change, &next, report.as_ref())?;
            self.adopt(next).map_err(ChangeReply::Pending)?;
        }
        Ok(self.keeper.confirm(change.node(), standing.and_then(|it| it.leader)))
    }

    /// Checks that the node can run with the roster `next`.
    fn check_protocol(
        &self,
        change: &RosterChange,
        next: &Roster,
        report: Option<&NodeReport>,
    ) -> Result<(), ChangeReply> {
        let invalid = |error: crate::InvalidConfig| ChangeReply::Rejected(error.to_string());
        let members = next.members(None).map_err(invalid)?;
        if !self.protocol.changes_members() && members != self.server.peers.latest().members {
            let why = "this protocol cannot add or remove nodes while it runs";
            return Err(ChangeReply::Rejected(why.to_owned()));
        }
        self.protocol.validate_changed(&members).map_err(invalid)?;
        // A voter that was forgotten by mistake may be needed to elect a leader.
        if matches!(change, RosterChange::Move(..))
            || self.keeper.stored().is_forgotten(change.node())
        {
            return Ok(());
        }
        // Until a cluster is founded, its list of nodes may determine the initial voters or the first layout.
        let needs_founding = self.settings.compared(true).ne(self.settings.compared(false));
        let standing = report.and_then(|it| it.state.standing());
        let is_led = standing.is_some_and(|it| it.leader.is_some() || it.role == Role::Replica);
        let is_new = self.keeper.stored().get(change.node()).is_none();
        let here = self.server.here;
        if needs_founding && !is_led {
            Err(ChangeReply::NotYet(format!("{here} knows no leader")))
        } else if is_new && report.is_none_or(|it| it.is_founding) {
            Err(ChangeReply::NotYet(format!("{here} is starting, or waits for the other founders")))
        } else {
            Ok(())
        }
    }

    /// Stores `roster` and switches the server to it, unless it is the current roster.
    fn adopt(&mut self, roster: Roster) -> Result<(), String> {
        let ServerState { here, peers, admission, inbox, .. } = &*self.server;
        if roster == peers.latest().roster {
            self.keeper.on_stored(roster);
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
        self.keeper.on_stored(roster.clone());
        admission.set_settings(settings);
        // The node must know a new peer before the acceptor delivers that peer's messages.
        if self.protocol.changes_members() && members != peers.latest().members {
            inbox.tell(News::Members(members.clone()));
        }
        logging::roster_changed(*here, roster.nodes());
        let before = peers.latest().roster.address(*here).cloned();
        if let Some(address) =
            roster.address(*here).filter(|&it| before.is_some_and(|before| before != *it))
        {
            logging::moved(*here, address);
        }
        peers.publish(roster, members);
        self.waker.wake();
        Ok(())
    }
}
