//! Checks, in the first start after a recovery, that the nodes that were declared lost do not serve.
//!
//! The server asks those nodes twice, and follows their rosters to the nodes that it does not know. The first round
//! precedes its own connections, which would dissolve a healthy cluster. The second round follows them while the node is
//! paused, so that two recovered nodes that start at the same moment find each other. A lost node that
//! [connects](super::unlisted) in between, but that neither round can reach, counts as serving.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::net::address::Address;
use crate::net::client::roster_client::RosterClient;
use crate::net::error::StartError;
use crate::net::identity::data_dir::{self, DataDirError};
use crate::net::mutants::{Bug, Planted};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RECOVERING_FILE;
use crate::net::transport::context::NetContext;
use crate::{DISK_REPLACED, LAST_INDEX, LAST_TERM, NON_VOTER, NodeId, VOTERS};

/// The number of times that a round asks the addresses that it has learned so far.
const HOPS: usize = 3;
/// The time that each of these steps waits for replies.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 10;
/// The number of nodes that a refusal names, which must fit into the file.
const NAMED_MAX: usize = 32;

type Gauges = Vec<(String, u64)>;

/// A check that has not passed yet.
pub(crate) struct Rivals {
    directory: PathBuf,
    here: NodeId,
    roster: Roster,
    net: Arc<NetContext>,
    planted: Planted,
    /// The replies of the first round. Another survivor may make these nodes exit before the second round.
    earlier: BTreeMap<Address, Roster>,
}

impl Rivals {
    /// Runs the first round, unless `directory` needs no check. `net` returns the context of a client.
    pub(crate) fn begin(
        directory: &Path,
        here: NodeId,
        roster: Roster,
        planted: Planted,
        net: impl FnOnce() -> Arc<NetContext>,
    ) -> Result<Option<Self>, StartError> {
        let Some(rival) = data_dir::read(directory, RECOVERING_FILE, LENGTH_MAX)? else {
            return Ok(None);
        };
        let (directory, earlier) = (directory.to_owned(), BTreeMap::new());
        let check = Self { directory, here, roster, net: net(), planted, earlier };
        match rival.is_empty() {
            true => check.ask(&BTreeSet::new()).map(|earlier| Some(Self { earlier, ..check })),
            false => Err(check.refusal(&rival)),
        }
    }

    /// Runs the second round.
    pub(crate) fn finish(self, callers: &BTreeSet<NodeId>) -> Result<(), StartError> {
        self.ask(callers)?;
        Ok(data_dir::remove(&self.directory, RECOVERING_FILE)?)
    }

    /// Runs a round, and returns its replies.
    fn ask(&self, callers: &BTreeSet<NodeId>) -> Result<BTreeMap<Address, Roster>, StartError> {
        let replies = self.fetch_rosters()?;
        let hidden = || {
            let is_silent =
                |id| [&self.earlier, &replies].iter().all(|it| !has_replied(id, &self.roster, it));
            let silent = callers.iter().filter(|&&id| is_silent(id)).take(NAMED_MAX);
            let silent = Vec::from_iter(silent.map(NodeId::to_string)).join(", ");
            (!silent.is_empty() && !self.planted.is(Bug::MissesUnknownRivals))
                .then(|| format!("an unknown address of {silent}"))
        };
        let rival =
            first_serving(&self.roster, &replies, |nodes| Ok(self.connect(nodes)?.fetch_gauges()))?;
        let Some(rival) = rival.or_else(hidden) else { return Ok(replies) };
        // The refusal must last, or the service manager would start this node as soon as the rival restarts.
        data_dir::replace(&self.directory, RECOVERING_FILE, &rival)?;
        Err(self.refusal(&rival))
    }

    fn connect(&self, addresses: &[Address]) -> Result<RosterClient, StartError> {
        RosterClient::connect(&self.net, Some(self.here), addresses, TIMEOUT)
            .map_err(|it| it.at_start("cannot ask the lost nodes"))
    }

