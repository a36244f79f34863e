//! Connects the parts of a server, and starts its threads.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crossbeam_channel::{Receiver, Sender};

use super::acceptor::Acceptor;
use super::handler::ServerHandler;
use super::hosted::{Inbox, Workers};
use super::peer_link::PeerLink;
use super::peer_table::PeerTable;
use super::promotion::Promotion;
use super::reception::Reception;
use super::roster_keeper::RosterKeeper;
use super::roster_task::RosterTask;
use super::running::Running;
use super::session::ClientBudgets;
use super::startup::{Claim, Startup};
use super::state::ServerState;
use super::ticker::Ticker;
use super::unlisted::UnlistedPeers;
use super::unsent::Unsent;
use crate::net::error::StartError;
use crate::net::identity::admission::{Admission, Finding};
use crate::net::identity::boot::Initiator;
use crate::net::mutants::Bug;
use crate::net::roster::keeper::Keeper;
use crate::net::transport::connectors::Connectors;
use crate::net::transport::reactor::PreparedLoop;
use crate::runtime::spawn_thread;
use crate::runtime::threads::Refusal;
use crate::runtime::threads::mailbox::{Control, News};

const ATTEMPT: &str = "cannot start the server";

/// A server whose shared state exists, so that the host of its node can be created.
pub(crate) struct Launch {
    pub(crate) state: Arc<ServerState>,
    pub(crate) answers: Arc<Unsent>,
    startup: Startup,
    event_loop: PreparedLoop,
    roster_tasks: (Sender<RosterTask>, Receiver<RosterTask>),
}

impl Launch {
    pub(crate) fn new(startup: Startup, inbox: Arc<dyn Inbox>) -> Result<Self, StartError> {
        let Startup { setup, protocol, members, file, claim, declared, .. } = &startup;
        let here = setup.here;
        let net =
            setup.net(protocol.pattern(), Initiator::Node { id: here, boot_id: claim.boot_id });
        let event_loop = PreparedLoop::new().map_err(StartError::system(ATTEMPT))?;

        let node = Arc::clone(&inbox);
        let report = move |finding| match finding {
            Finding::Replaced => node.tell(News::DiskReplaced),
            Finding::Stale(error) => _ = node.control(Control::Refuse(Refusal::Closed(error))),
        };
        let disk = claim.directory.as_ref().map(|(_, disk)| Arc::clone(disk));
        let disks = (disk, protocol.tracks_disks());
        let admission =
            Arc::new(Admission::new(here, declared.clone(), disks, setup.planted, report));
        if protocol.founders().is_some_and(|it| !it.contains(here)) {
            admission.set_spare();
        }
        // A node without peers is a cluster at once, so that another node can join it.
        if !file.changes.has_changes() {
            admission.assign_lineage(members)?;
        }

        let (checks, shared, node) = (Arc::clone(&admission), Arc::clone(&net), Arc::clone(&inbox));
        let roster_tasks = crossbeam_channel::unbounded();
        let tasks = roster_tasks.0.clone();
        let peers = Arc::new(PeerTable::new(here, file.roster(), members.clone(), move |id| {
            let node = Arc::clone(&node);
            let tell = move |news| node.tell(news);
            PeerLink::new((here, id), Arc::clone(&checks), Arc::clone(&shared), tasks.clone(), tell)
        }));
        let gate = Arc::clone(inbox.gate());
        let is_checked = !setup.planted.is(Bug::WritesWhenForgotten);
        let checks = Arc::clone(&admission);
        peers.subscribe(Box::new(move |roster| {
            checks
                .set_reused(roster.ever_lost().entries().map(|it| (it.0, it.1.version)).collect());
            gate.set_forgotten(roster.is_forgotten(here) && is_checked);
            true
        }));

        let joined_in = setup.directory.as_deref().filter(|_| !setup.seeds.is_empty());
        let promotion = Promotion::new(here, joined_in);
        let has_answered = AtomicBool::new(false);
        let state =
            Arc::new(ServerState { here, peers, net, inbox, admission, promotion, has_answered });
        let answers = Arc::new(Unsent::new(event_loop.waker()));
        Ok(Self { state, answers, startup, event_loop, roster_tasks })
    }

