//! Refuses a start whose [configured voters](crate::Node::configured_voters) could outvote the recorded ones.
//!
//! The peers refuse a node with other voters, but nodes with the same wrong list accept each other, and a node that lists
//! only itself needs no peer. The file `voters` therefore has the ids of the last accepted list, separated by spaces.
//!
//! The new list of a node with data is [provisional](Provisional) until the node knows a leader under it. Otherwise, a
//! minority could get from any list to any other, one id at a time, and a later majority could miss the last epoch.
//!
//! These checks end once the node [has stored its voters](crate::Node::has_stored_voters).
//!
//! Earlier releases did not write the file. A [sole voter](SoleVoter) without it therefore waits for former peers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::data_dir::{self, DataDirError};
use crate::net::address::Address;
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::{Members, NodeId};

const FILE: &str = "voters";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 16;

/// The contents of the file if the previous voters are unknown, but included other nodes.
const SEVERAL: &str = "several";

enum Stored {
    Ids(Members),
    Several,
}

impl FromStr for Stored {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim() == SEVERAL {
            return Ok(Self::Several);
        }
        let words = text.split_whitespace();
        let ids =
            words.map(|it| it.parse().map(NodeId::new).map_err(|_| format!("{it:?} is no id")));
        Members::new(ids.collect::<Result<Vec<_>, _>>()?)
            .map(Self::Ids)
            .map_err(|it| it.to_string())
    }
}

/// Deletes the recorded voters in `directory`.
pub(crate) fn forget(directory: &Path) -> Result<(), DataDirError> {
    data_dir::remove(directory, FILE)
}

/// The facts about a directory that determine whether its previous voters count.
pub(crate) struct KnownPeers<'a> {
    /// Whether the node has not been part of a cluster yet.
    pub(crate) is_new: bool,
    /// Whether the directory has the lineage of a cluster, but no records.
    pub(crate) has_lost_records: bool,
    pub(crate) roster: &'a RosterFile,
    /// Returns `true` for the node itself, and for the peers that it has met.
    pub(crate) has_met: &'a dyn Fn(NodeId) -> bool,
}

impl KnownPeers<'_> {
    /// Returns `true` if the stored roster shows that an earlier start listed current nodes besides `voters`.
    fn lists_other_founders(&self, voters: &Members) -> bool {
        let RosterFile { configured, changes, .. } = self.roster;
        configured.nodes().any(|(id, _)| !voters.contains(id) && !changes.is_forgotten(id))
            && changes.has_changes()
    }

    /// Returns `true` if the roster's changes or the `stored` voters have nodes besides `voters`.
    fn has_had_peers(&self, stored: Option<&Stored>, voters: &Members) -> bool {
        self.roster.changes.entries().any(|(id, _)| !voters.contains(id))
            || stored.is_some_and(|it| !matches!(it, Stored::Ids(ids) if ids == voters))
    }

    /// Returns `true` if `next` only replaces ids that the node has never met, with at most one other such id.
    fn corrects(&self, previous: &Members, next: &Members) -> bool {
        next.count() <= previous.count()
            && !difference(previous, next).any(self.has_met)
            && difference(next, previous).filter(|&it| !(self.has_met)(it)).count() <= 1
    }
}

fn difference(these: &Members, those: &Members) -> impl Iterator<Item = NodeId> {
    these.iter().filter(|&it| !those.contains(it))
}

/// Returns `true` if the majorities of the lists intersect. Two nodes that each drop the other one would both lead, however.
fn is_adjacent(previous: &Members, next: &Members) -> bool {
    difference(previous, next).chain(difference(next, previous)).count() == 1 && next.count() > 1
}

/// The step that remains before the voters of a start are recorded.
#[derive(Debug)]
pub(crate) enum Pending {
    Sole(SoleVoter),
    Provisional(Provisional),
}

/// Voters that the other nodes may yet refuse.
#[derive(Debug)]
pub(crate) struct Provisional {
    directory: PathBuf,
    voters: Members,
}

impl Provisional {
    /// Checks that the running peers with the `rosters` cannot elect another leader. Each of them may have added or omitted
    /// an id too.
    pub(crate) fn check_peers<'a>(
        &self,
        rosters: impl IntoIterator<Item = (&'a Address, &'a Roster)>,
    ) -> Result<(), DataDirError> {
        for (address, roster) in rosters.into_iter().filter(|it| !it.1.has_changes()) {
            let Ok(theirs) = roster.members(None) else { continue };
            let all = self.voters.count() + difference(&theirs, &self.voters).count();
            if self.voters.majority() + theirs.majority() <= all {
                let found =
                    format!("a cluster whose node at {address} lists {:?}", theirs.as_slice());
                let expected = format!(
                    "a list that differs by one id, because {:?} could elect a second leader: correct the options \
                     of this node, or stop that node",
                    self.voters.as_slice()
                );
                return Err(DataDirError::Foreign {
                    path: self.directory.clone(),
                    found,
                    expected,
                });
            }
        }
        Ok(())
    }

    /// Records the voters, and returns `true`, if a majority of them `has_accepted` this node's settings.
    pub(crate) fn settle(
        &self,
        has_accepted: impl Fn(NodeId) -> bool,
    ) -> Result<bool, DataDirError> {
        if self.voters.iter().filter(|&it| has_accepted(it)).count() < self.voters.majority() {
            return Ok(false);
        }
        store(&self.directory, &self.voters).map(|()| true)
    }
}