    /// Returns the rosters of the running nodes, except for the survivors that list only survivors.
    fn fetch_rosters(&self) -> Result<BTreeMap<Address, Roster>, StartError> {
        let own = self.roster.address(self.here).cloned();
        let (mut tried, mut replies) = (BTreeSet::from_iter(own), BTreeMap::<_, Roster>::new());
        // A survivor may know nodes that have joined or moved while this node was down.
        let mut known = Vec::from_iter(self.roster.entries().map(|it| it.1.address.clone()));
        for _ in 0..if self.planted.is(Bug::MissesUnknownRivals) { 1 } else { HOPS } {
            known.retain(|it| it.is_connectable() && tried.insert(it.clone()));
            if known.is_empty() {
                break;
            }
            let new = self.connect(&known)?.fetch_all();
            replies.extend(new.into_iter().map(|(index, roster)| (known[index].clone(), roster)));
            known = replies.values().flat_map(Roster::nodes).map(|it| it.1).collect();
        }
        let lists_lost =
            |roster: &Roster| roster.nodes().any(|it| self.roster.address(it.0).is_none());
        replies.retain(|address, roster| !is_listed(&self.roster, address) || lists_lost(roster));
        Ok(replies)
    }

    fn refusal(&self, rival: &str) -> StartError {
        let found = format!("a recovery whose lost nodes were still serving at {rival}");
        let expected = "a single cluster: if `status` shows that they serve, move it away and start the node with \
            `--join`; to keep this one, stop those nodes and run `recover` again";
        DataDirError::Foreign { path: self.directory.clone(), found, expected: expected.to_owned() }
            .into()
    }
}

/// Returns the address of the first node that `own` lacks, and that [may serve](may_serve). `fetch_gauges` returns the
/// gauges of some nodes by their index.
fn first_serving(
    own: &Roster,
    replies: &BTreeMap<Address, Roster>,
    fetch_gauges: impl FnOnce(&[Address]) -> Result<BTreeMap<usize, Gauges>, StartError>,
) -> Result<Option<String>, StartError> {
    if replies.keys().all(|it| is_listed(own, it)) {
        return Ok(None);
    }
    let running = Vec::from_iter(replies.keys().cloned());
    let mut gauges = fetch_gauges(&running)?;
    let logs = running.into_iter().enumerate();
    let logs = logs.map(|(index, at)| (at, gauges.remove(&index).unwrap_or_default()));
    let logs = BTreeMap::from_iter(logs.filter(|it| may_vote(&it.1)));
    let rival = logs.keys().find(|&at| !is_listed(own, at) && may_serve(&replies[at], &logs));
    Ok(rival.map(Address::to_string))
}

/// Returns `false` for an empty node, a replacement without a vote, a learner, and a spare that knows of its removal.
fn may_vote(gauges: &Gauges) -> bool {
    gauge(gauges, LAST_INDEX) != Some(0)
        && [NON_VOTER, DISK_REPLACED].iter().all(|it| gauge(gauges, it).unwrap_or(0) == 0)
}

fn gauge(gauges: &Gauges, name: &str) -> Option<u64> {
    gauges.iter().find(|it| it.0 == name).map(|it| it.1)
}

fn is_listed(roster: &Roster, address: &Address) -> bool {
    roster.nodes().any(|it| it.1 == *address)
}

/// Returns `true` if there is a reply from an address that `own` or a reply has for the lost node `id`.
fn has_replied(id: NodeId, own: &Roster, replies: &BTreeMap<Address, Roster>) -> bool {
    let mut entries = replies.values().chain([own]).filter_map(|roster| roster.get(id));
    entries.any(|it| replies.contains_key(&it.address) && !is_listed(own, &it.address))
}

