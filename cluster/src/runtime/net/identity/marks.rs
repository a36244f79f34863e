//! The durable identity of a node's disk, and the node's record of its peers' disks.
//!
//! A disk gets a random id when a node first starts on it. Each start appends a *boot* to the disk's history. A boot has
//! a counter, the *tick*. It advances when the node has met its first peer, and then about once a second while the node
//! writes. The disk id, the boot and the tick together are a [`Mark`]: a point in the history of one disk.
//!
//! A node makes each mark durable before it announces it, and its peers store the latest mark that they have received.
//! When two nodes connect, each sends the marks that it has stored for the other. A node whose history lacks such a mark
//! runs on an old copy of its disk. Restarting the copy does not help, because every boot has a random nonce.
//!
//! The file is text with one item per line. Ids and nonces are hexadecimal:
//!
//! ```text
//! disk 5be1f07a9c3d2e44 empty                    `adopted` if the disk already had data when it got its id
//! boot 1766829159000 77d0c1a2b3e4f596 41         incarnation, nonce and last tick; the oldest boot comes first
//! peer 2 90ab44c1d2e3f607 1766829159004 1c9 38   node, disk, incarnation, nonce and tick; the current disk comes last
//! stale n2 has seen a later state of it          only after a peer has shown that this is an old copy
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::boot::BootId;
use crate::NodeId;
use crate::net::id::Incarnation;

/// The number of boots that the history keeps with a tick, and again without one. A node that keeps failing before it
/// meets a peer therefore does not erase its history. A mark of a boot that may have been dropped is accepted.
const BOOTS_MAX: usize = 256;
/// The number of disks remembered for each peer.
pub(crate) const DISKS_MAX: usize = 6;

fn boots_max() -> usize {
    platform::limit("boots", BOOTS_MAX, 3..=8)
}

/// A point in the history of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    disk: u64,
    pub(crate) boot: BootId,
    tick: u64,
}

impl Mark {
    /// Returns `true` if the boot has not ticked yet.
    pub(crate) fn is_first(&self) -> bool {
        self.tick == 0
    }

    /// Returns whether `marks` include a mark of the same disk, or `None` if there are no marks.
    pub(crate) fn is_among(&self, marks: &[Self]) -> Option<bool> {
        (!marks.is_empty()).then(|| marks.iter().any(|mark| mark.disk == self.disk))
    }
}

/// The result of comparing a disk with the marks that a peer has stored for its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The disk has everything that the peer has seen of the node.
    Current,
    /// The disk started empty and replaces a disk that the peer has seen.
    Replacement,
    /// The disk has data, but lacks some that the peer has seen. The text describes the peer's observation.
    Stale(&'static str),
}

/// The contents of the identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    disk: u64,
    /// Whether the disk was empty when it got its id.
    began_empty: bool,
    /// Each boot with its last tick, oldest first.
    boots: Vec<(BootId, u64)>,
    /// The latest mark of each disk of each peer. The current disk is last.
    peers: BTreeMap<NodeId, Vec<Mark>>,
    /// The reason why this disk must not be used again, if any.
    pub(crate) stale: Option<String>,
}

impl Identity {
    pub(crate) fn new(disk: u64, began_empty: bool) -> Self {
        Self { disk, began_empty, boots: Vec::new(), peers: BTreeMap::new(), stale: None }
    }

    /// Appends a boot to the history, and returns its first mark.
    pub(crate) fn begin(&mut self, boot: BootId) -> Mark {
        for has_ticked in [false, true] {
            let surplus = Vec::from_iter(self.boots_of(has_ticked).rev().skip(boots_max() - 1));
            self.boots.retain(|it| !surplus.contains(&it.0));
        }
        self.boots.push((boot, 0));
        Mark { disk: self.disk, boot, tick: 0 }
    }

    /// Returns the boots with or without a tick, oldest first.
    fn boots_of(&self, has_ticked: bool) -> impl DoubleEndedIterator<Item = BootId> {
        self.boots.iter().filter(move |it| (it.1 > 0) == has_ticked).map(|it| it.0)
    }

    /// Advances the tick of the current boot, and returns the new mark.
    pub(crate) fn tick(&mut self) -> Option<Mark> {
        let (boot, tick) = self.boots.last_mut()?;
        *tick += 1;
        Some(Mark { disk: self.disk, boot: *boot, tick: *tick })
    }

    pub(crate) fn knows_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Returns the stored marks of `peer`, with the mark of its current disk last.
    pub(crate) fn marks_of(&self, peer: NodeId) -> &[Mark] {
        self.peers.get(&peer).map_or(&[], Vec::as_slice)
    }

    /// Stores a mark of `peer`, unless a later mark of the same disk is stored. Returns `true` if anything changed.
    pub(crate) fn observe(&mut self, peer: NodeId, mark: Mark) -> bool {
        let marks = self.peers.entry(peer).or_default();
        let before = marks.last().copied();
        let known =
            marks.iter().position(|known| known.disk == mark.disk).map(|at| marks.remove(at));
        let order = |mark: &Mark| (mark.boot.incarnation, mark.tick);
        let latest = known.filter(|known| order(known) > order(&mark)).unwrap_or(mark);
        marks.drain(..marks.len().saturating_sub(DISKS_MAX - 1));
        marks.push(latest);
        before != Some(latest)
    }

