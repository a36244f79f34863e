//! Stores a server's roster in its directory.
//!
//! The file exists only once the roster has changed. It is text, with one item per line:
//!
//! ```text
//! joined                        only if the node has ever started without its own list of peers
//! node 1 0 10.0.0.1:7001        id, version and address
//! node 4 2 db-4:7001
//! forgotten 3 1 10.0.0.3:7001
//! ```
//! The entries with version 0 are the configuration of the last start. If that list may be incomplete, or if the node has
//! joined, they also include earlier entries that the list omits.
//!
//! The file `lost` has the same format, and holds the entries of the ids that a recovery has declared lost. Every start
//! merges it into the roster. Even if an operator deletes the file `roster`, the lost nodes therefore stay forgotten, and
//! a new node with such an id does not pass for the lost one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;

use super::entries::{Entry, RECOVERY_LEAP, Roster};
use crate::NodeId;
use crate::net::identity::data_dir::{self, DataDir, DataDirError};
use crate::net::mutants::{Bug, Planted};

const FILE: &str = "roster";
const LOST_FILE: &str = "lost";
/// Exists from a recovery until the node has found that the lost nodes do not serve. It names such a node otherwise.
pub(crate) const RECOVERING_FILE: &str = "recovering";
/// The read limit in bytes, which is sufficient for the largest roster.
const LENGTH_MAX: u64 = 1 << 21;

/// A roster, split into the server's configuration and the changes that override it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RosterFile {
    /// Whether the server was ever started with [`join`](crate::net::Builder::join), and without its own list of peers.
    pub(crate) has_joined: bool,
    pub(crate) configured: Roster,
    pub(crate) changes: Roster,
    /// Further addresses to try for peers, each with the version of the change that it contradicts. They are not stored.
    pub(crate) edited: Roster,
    /// Like `edited`, for the unedited addresses that a node tries after its own move.
    pub(crate) former: Roster,
}

impl RosterFile {
    pub(crate) fn roster(&self) -> Roster {
        self.configured.clone().merged(&self.changes)
    }

    /// Returns the state for a start of the node `here` with the nodes `given`. `joins` is `true` if it has seeds.
    ///
    /// A stored change overrides an address that is the same as in the last start. If the operator has edited the node's
    /// own address since then, that address becomes a change itself. An edited address of a peer may be mistyped, so
    /// this node only tries it in turn with the stored address. A node that has moved also tries the unedited
    /// addresses, because its peers may have returned to them at the same time. A forgotten node stays forgotten.
    pub(crate) fn restarted(mut self, here: NodeId, mut given: Roster, joins: bool) -> Self {
        let moves = given.address(here).is_some_and(|new| {
            self.configured.address(here).is_some_and(|old| new != old)
                || self.changes.address(here) == Some(new)
        });
        for (id, address) in given.clone().nodes().filter(|(_, address)| address.is_connectable()) {
            // A recovery may not know the address of a lost node. Its placeholder is less than every address.
            if let Some(lost) = self.changes.get(id).filter(|it| !it.address.is_connectable()) {
                self.changes.insert(id, Entry { address: address.clone(), ..lost.clone() });
            }
            // After a join, a first list of nodes may be outdated, so it must not move this node. A first address to
            // advertise is deliberate.
            let counts_if_new = id != here || !self.has_joined || joins;
            let is_edited = self.configured.address(id).map_or(counts_if_new, |it| *it != address);
            let Some(stored) = self.changes.address(id).filter(|it| **it != address).cloned()
            else {
                continue;
            };
            let entry =
                |address| Entry { version: self.changes.version(id), is_forgotten: false, address };
            if !is_edited {
                if moves {
                    self.former.insert(id, entry(address));
                }
            } else if id == here || Planted::ambient().is(Bug::SpreadsEditedAddresses) {
                self.changes.change(id, address, false);
            } else {
                self.edited.insert(id, entry(address));
                // The address also counts as edited in later starts, until the peer has confirmed it.
                given.insert(id, Entry { version: 0, is_forgotten: false, address: stored });
            }
        }
        let is_alone = given.nodes().all(|it| it.0 == here);
        let has_joined = self.has_joined || joins && is_alone;
        // With seeds or without peers, the list may be incomplete, and a node that has joined has no other record of the
        // founders. A stored entry stays unless a peer's address shows that its id was mistyped.
        let is_given = |address: &_| given.nodes().any(|it| it.0 != here && it.1 == *address);
        let keeps = joins || is_alone || has_joined;
        let kept =
            Roster::configured(self.configured.nodes().filter(|it| keeps && !is_given(&it.1)));
        Self { has_joined, configured: given.merged(&kept), ..self }
    }