/// Returns `true` if enough nodes of `roster` run with `logs` for a majority of the voters. Those nodes may include
/// survivors. The latest log has the number of voters, because a removed node receives no further changes.
fn may_serve(roster: &Roster, logs: &BTreeMap<Address, Gauges>) -> bool {
    let running = Vec::from_iter(roster.nodes().filter_map(|it| logs.get(&it.1)));
    let latest = running.iter().max_by_key(|it| (gauge(it, LAST_TERM), gauge(it, LAST_INDEX)));
    let voters = latest.and_then(|it| gauge(it, VOTERS)).filter(|&it| it > 0);
    let listed = roster.nodes().count() as u64;
    2 * running.len() as u64 > voters.map_or(listed, |it| it.min(listed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u32) -> Address {
        format!("db-{host}:1").parse().unwrap()
    }

    #[test]
    fn caller_has_replied_if_any_roster_has_its_address() {
        let roster = |nodes: &[(u32, u32)]| {
            Roster::configured(nodes.iter().map(|it| (NodeId::new(it.0), at(it.1))))
        };
        let mut own = roster(&[(6, 6)]);
        [1, 2].into_iter().for_each(|id| own.change(NodeId::new(id), at(id), true));
        let replies = [(at(1), Roster::default()), (at(9), roster(&[(3, 9), (4, 4)]))].into();
        let found = [1, 2, 3, 4, 5].map(|id| has_replied(NodeId::new(id), &own, &replies));
        assert_eq!(found, [true, false, true, false, false]);
    }

    /// Returns `true` if node 1 finds a rival. Each of the `running` nodes has an id, a last index and a number of voters.
    fn has_rival(listed: u32, survivors: u32, running: &[(u32, u64, u64)]) -> bool {
        let roster = |count| Roster::configured((1..=count).map(|id| (NodeId::new(id), at(id))));
        let replies = running.iter().map(|it| (at(it.0), roster(listed))).collect();
        let gauges =
            running.iter().map(|it| vec![(LAST_INDEX.to_owned(), it.1), (VOTERS.to_owned(), it.2)]);
        first_serving(&roster(survivors), &replies, |_| Ok(gauges.enumerate().collect()))
            .unwrap()
            .is_some()
    }

    #[test]
    fn node_may_vote_unless_its_gauges_show_otherwise() {
        assert!(may_vote(&Gauges::new()), "the node has not replied, or runs an earlier release");
        for (name, votes, abstains) in
            [(LAST_INDEX, 1, 0), (NON_VOTER, 0, 1), (DISK_REPLACED, 0, 1)]
        {
            let found = [votes, abstains].map(|it| may_vote(&vec![(name.to_owned(), it)]));
            assert_eq!(found, [true, false], "{name}");
        }
    }

    #[test]
    fn lost_nodes_serve_only_with_logs_and_a_majority_of_the_latest_voters() {
        for (listed, survivors, running, serves, case) in [
            (3, 1, &[(2, 9, 3), (3, 9, 3)][..], true, "a lost majority"),
            (3, 2, &[(2, 9, 3), (3, 8, 3)], true, "a survivor and a lost node"),
            (3, 3, &[(2, 9, 3), (3, 9, 3)], false, "only survivors"),
            (3, 1, &[(2, 0, 3), (3, 9, 3)], false, "an empty replacement"),
            (5, 1, &[(2, 9, 5), (3, 9, 5)], false, "a minority"),
            (5, 1, &[(2, 9, 4), (3, 9, 4)], false, "half of the voters"),
            (4, 1, &[(2, 9, 3), (3, 9, 3)], true, "a stopped spare"),
            (4, 1, &[(2, 9, 0), (3, 9, 0)], false, "half of the nodes, with unknown voters"),
            (5, 1, &[(2, 9, 0), (3, 9, 0), (4, 9, 0)], true, "a majority, with unknown voters"),
            (7, 3, &[(2, 9, 6), (3, 9, 6), (4, 5, 3)], false, "a spare with outdated voters"),
            (2, 1, &[(2, 9, 1)], true, "a sole voter"),
        ] {
            assert_eq!(has_rival(listed, survivors, running), serves, "{case}");
        }
    }
}
