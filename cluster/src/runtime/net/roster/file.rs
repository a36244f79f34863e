//! Stores a server's roster in its directory.
//!
//! The file exists only once the roster has changed. It is text, with one item per line:
//!
//! ```text
//! joined                        only if the entries with version 0 came from another node
//! node 1 0 10.0.0.1:7001        id, version and address; version 0 is the configuration of the last start
//! node 4 2 db-4:7001
//! forgotten 3 1 10.0.0.3:7001
//! ```

use std::path::Path;
use std::str::FromStr;

use super::entries::{Entry, Roster};
use crate::NodeId;
use crate::net::identity::data_dir::{self, DataDirError};

const FILE: &str = "roster";
/// The read limit in bytes, which is sufficient for the largest roster.
const LENGTH_MAX: u64 = 1 << 21;

/// A roster, split into the server's configuration and the changes that override it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RosterFile {
    /// Whether the server was started with [`join`](crate::net::Builder::join).
    pub(crate) has_joined: bool,
    pub(crate) configured: Roster,
    pub(crate) changes: Roster,
}

impl RosterFile {
    pub(crate) fn roster(&self) -> Roster {
        self.configured.clone().merged(&self.changes)
    }

    /// Returns the state for a start with the nodes `given`. `joiner` is this node if it is started with seeds.
    ///
    /// A stored change overrides an address that is the same as in the last start. An address that the operator has
    /// edited since then overrides the change, and becomes a change itself so that peers do not revert it. A
    /// forgotten node stays forgotten.
    pub(crate) fn restarted(mut self, given: Roster, joiner: Option<NodeId>) -> Self {
        let joins = joiner.is_some();
        for (id, address) in given.nodes() {
            // After a join, a first list of nodes may be outdated. A first address to advertise is deliberate.
            let counts_if_new = !self.has_joined || joiner == Some(id);
            let is_edited = self.configured.address(id).map_or(counts_if_new, |it| *it != address);
            if is_edited && address.is_connectable() && self.changes.address(id).is_some() {
                self.changes.change(id, address, false);
            }
        }
        let configured = if joins { given.merged(&self.configured) } else { given };
        Self { has_joined: joins, configured, changes: self.changes }
    }

    /// Creates the state of a server that joins with the nodes `given`, and has fetched `roster`.
    pub(crate) fn joined(given: Roster, roster: &Roster) -> Self {
        let unchanged = Roster::configured(roster.nodes().filter(|it| roster.version(it.0) == 0));
        Self { has_joined: true, configured: given.merged(&unchanged), changes: roster.changes() }
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        data_dir::parse(directory, FILE, LENGTH_MAX)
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

    /// Replaces the file durably. Does nothing if the roster has never changed.
    pub(crate) fn write(&self, directory: &Path) -> Result<(), DataDirError> {
        if !self.changes.has_changes() {
            return Ok(());
        }
        let mut text = String::from(if self.has_joined { "joined\n" } else { "" });
        for (id, entry) in self.configured.entries().chain(self.changes.entries()) {
            let kind = if entry.is_forgotten { "forgotten" } else { "node" };
            text += &format!("{kind} {} {} {}\n", id.get(), entry.version, entry.address);
        }
        data_dir::replace(directory, FILE, &text)
    }
}

impl FromStr for RosterFile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut stored = Self::default();
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            stored.parse_line(line).ok_or_else(|| format!("line {number} is malformed"))?;
        }
        // A node that joined would otherwise take an emptied file for a cluster without other nodes.
        match stored.changes.has_changes() {
            true => Ok(stored),
            false => Err("the file is truncated".to_owned()),
        }
    }
}
