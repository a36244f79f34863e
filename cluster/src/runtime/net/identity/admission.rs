//! Decides whether two nodes may communicate. Their settings and [lineages](super::lineage) must match, and neither may
//! run on an old copy of its disk.
//!
//! Each side of a handshake sends a [`Declaration`] and checks the other side's. A node checks its own disk, because
//! only that node has the disk's history. This check happens before the node sends a welcome or a message.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::boot::{BootId, KnownBoots};
use super::disk::Disk;
use super::lineage::Ancestry;
use super::marks::Mark;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{Reason, Refused};
use crate::runtime::lock;
use crate::runtime::store::OpenError;
use crate::{InvalidConfig, NodeId, Settings};

/// The maximum length of a value. Longer values are truncated and suffixed with a hash, so that a declaration fits into
/// the first frame.
const VALUE_MAX: usize = 96;
/// The maximum size of the settings in the first frame, in bytes.
const SETTINGS_MAX: usize = 560;
/// The time for which a mismatch stays relevant after the peer's last connection attempt.
const MISMATCH_LASTS: Duration = Duration::from_secs(5);

/// The part of a hello or a welcome that only nodes send to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Declaration {
    settings: Vec<(String, String)>,
    /// The sender's latest mark, if it has a directory.
    pub(crate) own: Option<Mark>,
    /// The marks that the sender has stored for the receiver.
    yours: Vec<Mark>,
    ancestry: Ancestry,
}

impl Declaration {
    /// Returns `true` if a hello must not omit this declaration. An earlier release would mistake a restored node for a
    /// later boot of its own peer.
    pub(crate) fn is_required(&self) -> bool {
        matches!(self.ancestry, Ancestry::Restored(_))
    }
}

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
    planted: Planted,
}

#[derive(Default)]
struct State {
    /// The boots of peers that have no directory, or run an earlier release.
    boots: KnownBoots,
    /// The last differing setting of each peer.
    mismatches: BTreeMap<NodeId, (Instant, InvalidConfig)>,
    has_admitted: bool,
}