    /// Removes the configured entries `ids`. Takes the ids that the rosters `others` have for their addresses instead,
    /// because the typing error has displaced those entries.
    pub(crate) fn drop_mistyped<'a>(
        &mut self,
        ids: &BTreeSet<NodeId>,
        others: impl Iterator<Item = &'a Roster>,
    ) {
        let (dropped, kept): (Vec<_>, _) =
            self.configured.nodes().partition(|it| ids.contains(&it.0));
        self.configured = Roster::configured(kept);
        let listed =
            Vec::from_iter(others.flat_map(|it| it.nodes().filter(|node| it.version(node.0) == 0)));
        for (_, address) in dropped {
            let roster = self.roster();
            let displaced = listed.iter().find(|it| it.1 == address && roster.get(it.0).is_none());
            if roster.nodes().all(|it| it.1 != address) {
                self.configured =
                    Roster::configured(self.configured.nodes().chain(displaced.cloned()));
            }
        }
    }

    /// Lets the node also try the addresses in `other` that differ from the known ones.
    pub(crate) fn also_try(&mut self, other: &Roster) {
        let known = self.roster();
        for (id, address) in other.nodes().filter(|it| known.address(it.0) != Some(&it.1)) {
            if self.edited.get(id).is_none() {
                let version = known.version(id);
                self.edited.insert(id, Entry { version, is_forgotten: false, address });
            }
        }
    }

    /// Creates the state of a server that joins with the nodes `given`, and has fetched `roster`.
    pub(crate) fn joined(given: Roster, roster: &Roster) -> Self {
        let unchanged = Roster::configured(roster.nodes().filter(|it| roster.version(it.0) == 0));
        Self {
            has_joined: true,
            configured: given.merged(&unchanged),
            changes: roster.changes(),
            ..Self::default()
        }
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        let stored: Option<Self> = data_dir::parse(directory, FILE, LENGTH_MAX)?;
        let Some(lost) = data_dir::parse::<Self>(directory, LOST_FILE, LENGTH_MAX)? else {
            return Ok(stored);
        };
        let stored = stored.unwrap_or_default();
        Ok(Some(Self { changes: stored.changes.merged(&lost.changes), ..stored }))
    }

    fn parse_line(&mut self, line: &str) -> Option<()> {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["joined"] => self.has_joined = true,
            [kind @ ("node" | "forgotten"), id, version, address] => {
                let (version, address) = (version.parse().ok()?, address.parse().ok()?);
                let entry = Entry { version, is_forgotten: kind == "forgotten", address };
                let part = if version == 0 { &mut self.configured } else { &mut self.changes };
                part.insert(NodeId::new(id.parse().ok()?), entry);
            }
            [] => {}
            _ => return None,
        }
        Some(())
    }

    /// Replaces the files durably. Does nothing if the roster has never changed.
    pub(crate) fn write(&self, directory: &Path) -> Result<(), DataDirError> {
        self.write_as(directory, FILE)?;
        Self { changes: self.changes.ever_lost(), ..Self::default() }.write_as(directory, LOST_FILE)
    }

    fn write_as(&self, directory: &Path, name: &str) -> Result<(), DataDirError> {
        if !self.changes.has_changes() {
            return Ok(());
        }
        let mut text = String::from(if self.has_joined { "joined\n" } else { "" });
        for (id, entry) in self.configured.entries().chain(self.changes.entries()) {
            let kind = if entry.is_forgotten { "forgotten" } else { "node" };
            text += &format!("{kind} {} {} {}\n", id.get(), entry.version, entry.address);
        }
        data_dir::replace(directory, name, &text)
    }
}