/// A node with data that lists only itself, and has no record of its previous voters.
#[derive(Debug)]
pub(crate) struct SoleVoter {
    directory: PathBuf,
    voters: Members,
}

impl SoleVoter {
    /// Records the voters, unless there are `callers` that regard the node as their peer.
    pub(crate) fn finish(self, callers: &BTreeSet<NodeId>) -> Result<(), DataDirError> {
        if callers.is_empty() {
            return store(&self.directory, &self.voters);
        }
        // The refusal must last, or the service manager would start this node during the next partition.
        data_dir::replace(&self.directory, FILE, SEVERAL)?;
        Err(refusal(&self.directory, &Stored::Several, &self.voters))
    }
}

/// Records `voters` for the next start, or returns the step that must precede this.
///
/// # Errors
/// Fails without effect if they and the previous voters could each elect a leader.
pub(crate) fn replace(
    directory: &Path,
    voters: &Members,
    known: &KnownPeers<'_>,
) -> Result<Option<Pending>, DataDirError> {
    let is_sole = voters.count() == 1;
    let stored = data_dir::parse(directory, FILE, LENGTH_MAX)?;
    if is_sole && known.has_lost_records && known.has_had_peers(stored.as_ref(), voters) {
        let found = "a cluster with further nodes, but has no journal".to_owned();
        let expected = "a journal, because a node that lists only itself would elect a second leader: empty it, and \
            start the node with `--join`";
        let (path, expected) = (directory.to_owned(), expected.to_owned());
        return Err(DataDirError::Foreign { path, found, expected });
    }
    match &stored {
        Some(Stored::Ids(previous)) if previous == voters => Ok(None),
        _ if known.is_new => store(directory, voters).map(|()| None),
        Some(stored @ Stored::Ids(previous))
            if !known.corrects(previous, voters) && !is_adjacent(previous, voters) =>
        {
            Err(refusal(directory, stored, voters))
        }
        Some(stored @ Stored::Several) if is_sole => Err(refusal(directory, stored, voters)),
        None if is_sole && known.lists_other_founders(voters) => {
            Err(refusal(directory, &Stored::Several, voters))
        }
        None if is_sole && !known.roster.changes.has_changes() => {
            Ok(Some(Pending::Sole(SoleVoter {
                directory: directory.to_owned(),
                voters: voters.clone(),
            })))
        }
        _ => {
            let (directory, voters) = (directory.to_owned(), voters.clone());
            Ok(Some(Pending::Provisional(Provisional { directory, voters })))
        }
    }
}

fn store(directory: &Path, voters: &Members) -> Result<(), DataDirError> {
    let ids = Vec::from_iter(voters.iter().map(|it| it.get().to_string()));
    data_dir::replace(directory, FILE, &(ids.join(" ") + "\n"))
}

