//! The steps of a server's start that precede its threads: validation, the roster, the listener and the directory.

mod joining;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use platform::net::Listener;

use super::founders;
use super::founding::Founding;
use super::hosted::Protocol;
use super::promotion;
use super::recovery::Recovery;
use super::rivals::Rivals;
use super::roles::Roles;
use super::unlisted::CallerCheck;
use crate::net::address::{self, Address, Resolve};
use crate::net::error::StartError;
use crate::net::id::{ClusterId, Incarnation};
use crate::net::identity::boot::{BootId, Initiator};
use crate::net::identity::data_dir::{self, DataDir, DataDirError, Owner};
use crate::net::identity::declaration;
use crate::net::identity::disk::{self, Disk};
use crate::net::identity::origin::Origin;
use crate::net::identity::{lineage, skips, voters};
use crate::net::limits::Limits;
use crate::net::logging;
use crate::net::mutants::{Bug, Planted};
use crate::net::roster::change::{RosterChange, RosterError};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::net::transport::context::NetContext;
use crate::net::transport::tls::Tls;
use crate::runtime::{jitter, store};
use crate::{InvalidConfig, Members, NodeId, Settings};

/// The settings of a [`Builder`](crate::net::Builder) that do not depend on the type of the node.
pub(crate) struct Setup {
    pub(crate) cluster: ClusterId,
    pub(crate) here: NodeId,
    pub(crate) nodes: Vec<(NodeId, Address)>,
    pub(crate) seeds: Vec<Address>,
    /// The nodes for a start with seeds in a directory that has data and never joined, such as a restored one.
    pub(crate) founders: Vec<(NodeId, Address)>,
    /// Whether [`embed`](crate::embed) starts the server, and completes its join.
    pub(crate) is_embedded: bool,
    /// Set when the process should stop. The start then no longer waits for the cluster.
    pub(crate) is_cancelled: Option<Arc<AtomicBool>>,
    pub(crate) roles: Roles,
    pub(crate) listen: Option<Listen>,
    pub(crate) directory: Option<PathBuf>,
    /// The path of the WAL, if the node uses the built-in WAL rather than a custom store.
    pub(crate) journal: Option<PathBuf>,
    pub(crate) limits: Limits,
    pub(crate) tls: Option<Tls>,
    pub(crate) resolve: Resolve,
    pub(crate) insecurely: bool,
    pub(crate) settings: Settings,
    pub(crate) planted: Planted,
}

/// A server that is ready to start its threads.
pub(crate) struct Startup {
    pub(crate) setup: Setup,
    pub(crate) protocol: Box<dyn Protocol>,
    pub(crate) members: Members,
    pub(crate) file: RosterFile,
    pub(crate) listener: (Listener, SocketAddr),
    pub(crate) claim: Claim,
    /// Whether the node is configured to found a cluster that exists already.
    pub(crate) is_late: bool,
    pub(crate) caller_checks: Vec<CallerCheck>,
    pub(crate) provisional_voters: Option<voters::Provisional>,
    pub(crate) recovery: Option<Arc<Recovery>>,
    /// The settings that the first handshakes declare.
    pub(crate) declared: Vec<(&'static str, String)>,
}

/// The result of claiming a node's directory for one start.
pub(crate) struct Claim {
    pub(crate) boot_id: BootId,
    /// Whether the node starts without records.
    is_empty: bool,
    pub(crate) directory: Option<(DataDir, Arc<Disk>)>,
}

/// The address to bind, or an existing listener.
pub(crate) enum Listen {
    At(Address),
    By(TcpListener),
}

impl Setup {
    pub(crate) fn new(cluster: ClusterId, here: NodeId) -> Self {
        Self {
            cluster,
            here,
            nodes: Vec::new(),
            seeds: Vec::new(),
            founders: Vec::new(),
            is_embedded: false,
            is_cancelled: None,
            roles: Roles::default(),
            listen: None,
            directory: None,
            journal: None,
            limits: Limits::default(),
            tls: None,
            resolve: address::resolve,
            insecurely: false,
            settings: Settings::new(),
            planted: Planted::ambient(),
        }
    }

    fn is_undecided(&self) -> Result<bool, DataDirError> {
        self.directory.as_deref().map_or(Ok(false), disk::is_undecided)
    }

    /// Returns `true` if the journal has records of a cluster.
    fn has_data(&self) -> Result<bool, DataDirError> {
        Ok(self.has_log()? == Some(true) && !self.is_undecided()?)
    }

    /// Returns `true` if the node must learn the founding members from the cluster.
    ///
    /// A node with data and a list of peers does not, even with seeds, while its roster has never changed. The lists are
    /// the only record of those members until then.
    pub(crate) fn is_newcomer(&self) -> Result<bool, StartError> {
        let lists_peers = self.nodes.iter().chain(&self.founders).any(|it| it.0 != self.here);
        let has_data = self.has_data()?;
        let stored = || self.directory.as_deref().map_or(Ok(None), RosterFile::read);
        Ok(!self.seeds.is_empty() && (!lists_peers || !has_data || stored()?.is_some()))
    }