    pub(crate) fn start(mut self, workers: Arc<dyn Workers>) -> Result<Running, StartError> {
        let checks = std::mem::take(&mut self.startup.caller_checks);
        let recovery = self.startup.recovery.clone();
        let survivors = recovery.as_ref().map(|it| it.survivors()).unwrap_or_default();
        let unlisted = (!checks.is_empty()).then(|| Arc::new(UnlistedPeers::new(survivors)));
        // The node must not serve while it may be a second cluster, or may overwrite a longer log.
        let pauses = unlisted.is_some() || recovery.is_some();
        if pauses {
            self.state.inbox.control(Control::Pause);
        }
        let running =
            self.start_threads(workers, unlisted.clone()).map_err(StartError::system(ATTEMPT))?;
        if let Some(unlisted) = unlisted {
            let nodes = unlisted.collect(&running.state.net.limits);
            checks.into_iter().try_for_each(|check| check(&nodes))?;
            unlisted.close();
        }
        if let Some((ticker, recovery)) = running.ticker.as_ref().zip(recovery) {
            ticker.settle(recovery);
        } else if pauses {
            running.state.inbox.control(Control::Resume);
        }
        Ok(running)
    }

    fn start_threads(
        self,
        workers: Arc<dyn Workers>,
        unlisted: Option<Arc<UnlistedPeers>>,
    ) -> io::Result<Running> {
        let Self { state, answers, startup, event_loop, roster_tasks: (roster_tasks, tasks) } =
            self;
        let Startup {
            setup,
            protocol,
            mut file,
            listener: (listener, addr),
            claim,
            provisional_voters,
            recovery,
            ..
        } = startup;
        let Claim { boot_id, directory, .. } = claim;
        let (here, (data_dir, disk)) = (setup.here, directory.unzip());
        let has_data = disk.as_ref().is_some_and(|it| !it.origin().is_undecided());
        let reception = Reception {
            has_message: AtomicBool::new(false),
            here,
            boot_id,
            peers: Arc::clone(&state.peers),
            roster_tasks: roster_tasks.clone(),
            unlisted,
            recovery,
            roles: setup.roles,
            planted: setup.planted,
            admission: Arc::clone(&state.admission),
            inbox: Arc::clone(&state.inbox),
            answers,
            net: Arc::clone(&state.net),
            budgets: ClientBudgets::of(&state.net.budget),
        };
        let (edited, former) = (std::mem::take(&mut file.edited), std::mem::take(&mut file.former));
        let keeper = RosterKeeper {
            keeper: Keeper::new(here, file.roster(), has_data),
            server: Arc::clone(&state),
            protocol,
            file,
            directory: setup.directory,
            settings: setup.settings,
            waker: event_loop.waker(),
            planted: setup.planted,
        };
        let handler = ServerHandler {
            acceptor: Acceptor::open(reception, listener, event_loop.poller())?,
            connectors: Connectors::new(&state.net),
            server: Arc::clone(&state),
            edited,
            former,
            version: 0,
            workers: Arc::clone(&workers),
        };
        let ticker = disk
            .map(|disk| Ticker::start(disk, provisional_voters, Arc::clone(&state)))
            .transpose()?;
        let reactor = event_loop.start(&format!("net {here}"), Box::new(handler))?;
        let own = Arc::clone(&workers);
        let host = spawn_thread(&format!("node {here}"), Box::new(move || own.run()))?;
        let mut running = Running {
            state,
            addr,
            incarnation: boot_id.incarnation,
            workers,
            host: Some(host),
            reactor,
            roster_tasks,
            roster_keeper: None,
            ticker,
            data_dir,
        };
        // If this fails, dropping `running` stops the other threads.
        running.roster_keeper = Some(keeper.start(tasks)?);
        Ok(running)
    }
}
