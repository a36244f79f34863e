//! Decides whether two nodes may communicate. Their settings, [lineages](super::lineage) and
//! [skipped entries](super::skips) must match, and neither may run on an old copy of its disk.
//!
//! Each side of a handshake sends a [`Declaration`] and checks the other side's. A node checks its own disk, because
//! only that node has the disk's history. This check happens before the node sends a welcome or a message.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::boot::{BootId, KnownBoots};
use super::data_dir::DataDirError;
use super::declaration::{Declaration, LINEAGE, RECONFIGURED, REUSED, SKIPPED};
use super::disk::Disk;
use super::lineage::Lineage;
use super::marks::Mark;
use super::origin::{Ancestry, Answer, Contact, Meeting, Origin, Survey};
use super::skips::Summary;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::runtime::lock;
use crate::runtime::store::OpenError;
use crate::{InvalidConfig, Members, NODES_SETTING, NodeId};

/// The advice for a node whose lineage differs from that of the majority.
const OTHER_CLUSTER: &str = "the directory belongs to another cluster with the same name, so put the right one back, \
    or move it away and start the node with `--join`. If the other nodes have started empty instead, keep this \
    directory, and see \"A directory of another cluster\" in the manual";
/// The advice for a restored node whose peers come from another restore.
const OTHER_RESTORE: &str = "the nodes come from different restores. If each was restored from the file, keep one, and \
    restore the others into empty directories with its `--lineage`. If the others serve, put the right directory back, or \
    move it away and start the node with `--join`";
/// The advice for a node whose skipped entries differ from those of the majority.
const OTHER_SKIPS: &str = "keep this directory, and complete \"A command that no node can read\" in the manual on every \
    node, including spares. Only if the other nodes serve, you can instead replace this node as after a lost disk";
/// The time for which a mismatch stays relevant after the peer's last connection attempt.
const MISMATCH_LASTS: Duration = Duration::from_secs(5);

/// A fact about a node's own disk that a peer has revealed.
pub(crate) enum Finding {
    /// The disk replaces a lost disk.
    Replaced,
    /// The disk is an old copy, and the node must stop.
    Stale(OpenError),
}