    /// Compares this disk with the `marks` that a peer has stored for this node.
    ///
    /// If `may_return` is `true`, a disk stays valid after the node has run on another disk.
    pub(crate) fn judge(&self, marks: &[Mark], may_return: bool) -> Verdict {
        let Some(current) = marks.last() else { return Verdict::Current };
        match marks.iter().find(|mark| mark.disk == self.disk) {
            Some(_) if self.is_behind(marks) => Verdict::Stale("a later state of it"),
            Some(_) if current.disk != self.disk && !may_return => {
                Verdict::Stale("this node run in another directory since")
            }
            None if !self.began_empty => Verdict::Stale("this node run in another directory"),
            Some(_) if marks.len() == 1 || !self.began_empty => Verdict::Current,
            Some(_) | None => Verdict::Replacement,
        }
    }

    /// Returns `true` if `marks` show a later state of this very disk.
    pub(crate) fn is_behind(&self, marks: &[Mark]) -> bool {
        marks.iter().any(|mark| mark.disk == self.disk && !self.has_reached(mark))
    }

    /// Returns whether the history includes `mark`.
    pub(crate) fn has_reached(&self, mark: &Mark) -> bool {
        if let Some(&(_, tick)) = self.boots.iter().find(|it| it.0 == mark.boot) {
            return tick >= mark.tick;
        }
        let precedes =
            |has_ticked| self.boots_of(has_ticked).all(|it| mark.boot.incarnation < it.incarnation);
        let may_lack_first = mark.is_first() && self.boots_of(false).count() >= boots_max() - 1;
        // Release 7e28fff has one limit for both kinds of boots.
        self.boots.len() >= boots_max()
            && match self.boots_of(true).next() {
                Some(_) => precedes(true) || may_lack_first && precedes(false),
                None => precedes(false),
            }
    }

    /// Applies one line of the file. Returns `None` if it is malformed.
    fn read_line(&mut self, line: &str) -> Option<()> {
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let boot = |incarnation: &str, nonce: &str| {
            Some(BootId {
                incarnation: Incarnation::new(incarnation.parse().ok()?),
                nonce: hex(nonce)?,
            })
        };
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["disk", disk, origin @ ("empty" | "adopted")] => {
                (self.disk, self.began_empty) = (hex(disk)?, origin == "empty");
            }
            ["boot", incarnation, nonce, tick] => {
                self.boots.push((boot(incarnation, nonce)?, tick.parse().ok()?));
            }
            ["peer", node, disk, incarnation, nonce, tick] => {
                let (disk, boot) = (hex(disk)?, boot(incarnation, nonce)?);
                let mark = Mark { disk, boot, tick: tick.parse().ok()? };
                self.observe(NodeId::new(node.parse().ok()?), mark);
            }
            ["stale", ref reason @ ..] => self.stale = Some(reason.join(" ")),
            [] => {}
            _ => return None,
        }
        Some(())
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "disk {:x} {}", self.disk, if self.began_empty { "empty" } else { "adopted" })?;
        for (BootId { incarnation, nonce }, tick) in &self.boots {
            writeln!(f, "boot {} {nonce:x} {tick}", incarnation.get())?;
        }
        for (node, marks) in &self.peers {
            for Mark { disk, boot: BootId { incarnation, nonce }, tick } in marks {
                writeln!(f, "peer {} {disk:x} {} {nonce:x} {tick}", node.get(), incarnation.get())?;
            }
        }
        self.stale.iter().try_for_each(|reason| writeln!(f, "stale {reason}"))
    }
}

