//! Checks, in the first start after a recovery, that the nodes that were declared lost do not serve.
//!
//! The server asks those nodes twice. The first round precedes its own connections, which would dissolve a healthy
//! cluster. The second round follows them while the node is paused, so that two recovered nodes that start at the same
//! moment find each other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::NodeId;
use crate::net::address::Address;
use crate::net::client::roster_client::RosterClient;
use crate::net::error::StartError;
use crate::net::identity::data_dir::{self, DataDirError};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RECOVERING_FILE;
use crate::net::transport::context::NetContext;

/// The time that a round waits for replies.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 10;

/// A check that has not passed yet.
pub(crate) struct Rivals {
    directory: PathBuf,
    here: NodeId,
    lost: Vec<Address>,
    net: Arc<NetContext>,
}

impl Rivals {
    /// Runs the first round, unless `directory` needs no check. `net` returns the context of a client.
    pub(crate) fn begin(
        directory: &Path,
        here: NodeId,
        roster: &Roster,
        net: impl FnOnce() -> Arc<NetContext>,
    ) -> Result<Option<Self>, StartError> {
        let Some(rival) = data_dir::read(directory, RECOVERING_FILE, LENGTH_MAX)? else {
            return Ok(None);
        };
        let check = Self { directory: directory.to_owned(), here, lost: lost(roster), net: net() };
        match rival.is_empty() {
            true => check.ask().map(|()| Some(check)),
            false => Err(check.refusal(&rival)),
        }
    }

    /// Runs the second round.
    pub(crate) fn finish(self) -> Result<(), StartError> {
        self.ask()?;
        Ok(data_dir::remove(&self.directory, RECOVERING_FILE)?)
    }

    fn ask(&self) -> Result<(), StartError> {
        let client = RosterClient::connect(&self.net, Some(self.here), &self.lost, TIMEOUT);
        let replies = client.map_err(|it| it.at_start("cannot ask the lost nodes"))?.fetch_all();
        let replies = replies.into_iter().map(|(index, roster)| (self.lost[index].clone(), roster));
        let Some(rival) = serving(&replies.collect()).map(Address::to_string) else {
            return Ok(());
        };
        // The refusal must last, or the service manager would start this node as soon as the rival restarts.
        data_dir::replace(&self.directory, RECOVERING_FILE, &rival)?;
        Err(self.refusal(&rival))
    }

    fn refusal(&self, rival: &str) -> StartError {
        let found = format!("a recovery whose lost nodes were still serving at {rival}");
        let expected = "a single cluster: to keep theirs, move it away and start the node with `--join`; to keep this \
            one, stop those nodes and run `recover` again";
        DataDirError::Foreign { path: self.directory.clone(), found, expected: expected.to_owned() }
            .into()
    }
}

/// Returns the addresses of the forgotten nodes, except those that a member now has.
fn lost(roster: &Roster) -> Vec<Address> {
    let forgotten = roster.entries().filter(|it| it.1.is_forgotten).map(|it| it.1.address.clone());
    let is_lost =
        |address: &Address| address.is_connectable() && roster.nodes().all(|it| it.1 != *address);
    forgotten.filter(is_lost).collect()
}

/// Returns a node for which a majority of its own roster has replied.
fn serving(replies: &BTreeMap<Address, Roster>) -> Option<&Address> {
    let has_majority = |roster: &Roster| {
        2 * roster.nodes().filter(|it| replies.contains_key(&it.1)).count() > roster.nodes().count()
    };
    replies.iter().find(|it| has_majority(it.1)).map(|it| it.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u32) -> Address {
        format!("db-{host}:1").parse().unwrap()
    }

    #[test]
    fn member_at_the_address_of_a_forgotten_node_is_no_rival() {
        let mut roster = Roster::default();
        for (id, host, is_forgotten) in [(1, 1, false), (2, 2, true), (3, 3, true), (4, 2, false)] {
            roster.change(NodeId::new(id), at(host), is_forgotten);
        }
        assert_eq!(lost(&roster), [at(3)]);
    }

    #[test]
    fn lost_nodes_serve_only_with_a_majority_of_their_roster() {
        for (up, nodes, serves) in [(1, 1, true), (1, 2, false), (2, 5, false), (3, 5, true)] {
            let roster = Roster::configured((1..=nodes).map(|id| (NodeId::new(id), at(id))));
            let replies = (1..=up).map(|id| (at(id), roster.clone())).collect();
            assert_eq!(serving(&replies).is_some(), serves, "{up} of {nodes}");
        }
    }
}