    pub(crate) fn prepare(mut self, protocol: Box<dyn Protocol>) -> Result<Startup, StartError> {
        let given = Roster::checked(std::mem::take(&mut self.nodes))?;
        self.validate(&*protocol)?;
        self.directory
            .as_deref()
            .filter(|_| self.journal.is_some())
            .map(data_dir::check_not_journal)
            .transpose()?;
        let owner = (&self.cluster, self.here, protocol.pattern());
        self.directory.as_deref().map(|it| data_dir::check_not_nested(it, owner)).transpose()?;
        // This precedes the claim, which would give the directory the identity of a new disk.
        let checked = self.journal.as_deref().map_or(Ok(()), store::check_not_emptied);
        checked.map_err(io::Error::other).map_err(StartError::system("cannot open the journal"))?;
        self.directory.as_deref().map(lineage::check_finished).transpose()?;
        self.directory.as_deref().map(skips::check_finished).transpose()?;
        self.directory.as_deref().map(Founding::check_not_refused).transpose()?;
        let (mut file, joining) = self.load_roster(&*protocol, &given)?;
        let (listed, mut members) = self.validate_roster(&*protocol, &file.roster())?;
        // The cluster must check the given address, or a mistyped id would take over another node's entry.
        let own = given.address(self.here).filter(|_| joining.is_some()).cloned().unwrap_or(listed);
        if let Some(other) =
            given.address(self.here).filter(|it| it.is_connectable() && **it != own)
        {
            logging::overridden(self.here, other, &own);
        }
        // No other cluster can list a port that the system has yet to choose.
        let is_alone = members.count() == 1 && own.has_port() && !file.changes.has_changes();
        if let Some(directory) = self.directory.as_deref().filter(|_| !is_alone)
            && self.has_log()? == Some(true)
        {
            Founding::check_not_interrupted(directory)?;
        }
        let listen = self.listen.take().unwrap_or_else(|| Listen::At(own.clone()));
        let listener = listen.bind(self.resolve, self.tls.is_some() || self.insecurely)?;
        // Lock the directory before announcing a new incarnation. Otherwise peers would refuse a server that is
        // already running there.
        let directory = self.directory.as_deref();
        let data_dir = directory.map(DataDir::enter).transpose()?;
        let is_joining = joining.is_some();
        if let Some(mut cluster) = joining {
            // A refused node leaves no trace, so that the directory remains usable under the right id.
            data_dir.iter().try_for_each(|it| it.check_owner(owner))?;
            self.check_lineage(&*protocol, &file.roster())?;
            self.check_not_lost(&file.roster())?;
            let roster = cluster.change(&RosterChange::Add(self.here, own)).map_err(join_error)?;
            file.changes = roster.changes();
            // A member may have been restarted with corrected options while this node waited.
            if file.roster() != roster {
                let net = self.net(protocol.pattern(), Initiator::Client);
                file = RosterFile::joined(
                    given,
                    &self.cross_check(&net, &roster).map_err(join_error)?,
                );
            }
            (_, members) = self.validate_roster(&*protocol, &file.roster())?;
        }
        if members.count() == 1 && file.changes.entries().any(|it| it.0 != self.here) {
            self.check_has_journal("the last member of its cluster")?;
        }
        if protocol.holds_only_copies() && self.has_lineage()? {
            self.check_has_journal("the only replica of its data")?;
        }
        let claim = Claim::new(data_dir, &self, owner, is_joining)?;
        let (mut caller_checks, mut provisional_voters) = (Vec::<CallerCheck>::new(), None);
        if let Some((data_dir, disk)) = &claim.directory
            && let Some(configured) = protocol.configured_voters(&members)
            && !disk.has_stored_voters()
            && !self.planted.is(Bug::TrustsShortLists)
        {
            let known = voters::KnownPeers {
                is_new: claim.is_empty || self.is_undecided()?,
                has_lost_records: claim.is_empty && disk.origin().has_lineage(),
                roster: &file,
                has_met: &|id| id == self.here || !disk.marks_of(id).is_empty(),
            };
            match voters::replace(data_dir.path(), &configured, &known)? {
                Some(voters::Pending::Sole(sole)) => {
                    caller_checks.push(Box::new(|callers| Ok(sole.finish(callers)?)));
                }
                Some(voters::Pending::Provisional(list)) => {
                    list.check_peers(&self.fetch_peers(&*protocol, &file.roster())?)?;
                    provisional_voters = Some(list);
                }
                None => {}
            }
        }
        directory.map(|directory| file.write(directory)).transpose()?;
        let client = || self.net(protocol.pattern(), Initiator::Client);
        let unless = |bug| directory.filter(|_| !self.planted.is(bug));
        if let Some(directory) = unless(Bug::IgnoresRivals)
            && let Some(rivals) =
                Rivals::begin(directory, self.here, file.roster(), self.planted, client)?
        {
            caller_checks.push(Box::new(|callers| rivals.finish(callers)));
        }
        let recovery = match unless(Bug::FollowsAnySurvivor) {
            Some(directory) => Recovery::load(directory, client)?.map(Arc::new),
            None => None,
        };
        if let Some((directory, (_, disk))) = unless(Bug::FoundsAlone).zip(claim.directory.as_ref())
            && let Some(founding) = Founding::begin(directory, is_alone, disk.is_blank())?
        {
            let disk = Arc::clone(disk);
            caller_checks.push(Box::new(move |callers| {
                Ok(founding.finish(callers).and_then(|()| disk.note_data())?)
            }));
        }
        let is_late = self.is_late_founder(&*protocol, &file.roster(), &claim)?;
        self.settings = protocol.settings(&members).and(self.settings);
        // Only a founded cluster changes its roster.
        let may_found = claim.is_empty && !is_late && !file.changes.has_changes();
        let declared = declaration::declared(&self.settings, may_found)?;
        Ok(Startup {
            setup: self,
            protocol,
            members,
            file,
            listener,
            claim,
            is_late,
            caller_checks,
            provisional_voters,
            recovery,
            declared,
        })
    }