/// Makes the stopped node in `directory` forget every node except `survivors`, and calls `recover` to do the same in the
/// protocol's records. `nodes` must include all nodes that the cluster was founded with.
///
/// The other survivors learn of this when they connect. So does a lost node that returns, which then goes down, and
/// refuses to start in its directory again. If the lost nodes still serve when the node next starts, the node refuses to start.
///
/// # Errors
/// Fails without effect if the directory is in use, is a journal or cannot be read. After any other error, the nodes may
/// stay forgotten, because `recover` may have taken effect. Therefore, validate the recovery before this call.
pub fn forget_lost<T, E: From<DataDirError>>(
    directory: impl AsRef<Path>,
    nodes: &[NodeId],
    survivors: &[NodeId],
    recover: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let directory = directory.as_ref();
    data_dir::check_not_journal(directory)?;
    let _lock = DataDir::enter(directory)?;
    let roster = RosterFile::read(directory)?.unwrap_or_default().roster();
    // The lost nodes may have made changes that no survivor has received. The time exceeds their versions.
    let leap = platform::unix_time().as_secs().max(2 * RECOVERY_LEAP);
    let mut lost = RosterFile::default();
    for (id, entry) in roster.ever_lost().entries().filter(|it| !it.1.is_forgotten) {
        lost.changes.insert(id, entry.clone());
    }
    for id in roster
        .entries()
        .map(|(id, _)| id)
        .chain(nodes.iter().copied())
        .filter(|id| !survivors.contains(id))
    {
        let address =
            roster.get(id).map_or(SocketAddr::from(([0; 4], 0)).into(), |it| it.address.clone());
        let version = roster.version(id).saturating_add(leap);
        lost.changes.insert(id, Entry { version, is_forgotten: true, address });
    }
    // The marker comes first. Otherwise, a node could dismiss the lost nodes without checking that they do not serve.
    data_dir::create_marker(directory, RECOVERING_FILE)?;
    // If the process dies before `recover` is done, the survivors wait for a majority, and the operator tries again.
    match lost.changes.has_changes() && !Planted::ambient().is(Bug::RecoversWithoutForgetting) {
        true => lost.write_as(directory, LOST_FILE)?,
        false => data_dir::remove(directory, LOST_FILE)?,
    }
    let output = recover()?;
    data_dir::replace(directory, RECOVERING_FILE, "")?;
    Ok(output)
}