/// Returns the settings in the form used in a declaration.
///
/// # Errors
/// Fails if the settings do not fit into the first frame.
pub(crate) fn declared(
    settings: &Settings,
    is_empty: bool,
) -> Result<Vec<(&'static str, String)>, InvalidConfig> {
    let shorten = |value: &str| match (0..=VALUE_MAX).rev().find(|&at| value.is_char_boundary(at)) {
        Some(at) if at < value.len() => {
            format!("{}… {:x}", &value[..at], xxh3_64(value.as_bytes()))
        }
        _ => value.to_owned(),
    };
    let declared: Vec<_> =
        settings.compared(is_empty).map(|(name, it)| (name, shorten(it))).collect();
    let bytes: usize = declared.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    if bytes > SETTINGS_MAX {
        return Err(InvalidConfig::new(
            "settings",
            format_args!("{bytes} bytes"),
            format!("at most {SETTINGS_MAX}"),
        ));
    }
    Ok(declared)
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
        let (report, state) = (Box::new(report), Mutex::default());
        Self { here, settings: Mutex::new(settings), disk, tracks_disks, report, state, planted }
    }

    /// Replaces the settings that later handshakes declare and compare.
    pub(crate) fn set_settings(&self, settings: Vec<(&'static str, String)>) {
        *lock(&self.settings) = settings;
    }

    pub(crate) fn disk(&self) -> Option<&Arc<Disk>> {
        self.disk.as_ref()
    }

    /// Returns this node's declaration to `peer`, or `None` if it has neither settings nor a directory.
    pub(crate) fn declare(&self, peer: NodeId) -> Option<Declaration> {
        let settings = lock(&self.settings);
        (self.disk.is_some() || !settings.is_empty()).then(|| Declaration {
            settings: settings.iter().map(|(name, it)| ((*name).to_owned(), it.clone())).collect(),
            own: self.disk.as_ref().map(|disk| disk.mark()),
            yours: self.disk.as_ref().map(|disk| disk.marks_of(peer)).unwrap_or_default(),
            ancestry: self.disk.as_ref().map_or(Ancestry::Original, |disk| disk.ancestry()),
        })
    }

    /// Checks the hello or the welcome of `peer`.
    pub(crate) fn admit(
        &self,
        peer: NodeId,
        boot: BootId,
        theirs: Option<&Declaration>,
    ) -> Result<(), Refused> {
        if let Some(theirs) = theirs {
            self.compare_settings(peer, theirs)?;
        }
        // The marks of another lineage would make this node consider its own disk an old copy.
        self.compare_lineages(peer, theirs.map_or(Ancestry::Original, |theirs| theirs.ancestry))?;
        match (&self.disk, theirs) {
            (Some(disk), Some(Declaration { own: Some(_), yours, .. }))
                if !self.planted.is(Bug::ForgetsDisks) =>
            {
                self.judge_own_disk(disk, peer, yours)?;
                // A copy that runs alongside the original node must not take over the original's connection.
                let known = disk.marks_of(peer).last().map(|mark| mark.boot);
                known.map_or(Ok(()), |known| boot.check_not_twin(peer, known))?;
            }
            _ => lock(&self.state).boots.observe(peer, boot)?,
        }
        let mut state = lock(&self.state);
        state.has_admitted = true;
        state.mismatches.remove(&peer);
        Ok(())
    }

    fn compare_settings(&self, peer: NodeId, theirs: &Declaration) -> Result<(), Refused> {
        if self.planted.is(Bug::IgnoresSettings) {
            return Ok(());
        }
        for (name, own) in lock(&self.settings).iter() {
            let Some((_, value)) = theirs.settings.iter().find(|(other, _)| other == name) else {
                continue;
            };
            if value != own {
                return Err(self.mismatch(peer, name, own, &value.replace(char::is_control, "")));
            }
        }
        Ok(())
    }

    fn compare_lineages(&self, peer: NodeId, theirs: Ancestry) -> Result<(), Refused> {
        let own = self.disk.as_ref().map_or(Ok(Ancestry::Original), |disk| disk.meet(theirs));
        let own = own.map_err(|error| Refused::new(Reason::Cluster, error.to_string()))?;
        match (own, theirs) {
            (Ancestry::Undecided { .. }, _) => {
                let detail = format!("neither {} nor {peer} has reached a member yet", self.here);
                Err(Refused::new(Reason::Stranger, detail))
            }
            // Only a hello can be undecided. Its sender decides or disconnects when it receives the welcome.
            (_, Ancestry::Undecided { .. }) => Ok(()),
            _ if own == theirs => Ok(()),
            _ => Err(self.mismatch(peer, "lineage", &own.to_string(), &theirs.to_string())),
        }
    }

    /// Records that the setting `name` differs on `peer`, and returns the refusal.
    fn mismatch(&self, peer: NodeId, name: &'static str, own: &str, theirs: &str) -> Refused {
        let mismatch = InvalidConfig::new(name, own, format!("{theirs}, as on {peer}"));
        lock(&self.state).mismatches.insert(peer, (platform::now(), mismatch));
        let here = self.here;
        let detail = format!("the setting `{name}` differs: {here} has {own}; {peer} has {theirs}");
        Refused::new(Reason::Cluster, detail)
    }

    fn judge_own_disk(&self, disk: &Disk, peer: NodeId, marks: &[Mark]) -> Result<(), Refused> {
        match disk.judge(peer, marks, self.tracks_disks) {
            Ok(false) => {}
            Ok(true) if self.planted.is(Bug::HidesReplacedDisk) => {}
            Ok(true) => (self.report)(Finding::Replaced),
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

    /// Returns a mismatched setting if at least `majority` peers currently have mismatches and no peer has ever
    /// matched.
    pub(crate) fn outvoted(&self, majority: usize) -> Option<InvalidConfig> {
        let state = lock(&self.state);
        let recent =
            state.mismatches.values().filter(|(at, _)| platform::since(*at) < MISMATCH_LASTS);
        let (_, mismatch) = recent.clone().next()?;
        (!state.has_admitted && recent.count() >= majority).then(|| mismatch.clone())
    }
}