/// The checks that a server applies to its peers.
pub(crate) struct Admission {
    here: NodeId,
    settings: Mutex<Vec<(&'static str, String)>>,
    disk: Option<Arc<Disk>>,
    /// The value of [`Node::TRACKS_DISKS`](crate::Node::TRACKS_DISKS).
    tracks_disks: bool,
    report: Box<dyn Fn(Finding) + Send + Sync>,
    state: Mutex<State>,
    has_differed: AtomicBool,
    /// Whether the survey has a new answer.
    is_answered: AtomicBool,
    planted: Planted,
}

#[derive(Default)]
struct State {
    /// The boots of peers that have no directory, or run an earlier release.
    boots: KnownBoots,
    /// The last differing setting of each peer.
    mismatches: BTreeMap<NodeId, (Instant, Subject, InvalidConfig)>,
    has_matched: bool,
    /// The version of each roster entry whose id a recovery has ever declared lost.
    reused: BTreeMap<NodeId, u64>,
    survey: Survey,
}

/// Something in which two nodes can differ.
#[derive(Clone, Copy)]
enum Subject {
    Setting(&'static str),
    Lineage,
    Restore,
    Skips,
}

impl Admission {
    /// Creates the checks for node `here`. `report` is called before the peer that caused a finding is accepted.
    pub(crate) fn new(
        here: NodeId,
        settings: Vec<(&'static str, String)>,
        (disk, tracks_disks): (Option<Arc<Disk>>, bool),
        planted: Planted,
        report: impl Fn(Finding) + Send + Sync + 'static,
    ) -> Self {
        Self {
            here,
            settings: Mutex::new(settings),
            disk,
            tracks_disks,
            report: Box::new(report),
            state: Mutex::default(),
            has_differed: AtomicBool::new(false),
            is_answered: AtomicBool::new(false),
            planted,
        }
    }

    /// Keeps this node from founding a cluster with other nodes that are no founders either.
    pub(crate) fn set_spare(&self) {
        lock(&self.state).survey.is_spare = true;
    }

    /// Replaces the settings that later handshakes declare and compare.
    pub(crate) fn set_settings(&self, settings: Vec<(&'static str, String)>) {
        *lock(&self.settings) = settings;
    }

    /// Replaces the versions that later handshakes declare under [`REUSED`].
    pub(crate) fn set_reused(&self, versions: BTreeMap<NodeId, u64>) {
        lock(&self.state).reused = versions;
    }

    pub(crate) fn disk(&self) -> Option<&Arc<Disk>> {
        self.disk.as_ref()
    }

    /// Returns this node's declaration to `peer`, or `None` if it has neither settings nor a directory.
    pub(crate) fn declare(&self, peer: NodeId) -> Option<Declaration> {
        let reused = lock(&self.state).reused.get(&peer).map(|it| (REUSED, it.to_string()));
        let settings = lock(&self.settings);
        let origin = self.disk.as_ref().map(|disk| disk.origin());
        let lineage = origin
            .map(|it| (LINEAGE, it.founded().as_ref().map(Lineage::to_string).unwrap_or_default()));
        let skipped = self.disk.as_ref().and_then(|disk| Some((SKIPPED, disk.skipped().encode()?)));
        let reconfigured = self.has_stored_voters().then(|| (RECONFIGURED, String::new()));
        (self.disk.is_some() || !settings.is_empty()).then(|| Declaration {
            settings: settings
                .iter()
                .chain(&lineage)
                .chain(&skipped)
                .chain(&reconfigured)
                .chain(&reused)
                .map(|(name, it)| ((*name).to_owned(), it.clone()))
                .collect(),
            own: self.disk.as_ref().map(|disk| disk.mark()),
            yours: self.disk.as_ref().map(|disk| disk.marks_of(peer)).unwrap_or_default(),
            ancestry: origin.map_or(Ancestry::Original, Origin::ancestry),
        })
    }

    /// Checks the hello or the welcome of `peer`. `members` is given for a hello.
    pub(crate) fn admit(
        &self,
        peer: NodeId,
        boot: BootId,
        theirs: Option<&Declaration>,
        members: Option<&Members>,
    ) -> Result<(), ConnectionError> {
        if let Some(theirs) = theirs {
            self.compare_settings(peer, theirs)?;
            // An empty node must store the skipped entries before it takes a lineage.
            self.compare_skips(peer, theirs)?;
        }
        let was_empty = self.is_empty();
        // The marks of another lineage would make this node consider its own disk an old copy.
        self.compare_origins(peer, theirs, members)?;
        match (&self.disk, theirs) {
            (Some(disk), Some(Declaration { own: Some(_), yours, .. }))
                if !self.planted.is(Bug::ForgetsDisks) =>
            {
                self.judge_own_disk(disk, peer, yours)?;
            }
            _ => lock(&self.state).boots.observe(peer, boot)?,
        }
        // The cluster may get its lineage before this handshake ends. A replacement then receives it only from a peer
        // whose disk it recognises.
        if was_empty && let Some(theirs) = theirs.filter(|it| it.origin() == Origin::Unnamed) {
            theirs.own.into_iter().for_each(|mark| self.observe(peer, mark));
        }
        let mut state = lock(&self.state);
        // An empty peer may yet take the lineage of another node.
        state.has_matched |= !theirs.is_some_and(Declaration::is_undecided);
        state.mismatches.remove(&peer);
        Ok(())
    }

    /// Refuses an admitted `peer` if another copy of its directory has started as often, and has met this node first.
    pub(crate) fn check_not_twin(
        &self,
        peer: NodeId,
        theirs: Option<&Declaration>,
    ) -> Result<(), Refused> {
        let disk = self.disk.as_ref().filter(|_| !self.planted.is(Bug::ForgetsDisks));
        let Some((disk, own)) = disk.zip(theirs.and_then(|it| it.own)) else { return Ok(()) };
        // A copy without the journal is another disk, although it continues the same incarnations.
        let known = disk.marks_of(peer).pop().filter(|&it| own.is_among(&[it]) == Some(true));
        known.map_or(Ok(()), |known| own.boot.check_not_twin(peer, known.boot))
    }

    /// Returns the declaration for a forgotten or lost `peer`, which must read the roster before it is refused. The
    /// declaration repeats that of the peer, so that the peer accepts the connection.
    ///
    /// # Errors
    /// Fails if the peer belongs to another cluster.
    pub(crate) fn dismiss(
        &self,
        peer: NodeId,
        theirs: Declaration,
    ) -> Result<Option<Declaration>, ConnectionError> {
        // Another disk may have the peer's id by now.
        let theirs = Declaration { own: None, ..theirs };
        let own = self.disk.as_ref().map(|disk| disk.mark());
        // If a recovery precedes the first lineage, the survivors and the lost nodes each create one.
        if own.and_then(|it| it.is_among(&theirs.yours)) != Some(true) {
            self.compare_origins(peer, Some(&theirs), None)?;
        }
        Ok(own.map(|_| Declaration { own, yours: Vec::new(), ..theirs }))
    }

    /// Checks that `peer` has the same settings. If it has other settings and data, its cluster exists already.
    pub(crate) fn compare_settings(
        &self,
        peer: NodeId,
        theirs: &Declaration,
    ) -> Result<(), Refused> {
        if self.planted.is(Bug::IgnoresSettings) {
            return Ok(());
        }
        for (name, own) in lock(&self.settings).iter() {
            let Some(value) = theirs.setting(name) else { continue };
            if value != own && (*name != NODES_SETTING || self.compares_lists(theirs)) {
                // A majority of old copies that agree on the setting would otherwise serve as a second cluster.
                if let Some(disk) = self.disk.as_ref().filter(|it| it.is_behind(&theirs.yours))
                    && !disk.origin().contradicts(theirs.origin())
                {
                    self.judge_own_disk(disk, peer, &theirs.yours)?;
                }
                let has_data = theirs.is_current() && !theirs.is_undecided();
                if has_data && !self.planted.is(Bug::FoundsWithOtherSettings) {
                    self.note_answer(peer, Answer::Objects);
                }
                let value = value.replace(char::is_control, "");
                // Empty nodes must not make a node with data exit, because they could then found a cluster.
                return Err(match theirs.is_undecided() && !self.is_empty() {
                    true => self.refuse_difference(peer, name, own, &value),
                    false => self.mismatch(peer, Subject::Setting(name), own, &value),
                });
            }
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.disk.as_ref().is_none_or(|disk| disk.origin().is_undecided())
    }

    fn has_stored_voters(&self) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.has_stored_voters())
    }

    /// Returns `false` if either node has stored its voters, because each of its messages then overrides the other's list.
    /// An empty node still needs the same list, or it could elect a leader before the first such message.
    fn compares_lists(&self, theirs: &Declaration) -> bool {
        self.is_empty()
            || theirs.is_undecided()
            || !self.has_stored_voters() && theirs.setting(RECONFIGURED).is_none()
    }

    fn compare_skips(&self, peer: NodeId, theirs: &Declaration) -> Result<(), Refused> {
        let Some(disk) = &self.disk else { return Ok(()) };
        if disk.origin().contradicts(theirs.origin()) || self.planted.is(Bug::IgnoresSkips) {
            return Ok(());
        }
        let own = disk.skipped();
        // An empty peer takes the summary of this node, and an earlier release declares none.
        let theirs = match theirs.is_current() && !theirs.is_undecided() {
            true => theirs.setting(SKIPPED).and_then(Summary::decode).unwrap_or_default(),
            false => own,
        };
        match disk.agree_on_skipped(theirs) {
            Ok(true) => Ok(()),
            Ok(false) => {
                Err(self.mismatch(peer, Subject::Skips, &own.to_string(), &theirs.to_string()))
            }
            Err(error) => Err(Refused::new(Reason::Cluster, error.to_string())),
        }
    }

    /// Returns `true` if `peer` declares another disk than the process that sent `current`, and if no mark would stop it.
    pub(crate) fn is_double(
        &self,
        peer: NodeId,
        theirs: Option<&Declaration>,
        current: Option<Mark>,
    ) -> bool {
        let is_outside =
            |marks: &[Mark]| theirs.and_then(|it| it.own?.is_among(marks)) == Some(false);
        // An unknown disk would pass for a replacement, and its mark would then stop the listed node.
        let is_unknown = self.disk.as_ref().is_some_and(|disk| is_outside(&disk.marks_of(peer)));
        is_outside(current.as_slice())
            && (self.tracks_disks || is_unknown)
            && !self.planted.is(Bug::AdmitsDoubles)
    }

    /// Checks that `peer` belongs to this node's cluster, and takes its lineage if this node has none.
    fn compare_origins(
        &self,
        peer: NodeId,
        theirs: Option<&Declaration>,
        members: Option<&Members>,
    ) -> Result<(), ConnectionError> {
        let recognitions = self.disk.as_ref().zip(theirs).map_or([None; 2], |(disk, theirs)| {
            [
                disk.mark().is_among(&theirs.yours),
                theirs.own.and_then(|it| it.is_among(&disk.marks_of(peer))),
            ]
        });
        let contact = Contact {
            origin: theirs.map_or(Origin::Unnamed, Declaration::origin),
            is_current: theirs.is_some_and(Declaration::is_current),
            is_stranger: recognitions.contains(&Some(false)) && !recognitions.contains(&Some(true)),
        };
        if contact.origin == (Origin::Undecided { is_joining: false }) {
            // The peer is empty and lists this node, so its options have been corrected.
            lock(&self.state).survey.withdraw(peer);
        }
        let may_found = self.planted.is(Bug::FoundsUnasked)
            || members.is_some_and(|members| {
                lock(&self.state).survey.permits_founding(self.here, members)
            });
        self.meet(peer, contact, may_found, theirs.map_or(0, Declaration::reused_at))
    }

    /// Handles the lineage that `peer` has sent on an admitted connection.
    pub(crate) fn observe_lineage(
        &self,
        peer: NodeId,
        lineage: Lineage,
    ) -> Result<(), ConnectionError> {
        self.meet(
            peer,
            Contact { origin: Origin::Founded(lineage), is_current: true, is_stranger: false },
            false,
            0,
        )
    }

    fn meet(
        &self,
        peer: NodeId,
        contact: Contact,
        may_found: bool,
        reused_at: u64,
    ) -> Result<(), ConnectionError> {
        let (mut own, mut meeting) = (Origin::Unnamed, Origin::Unnamed.meet(contact, may_found));
        let decide = |origin: Origin| {
            (own, meeting) = (origin, origin.meet(contact, may_found));
            if let Meeting::Agree(decided) = meeting { Some(decided) } else { None }
        };
        let stored = self.disk.as_ref().map_or(Ok(()), |disk| disk.decide_with(reused_at, decide));
        stored.map_err(|error| Refused::new(Reason::Cluster, error.to_string()))?;
        match meeting {
            Meeting::Agree(_) => Ok(()),
            Meeting::Wait
                if [own, contact.origin].contains(&Origin::Undecided { is_joining: true }) =>
            {
                let detail = format!("neither {} nor {peer} has reached a member yet", self.here);
                Err(Refused::new(Reason::Stranger, detail).into())
            }
            // This is normal while a cluster starts, so it is neither counted nor logged as a refusal.
            Meeting::Wait => {
                Err(std::io::Error::other("neither node has reached a member yet").into())
            }
            Meeting::Differ => {
                let subject = match (own, contact.origin) {
                    (Origin::Restored(_), Origin::Restored(_)) => Subject::Restore,
                    _ => Subject::Lineage,
                };
                Err(self
                    .mismatch(peer, subject, &own.to_string(), &contact.origin.to_string())
                    .into())
            }
        }
    }

    /// Records the outcome of an attempt to connect to `peer`.
    pub(crate) fn note_answer(&self, peer: NodeId, answer: Answer) {
        lock(&self.state).survey.note(peer, answer);
        self.is_answered.store(true, Ordering::Relaxed);
    }

    /// Returns `true` if an answer has been noted since the last call. This takes no lock.
    pub(crate) fn take_answered(&self) -> bool {
        self.is_answered.swap(false, Ordering::Relaxed)
    }

    /// Returns `true` if `peer` has refused this node on behalf of an existing cluster, and has not accepted it since.
    pub(crate) fn has_objection(&self, peer: NodeId) -> bool {
        lock(&self.state).survey.has_objection(peer)
    }

    /// Takes the node down, and keeps it from starting in its directory again. Returns `false` if it has no directory.
    pub(crate) fn condemn(&self, reason: &str) -> bool {
        self.disk.as_ref().map(|disk| (self.report)(Finding::Stale(disk.condemn(reason)))).is_some()
    }

    /// Creates the cluster's lineage if that is this node's task. Returns the lineage of a founded cluster.
    pub(crate) fn assign_lineage(
        &self,
        members: &Members,
    ) -> Result<Option<Lineage>, DataDirError> {
        let Some(disk) = &self.disk else { return Ok(None) };
        let is_due = lock(&self.state).survey.permits_lineage(self.here, members)
            && !self.planted.is(Bug::NeverNamesClusters);
        disk.decide(|origin| match origin {
            Origin::Unnamed | Origin::Undecided { is_joining: false } if is_due => {
                Some(Origin::Founded(Lineage::random()))
            }
            _ => Some(origin),
        })?;
        Ok(disk.origin().founded())
    }

    /// Records that `subject` differs on `peer`, and returns the refusal.
    fn mismatch(&self, peer: NodeId, subject: Subject, own: &str, theirs: &str) -> Refused {
        let (name, remedy) = match subject {
            Subject::Setting(name @ NODES_SETTING) => (
                name,
                "correct the options of this node, or add it with `--join` in place of its list",
            ),
            Subject::Setting(name) => (name, "correct the options of this node"),
            Subject::Lineage => ("lineage", OTHER_CLUSTER),
            Subject::Restore => ("lineage", OTHER_RESTORE),
            Subject::Skips => ("recover --skip", OTHER_SKIPS),
        };
        let mismatch = InvalidConfig::new(name, own, format!("{theirs}, as on {peer}: {remedy}"));
        lock(&self.state).mismatches.insert(peer, (platform::now(), subject, mismatch));
        self.has_differed.store(true, Ordering::Relaxed);
        self.refuse_difference(peer, name, own, theirs)
    }

    fn refuse_difference(&self, peer: NodeId, name: &str, own: &str, theirs: &str) -> Refused {
        let here = self.here;
        let detail = format!("the setting `{name}` differs: {here} has {own}; {peer} has {theirs}");
        Refused::new(Reason::Cluster, detail)
    }

    fn judge_own_disk(&self, disk: &Disk, peer: NodeId, marks: &[Mark]) -> Result<(), Refused> {
        match disk.judge(peer, marks, self.tracks_disks) {
            Ok(false) => {}
            Ok(true) if self.planted.is(Bug::HidesReplacedDisk) => {}
            Ok(true) => {
                lock(&self.state).survey.is_replacement = true;
                (self.report)(Finding::Replaced);
            }
            Err(error) => {
                (self.report)(Finding::Stale(error));
                let detail = format!("{} runs in an old copy of its directory", self.here);
                return Err(Refused::new(Reason::Incarnation, detail));
            }
        }
        Ok(())
    }

    /// Stores a mark that `peer` has sent after it checked its own disk.
    pub(crate) fn observe(&self, peer: NodeId, mark: Mark) {
        self.disk.iter().for_each(|disk| disk.observe(peer, mark));
    }

    /// Returns `true` if a peer has ever differed from this node. Unlike [`outvoted`](Self::outvoted), this takes no lock.
    pub(crate) fn has_differed(&self) -> bool {
        self.has_differed.load(Ordering::Relaxed)
    }

    /// Returns a mismatch if at least `majority` of the `unconnected` members currently differ from this node.
    ///
    /// After a peer has matched, settings do not count. They may be in the middle of a change, whereas the matching
    /// peer may have taken its lineage from this node.
    pub(crate) fn outvoted(
        &self,
        unconnected: &[NodeId],
        majority: usize,
    ) -> Option<InvalidConfig> {
        let state = lock(&self.state);
        let recent = unconnected
            .iter()
            .filter_map(|peer| state.mismatches.get(peer))
            .filter(|(_, subject, _)| !state.has_matched || !matches!(subject, Subject::Setting(_)))
            .filter(|(at, ..)| platform::since(*at) < MISMATCH_LASTS);
        let (.., mismatch) = recent.clone().next()?;
        (recent.count() >= majority).then(|| mismatch.clone())
    }
}

#[cfg(test)]
mod tests;