    pub(crate) fn net(&self, pattern: &'static str, initiator: Initiator) -> Arc<NetContext> {
        let (names, limits) = ((self.cluster.clone(), pattern), self.limits.clone().within_files());
        NetContext::new(names, initiator, limits, self.tls.clone(), self.resolve)
    }

    /// Returns `true` if the node is one of the [`founders`], and has found that the cluster exists already.
    fn is_late_founder(
        &self,
        protocol: &dyn Protocol,
        roster: &Roster,
        claim: &Claim,
    ) -> Result<bool, StartError> {
        let ids = protocol
            .founders()
            .filter(|it| it.contains(self.here) && !self.planted.is(Bug::ConsultsOnlyFounders));
        let (Some(ids), Some((data_dir, disk))) = (ids, &claim.directory) else { return Ok(false) };
        let others = Vec::from_iter(roster.nodes().filter(|it| !ids.contains(it.0)).map(|it| it.1));
        let directory = data_dir.path();
        let is_new = claim.is_empty || self.is_undecided()?;
        if (is_new || disk.is_blank()) && !others.is_empty() {
            // After its first start, a sole founder may have given its own lineage to the others.
            let is_sole = is_new && ids.count() == 1;
            let net = self.net(protocol.pattern(), Initiator::Client);
            founders::consult(directory, self.here, is_sole, &others, &net)?;
            if is_sole && !founders::is_late(directory)? {
                // The node will elect itself, so it must not pass for a replacement if an earlier cluster appears.
                disk.decide(|it| {
                    (it == Origin::Undecided { is_joining: false }).then_some(Origin::Unnamed)
                })?;
            }
        }
        Ok(founders::is_late(directory)?)
    }

    /// Returns whether the journal exists, or `None` if the node uses another store.
    fn has_log(&self) -> Result<Option<bool>, DataDirError> {
        self.journal.as_deref().map(data_dir::is_log).transpose()
    }

    fn has_lineage(&self) -> Result<bool, DataDirError> {
        let origin = self.directory.as_deref().map_or(Ok(None), disk::stored_origin)?;
        Ok(origin.is_some_and(Origin::has_lineage))
    }

    /// Checks that a node has its journal, because it is `what`. It would otherwise serve its data as absent.
    fn check_has_journal(&self, what: &str) -> Result<(), DataDirError> {
        let is_missing = self.has_log()? == Some(false);
        let Some(path) = self.directory.clone().filter(|_| is_missing) else { return Ok(()) };
        let found = format!("{what}, but has no journal");
        let expected =
            "the journal: put it back, or restore a backup into an empty directory".to_owned();
        Err(DataDirError::Foreign { path, found, expected })
    }

    /// Returns this node's address and the members.
    fn validate_roster(
        &self,
        protocol: &dyn Protocol,
        roster: &Roster,
    ) -> Result<(Address, Members), InvalidConfig> {
        let Some(own) = roster.get(self.here) else {
            let named: Vec<_> = roster.entries().map(|(node, _)| node.to_string()).collect();
            let expected = match self.seeds.is_empty() {
                true => format!("{} too, which is this node: check the id and the list", self.here),
                false => format!("an address to advertise for {}, which is this node", self.here),
            };
            return Err(InvalidConfig::new("nodes", named.join(", "), expected));
        };
        let members = roster.members(Some(self.here))?;
        match roster.has_changes() || !self.seeds.is_empty() {
            true => protocol.validate_changed(&members).map_err(|mut error| {
                // A mistyped id may be that of a forgotten node, which the roster omits.
                let listed = Vec::from_iter(members.iter().map(|node| node.to_string())).join(", ");
                error.expected +=
                    &format!("; the nodes are {listed}: correct the options of this node");
                error
            })?,
            false => protocol.validate(&members)?,
        }
        Ok((own.address.clone(), members))
    }