impl FromStr for Identity {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.starts_with("disk ") {
            return Err("line 1 names no disk".into());
        }
        let mut identity = Self::new(0, false);
        for (number, line) in (1..).zip(text.lines()) {
            identity.read_line(line).ok_or_else(|| format!("line {number} is malformed"))?;
        }
        Ok(identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId::new(2);

    fn boot(incarnation: u64, nonce: u64) -> BootId {
        BootId { incarnation: Incarnation::new(incarnation), nonce }
    }

    fn is_stale(identity: &Identity, marks: &[Mark]) -> bool {
        matches!(identity.judge(marks, false), Verdict::Stale(_))
    }

    #[test]
    fn old_copy_of_a_disk_is_stale_however_often_it_restarts() {
        let mut original = Identity::new(7, true);
        original.begin(boot(1, 10));
        let mut copy = original.clone();
        let seen = [original.begin(boot(2, 20))];
        for incarnation in 2..200 {
            copy.begin(boot(incarnation, 1_000 + incarnation));
            original.begin(boot(incarnation + 1, incarnation));
            assert!(is_stale(&copy, &seen));
            assert_eq!(original.judge(&seen, false), Verdict::Current);
        }
    }

    #[test]
    fn starts_without_a_peer_do_not_erase_the_history() {
        let mut original = Identity::new(7, true);
        original.begin(boot(1, 10));
        original.tick();
        let mut copy = original.clone();
        let seen = [original.tick().unwrap()];
        let brief = [original.begin(boot(2, 20))];
        original.begin(boot(3, 30));
        let later = [original.tick().unwrap()];
        for incarnation in 4..4 * BOOTS_MAX as u64 {
            copy.begin(boot(incarnation, 1));
            original.begin(boot(incarnation, 2));
            assert!(is_stale(&copy, &seen) && is_stale(&copy, &later));
            assert!([seen, brief, later].iter().all(|it| !is_stale(&original, it)));
        }
        assert_eq!(copy.boots.len(), BOOTS_MAX + 1);
    }

    #[test]
    fn disk_copy_of_a_running_node_is_stale_once_the_original_advances() {
        let mut original = Identity::new(7, true);
        let first = original.begin(boot(1, 10));
        let mut copy = original.clone();
        copy.begin(boot(2, 20));
        assert!(!is_stale(&copy, &[first]));
        assert!(is_stale(&copy, &[original.tick().unwrap()]));
    }

    #[test]
    fn a_node_is_accepted_by_a_peer_that_has_missed_more_boots_than_the_history_keeps() {
        for ticks in [0, 1] {
            let mut identity = Identity::new(7, true);
            let first = identity.begin(boot(1, 1));
            let seen = [(0..ticks).fold(first, |_, _| identity.tick().unwrap())];
            for incarnation in 2..1_000 {
                identity.begin(boot(incarnation, incarnation));
                assert_eq!(identity.judge(&seen, false), Verdict::Current);
                (0..ticks).for_each(|_| _ = identity.tick());
            }
            assert_eq!(identity.boots.len(), BOOTS_MAX);
        }
    }

    #[test]
    fn only_an_empty_disk_is_accepted_as_a_replacement_for_a_lost_disk() {
        let (mut lost, mut empty) = (Identity::new(7, true), Identity::new(8, true));
        let marks = [lost.begin(boot(1, 1)), empty.begin(boot(9, 9))];
        assert_eq!(empty.judge(&marks[..1], false), Verdict::Replacement);
        assert_eq!(empty.judge(&marks, false), Verdict::Replacement);
        assert!(is_stale(&Identity::new(9, false), &marks));
        assert!(is_stale(&lost, &marks));
        assert!(!matches!(lost.judge(&marks, true), Verdict::Stale(_)));
    }

    #[test]
    fn late_report_of_a_peers_older_boot_does_not_replace_the_newer_one() {
        let (mut own, mut peer) = (Identity::new(1, true), Identity::new(2, true));
        let (old, new) = (peer.begin(boot(1, 1)), peer.begin(boot(2, 2)));
        assert!(own.observe(PEER, new));
        assert!(!own.observe(PEER, old));
        assert_eq!(own.marks_of(PEER), [new]);
    }

    #[test]
    fn identity_file_round_trips_and_parse_errors_name_the_line() {
        let mut identity = Identity::new(0xfeed, false);
        identity.begin(boot(5, u64::MAX));
        identity.tick();
        for disk in 0..10 {
            identity.observe(PEER, Identity::new(disk, true).begin(boot(disk, 3)));
        }
        identity.stale = Some("n2 has seen a later state of it".into());
        let text = identity.to_string();
        assert_eq!(text.parse(), Ok(identity.clone()));
        assert_eq!(text.replace('\n', "\r\n").parse(), Ok(identity));
        assert_eq!(
            text.replace("boot 5", "boot x").parse::<Identity>(),
            Err("line 2 is malformed".into())
        );
        assert!("".parse::<Identity>().is_err());
    }

    #[test]
    fn only_the_latest_disks_of_a_peer_are_remembered() {
        let mut own = Identity::new(99, true);
        assert!(!own.knows_peers());
        let marks = Vec::from_iter((0..9).map(|disk| Identity::new(disk, true).begin(boot(1, 1))));
        assert!(marks.iter().all(|&mark| own.observe(PEER, mark)) && own.knows_peers());
        let known = own.marks_of(PEER);
        assert_eq!(known, &marks[9 - DISKS_MAX..]);
        assert_eq!([0, 8].map(|it| marks[it].is_among(known)), [Some(false), Some(true)]);
        assert_eq!([&[], &marks[..1]].map(|it| marks[0].is_among(it)), [None, Some(true)]);
    }

    #[test]
    fn full_history_still_detects_an_old_copy() {
        let mut own = Identity::new(7, true);
        let twin = own.clone().begin(boot(1, 9));
        (1..=BOOTS_MAX as u64).for_each(|it| _ = own.begin(boot(it, 1)));
        assert!(is_stale(&own, &[twin]) && is_stale(&own, &[own.clone().tick().unwrap()]));
    }
}