fn refusal(directory: &Path, previous: &Stored, voters: &Members) -> DataDirError {
    let found = match previous {
        Stored::Ids(ids) => format!("a cluster with the voters {:?}", ids.as_slice()),
        Stored::Several => "a cluster with further voters".to_owned(),
    };
    let expected = format!(
        "these ids among the nodes, because {:?} could elect a second leader: correct the options of this node, \
         stop and empty any new node that has this list, and change the voters with `members`, or by one id after each election. \
         To accept repeated epochs instead, stop all nodes, and delete {}{}",
        voters.as_slice(),
        directory.join(FILE).display(),
        if voters.count() == 1 { " and any file `roster` beside it" } else { "" }
    );
    DataDirError::Foreign { path: directory.to_owned(), found, expected }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Converts each digit of `ids` to a node.
    fn members(ids: &str) -> Members {
        Members::new(ids.chars().map(|it| NodeId::new(it.to_digit(10).unwrap()))).unwrap()
    }

    /// `met` has the ids of the known peers, or is `new` or `lost` for a node without records.
    /// `change` is a changed id, which is negative if it was forgotten.
    fn start(
        directory: &Path,
        ids: &str,
        met: &str,
        change: i32,
    ) -> Result<Option<Pending>, DataDirError> {
        let mut roster = RosterFile::default();
        if change != 0 {
            roster.changes.change(
                NodeId::new(change.unsigned_abs()),
                "db:1".parse().unwrap(),
                change < 0,
            );
        }
        let has_met = &|id: NodeId| met.contains(&id.get().to_string());
        replace(
            directory,
            &members(ids),
            &KnownPeers {
                is_new: ["new", "lost"].contains(&met),
                has_lost_records: met == "lost",
                roster: &roster,
                has_met,
            },
        )
    }

    #[test]
    fn start_is_refused_only_if_both_lists_could_elect_a_leader() {
        for (previous, next, met, change, is_accepted) in [
            ("123", "1", "2", 0, false),
            ("123", "1", "2", 2, false),
            ("123", "1", "2", 4, false),
            ("12", "1", "2", 0, false),
            ("12345", "123", "2345", 0, false),
            ("123", "12345", "23", 0, false),
            ("123", "12345", "2345", 0, false),
            ("127", "12345", "2345", 0, false),
            ("123", "124", "23", 0, false),
            ("1", "123", "", 0, false),
            ("123", "12", "23", 0, true),
            ("123", "1234", "23", 0, true),
            ("12", "1", "", 0, true),
            ("127", "123", "23", 0, true),
            ("1235", "1234", "23", 0, true),
            ("12378", "12345", "23", 0, false),
            ("178", "123", "new", 0, true),
            ("123", "1", "23", -3, false),
            ("123", "1", "new", 0, true),
            ("123", "1", "lost", 0, false),
            ("1", "1", "lost", 1, true),
            ("1", "12", "2", 2, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let start = |ids| start(directory.path(), ids, met, change);
            store(directory.path(), &members(previous)).unwrap();
            for _ in 0..2 {
                assert_eq!(start(next).is_ok(), is_accepted, "from {previous} to {next}");
            }
            assert!(change == 0 || start(previous).is_ok(), "back from {next} to {previous}");
            std::fs::remove_file(directory.path().join(FILE)).unwrap();
            start(next).unwrap();
        }
    }

    #[test]
    fn sole_founder_needs_its_journal_once_another_node_has_joined() {
        let directory = tempfile::tempdir().unwrap();
        store(directory.path(), &members("1")).unwrap();
        assert!(start(directory.path(), "1", "lost", 0).is_ok());
        let error = start(directory.path(), "1", "lost", 2).unwrap_err();
        assert!(error.to_string().contains("`--join`"), "{error}");
    }

    #[test]
    fn sole_voter_without_the_file_is_refused_for_good_if_a_peer_connects() {
        for callers in [BTreeSet::new(), [NodeId::new(2)].into()] {
            let directory = tempfile::tempdir().unwrap();
            let start = |ids| start(directory.path(), ids, "23", 0);
            assert!(start("1").unwrap().is_some());
            let Some(Pending::Sole(sole)) = start("1").unwrap() else {
                panic!("an interrupted check is repeated")
            };
            assert_eq!(sole.finish(&callers).is_ok(), callers.is_empty());
            assert_eq!(start("1").ok().map(|it| it.is_none()), callers.is_empty().then_some(true));
            assert_eq!(start("123").is_ok(), !callers.is_empty());
        }
    }

    #[test]
    fn list_shrinks_again_only_after_a_majority_has_accepted_it() {
        for (accepting, is_recorded) in [("12", false), ("125", false), ("124", true)] {
            let directory = tempfile::tempdir().unwrap();
            let start = |ids| start(directory.path(), ids, "2345", 0);
            store(directory.path(), &members("12345")).unwrap();
            let Some(Pending::Provisional(list)) = start("1234").unwrap() else {
                panic!("the list is recorded")
            };
            assert_eq!(list.settle(|id| members(accepting).contains(id)).unwrap(), is_recorded);
            assert_eq!(start("123").is_ok(), is_recorded, "{accepting} accept");
            assert!(start("12345").is_ok());
        }
    }

    #[test]
    fn short_list_in_the_first_start_after_an_upgrade_can_be_corrected() {
        let directory = tempfile::tempdir().unwrap();
        for ids in ["123", "12345"] {
            let pending = start(directory.path(), ids, "2345", 0).unwrap();
            assert!(matches!(pending, Some(Pending::Provisional(_))), "{ids}");
        }
    }

    #[test]
    fn edited_list_must_share_a_majority_with_the_lists_of_running_peers() {
        let address: Address = "db:1".parse().unwrap();
        for (own, theirs, is_accepted) in [
            ("123", "1234", true),
            ("12345", "123", false),
            ("123", "12345", false),
            ("1235", "1234", true),
        ] {
            let list = Provisional { directory: PathBuf::new(), voters: members(own) };
            let mut roster =
                Roster::configured(members(theirs).iter().map(|id| (id, address.clone())));
            assert_eq!(
                list.check_peers([(&address, &roster)]).is_ok(),
                is_accepted,
                "{own} and {theirs}"
            );
            roster.change(NodeId::new(1), address.clone(), false);
            assert!(list.check_peers([(&address, &roster)]).is_ok(), "spares may be listed");
        }
    }

    #[test]
    fn malformed_file_is_named() {
        let directory = tempfile::tempdir().unwrap();
        for text in ["", "1 x", "1 1"] {
            std::fs::write(directory.path().join(FILE), text).unwrap();
            let error = start(directory.path(), "1", "", 0).unwrap_err();
            assert!(error.to_string().contains(FILE), "{text:?}");
        }
    }
}