    fn validate(&self, protocol: &dyn Protocol) -> Result<(), InvalidConfig> {
        self.limits.validate()?;
        if let Some(tls) = &self.tls {
            tls.assign(&self.cluster, self.here)?;
        }
        #[cfg(feature = "tls")]
        self.roles.validate(self.tls.is_some())?;
        let (frame_max, message_max) = (self.limits.frame_max, protocol.message_max());
        if frame_max < message_max {
            let expected = format!("at least {message_max}, the largest message of this node");
            return Err(InvalidConfig::new("frame_max", frame_max, expected));
        }
        Ok(())
    }
}

fn join_error(error: RosterError) -> StartError {
    const REMEDY: &str = "check the addresses to join; if no majority is serving, list all nodes instead; \
        if the cluster is being restored, restore this node too; \
        if half of the nodes of a replicated log have lost their data, see \"A lost majority\" in the manual";
    let error = match error {
        RosterError::Unavailable(why) => RosterError::Unavailable(format!("{why}; {REMEDY}")),
        RosterError::Unknown(why) => RosterError::Unknown(format!("{why}; {REMEDY}")),
        error => error,
    };
    error.at_start("cannot join the cluster")
}

impl Claim {
    /// Records this start in the directory, if there is one.
    fn new(
        data_dir: Option<DataDir>,
        setup: &Setup,
        owner @ (_, here, _): Owner<'_>,
        is_joining: bool,
    ) -> Result<Self, StartError> {
        let Some(data_dir) = data_dir else {
            // A node without a directory has no durable state, so there is no copy to detect.
            let boot_id = BootId { incarnation: Incarnation::first(), nonce: 0 };
            return Ok(Self { boot_id, is_empty: true, directory: None });
        };
        let path = data_dir.path();
        let was_downgraded = data_dir.was_run_by_earlier_release(owner)?;
        if was_downgraded {
            // That release may have changed the voters or replaced the journal, but has not updated these records.
            voters::forget(path)?;
            if let Some(journal) = &setup.journal {
                store::expect_new_journal(journal).map_err(data_dir::failed("update", path))?;
            }
        }
        let (incarnation, has_lived) = data_dir.next_incarnation(owner)?;
        let is_empty = !setup.has_log()?.unwrap_or(has_lived);
        if has_lived && is_empty {
            logging::forgot(here, path);
        }
        if is_joining && (is_empty || setup.is_undecided()?) {
            promotion::mark(path, setup.is_embedded)?;
        }
        let boot_id = BootId { incarnation, nonce: jitter().next() };
        let disk = Arc::new(Disk::boot(path, boot_id, is_empty)?);
        if was_downgraded && !is_empty {
            disk.note_data()?;
        }
        Ok(Self { boot_id, is_empty, directory: Some((data_dir, disk)) })
    }
}

/// Adds the remedy to the error of a failed bind.
pub(crate) fn advise(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => with_remedy(&error, "check the id and its address"),
        io::ErrorKind::AddrInUse => with_remedy(&error, "stop the process that uses it"),
        _ => error,
    }
}

fn with_remedy(error: &io::Error, remedy: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{error}: {remedy}, or listen on another address"))
}

impl Listen {
    fn bind(
        self,
        resolve: Resolve,
        may_be_public: bool,
    ) -> Result<(Listener, SocketAddr), StartError> {
        let listener = match self {
            Self::At(address) => {
                let failed = || StartError::system(format!("cannot listen on {address}"));
                let found = address
                    .look_up(resolve)
                    .map_err(|it| with_remedy(&it, "check the name"))
                    .map_err(failed())?;
                found.iter().try_for_each(|address| check_secrecy(*address, may_be_public))?;
                Listener::bind(&found).map_err(advise).map_err(failed())?
            }
            Self::By(listener) => {
                Listener::from_std(listener).map_err(StartError::system("cannot listen"))?
            }
        };
        let address = listener.address().map_err(StartError::system("cannot listen"))?;
        check_secrecy(address, may_be_public)?;
        Ok((listener, address))
    }
}

fn check_secrecy(address: SocketAddr, may_be_public: bool) -> Result<(), InvalidConfig> {
    if may_be_public || address.ip().is_loopback() {
        return Ok(());
    }
    Err(InvalidConfig::new("listen", address, "a loopback address, TLS, or `insecurely`"))
}