impl FromStr for RosterFile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut stored = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            stored.parse_line(line).ok_or_else(|| format!("line {number} is malformed"))?;
        }
        // A node that joined would otherwise take an emptied file for a cluster without other nodes.
        match stored.changes.has_changes() {
            true => Ok(stored),
            false => Err("the file is truncated".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_edited_address_competes_with_a_stored_change() {
        let id = NodeId::new(1);
        for (before, here, joins, listed, is_tried) in [
            ("node 1 0 given:1", 1, false, "stored:1", false),
            ("node 1 0 given:1", 2, false, "stored:1", false),
            ("node 1 0 old:1", 1, false, "given:1", false),
            ("node 1 0 old:1", 2, false, "stored:1", true),
            ("", 1, false, "given:1", false),
            ("joined", 1, true, "given:1", false),
            ("joined", 1, false, "stored:1", false),
            ("joined", 2, true, "stored:1", true),
            ("joined", 2, false, "stored:1", true),
        ] {
            let file: RosterFile = format!("{before}\nnode 1 1 stored:1").parse().unwrap();
            let given = Roster::configured([(id, "given:1".parse().unwrap())]);
            let file = file.restarted(NodeId::new(here), given, joins);
            let address = file.roster().address(id).unwrap().to_string();
            let found = (&*address, file.edited.has_changes(), file.has_joined);
            assert_eq!(found, (listed, is_tried, before == "joined"), "{before:?} on n{here}");
        }
    }

    #[test]
    fn node_that_moves_tries_the_unedited_address_of_a_moved_peer() {
        let peer = "node 1 0 a:2\nnode 2 0 b:1\nnode 2 1 b:2";
        for (change, own, expected) in [("", "a:2", None), ("node 1 1 a:2", "a:1", Some("b:1"))] {
            let stored: RosterFile = format!("{peer}\n{change}").parse().unwrap();
            let given = [(1, own), (2, "b:1")].map(|it| (NodeId::new(it.0), it.1.parse().unwrap()));
            let mut file = stored;
            for start in 1..=2 {
                file = file.restarted(NodeId::new(1), Roster::configured(given.clone()), false);
                let tried = std::mem::take(&mut file.former).address(NodeId::new(2)).cloned();
                assert_eq!(tried.map(|it| it.to_string()).as_deref(), expected, "start {start}");
            }
        }
    }

    #[test]
    fn list_beside_seeds_corrects_stored_entries_and_drops_no_node() {
        let file = |text: &str| format!("{text}\nnode 1 1 a:1").parse::<RosterFile>().unwrap();
        let stored = file("node 2 0 typo:1\nnode 9 0 c:1\nnode 4 0 d:1");
        let given = file("node 2 0 b:1\nnode 3 0 c:1").configured;
        let restarted = stored.restarted(NodeId::new(1), given, true);
        assert_eq!(restarted.roster(), file("node 2 0 b:1\nnode 3 0 c:1\nnode 4 0 d:1").roster());
        assert!(!restarted.has_joined, "the next start must read the list too");
    }

    #[test]
    fn reused_id_of_a_lost_node_keeps_its_version_without_the_roster() {
        let (directory, ids) = (tempfile::tempdir().unwrap(), [1, 2, 3].map(NodeId::new));
        let directory = directory.path();
        let recover = |kept| forget_lost(directory, &ids, kept, || Ok::<_, DataDirError>(()));
        let read = || RosterFile::read(directory).unwrap().unwrap();
        recover(&ids[..1]).unwrap();
        let mut file = read();
        file.changes.change(ids[1], "new:1".parse().unwrap(), false);
        file.write(directory).unwrap();
        recover(&ids[..2]).unwrap();
        data_dir::remove(directory, FILE).unwrap();
        assert_eq!(read().roster().get(ids[1]), file.changes.get(ids[1]));
        assert!(read().roster().is_forgotten(ids[2]));
    }

    #[test]
    fn list_without_peers_drops_no_node() {
        let (here, stored): (_, RosterFile) =
            (NodeId::new(1), "joined\nnode 1 1 a:1\nnode 2 0 b:1".parse().unwrap());
        let given = Roster::configured([(here, "a:1".parse().unwrap())]);
        let restart = |file: RosterFile, joins| file.restarted(here, given.clone(), joins);
        assert_eq!(
            [false, false, true].into_iter().fold(stored.clone(), restart).roster(),
            stored.roster()
        );
    }

    #[test]
    fn node_that_has_joined_keeps_the_founders_that_a_list_omits() {
        let file = |text: &str| format!("{text}\nnode 1 1 a:1").parse::<RosterFile>().unwrap();
        let given = file("node 9 0 typo:1").configured;
        let restart = |file: RosterFile| file.restarted(NodeId::new(1), given.clone(), false);
        let restarted = restart(restart(file("joined\nnode 2 0 b:1")));
        assert_eq!(restarted.roster(), file("node 2 0 b:1\nnode 9 0 typo:1").roster());
    }

    #[test]
    fn mistyped_id_gives_way_to_the_founder_at_its_address() {
        let file = |text: &str| format!("{text}\nnode 1 1 a:1").parse::<RosterFile>().unwrap();
        let mut own = file("joined\nnode 7 0 b:1\nnode 8 0 typo:1\nnode 3 0 c:1");
        let theirs = file("node 2 0 b:1\nnode 3 0 typo:1\nnode 4 0 d:1").roster();
        own.drop_mistyped(&[7, 8].map(NodeId::new).into(), [&theirs, &theirs].into_iter());
        assert_eq!(own.roster(), file("node 2 0 b:1\nnode 3 0 c:1").roster());
    }

    #[test]
    fn joining_node_keeps_changed_and_configured_entries_apart() {
        let theirs: RosterFile = "node 1 0 a:1\nnode 2 1 b:1".parse().unwrap();
        let own = RosterFile::joined(Roster::default(), &theirs.roster());
        assert!(own.has_joined);
        assert_eq!((own.configured, own.changes), (theirs.configured, theirs.changes));
    }
}
