//! The steps of a server's start that load its roster, and compare it with the rosters of the members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Setup, join_error};
use crate::net::address::Address;
use crate::net::client::roster_client::RosterClient;
use crate::net::error::StartError;
use crate::net::identity::boot::Initiator;
use crate::net::identity::data_dir::DataDirError;
use crate::net::identity::disk;
use crate::net::logging;
use crate::net::roster::agreement;
use crate::net::roster::change::RosterError;
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::net::server::hosted::Protocol;
use crate::net::transport::context::NetContext;

/// The time that a joining node waits for the cluster to list it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that a joining node waits for the rosters of further members.
const CROSS_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Setup {
    fn connect_to_join(
        &self,
        net: &Arc<NetContext>,
        addresses: &[Address],
    ) -> Result<RosterClient, RosterError> {
        let client = RosterClient::connect(net, Some(self.here), addresses, JOIN_TIMEOUT)?;
        Ok(client.cancelled_by(self.is_cancelled.clone()))
    }

    /// Combines the nodes `given` with the stored roster. A node that has yet to join fetches the roster instead, and
    /// also returns its client of the cluster.
    pub(super) fn load_roster(
        &self,
        protocol: &dyn Protocol,
        given: &Roster,
    ) -> Result<(RosterFile, Option<RosterClient>), StartError> {
        let stored = self.directory.as_deref().map_or(Ok(None), RosterFile::read)?;
        let joins = !self.seeds.is_empty();
        let has_data = self.has_data()?;
        let given = match has_data {
            true => &given.clone().merged(&self.listed_beside_seeds(given, stored.as_ref())?),
            false => given,
        };
        if stored.is_some() || !joins || (has_data && given.nodes().count() > 1) {
            let mut file = stored.unwrap_or_default().restarted(self.here, given.clone(), joins);
            self.correct_stored(protocol, given, &mut file)?;
            return Ok((file, None));
        }
        logging::joining(self.here, &self.seeds, JOIN_TIMEOUT);
        let net = self.net(protocol.pattern(), Initiator::Client);
        let mut cluster = self.connect_to_join(&net, &self.seeds).map_err(join_error)?;
        let roster =
            cluster.fetch().and_then(|it| self.cross_check(&net, &it)).map_err(join_error)?;
        Ok((RosterFile::joined(given.clone(), &roster), Some(cluster)))
    }

    /// Returns the entries of the list beside the seeds that count for a node with data.
    ///
    /// A node that has joined takes only the addresses of the nodes that it knows, and only from a list that has its own
    /// address. Any other list may be older than the node.
    fn listed_beside_seeds(
        &self,
        given: &Roster,
        stored: Option<&RosterFile>,
    ) -> Result<Roster, StartError> {
        let Some(known) = stored.filter(|it| it.has_joined).map(RosterFile::roster) else {
            return Ok(Roster::checked(self.founders.clone())?);
        };
        let is_own = |(id, at): &(_, Address)| *id == self.here && given.address(*id) == Some(at);
        if !self.founders.iter().any(is_own) {
            return Ok(Roster::default());
        }
        let listed = Roster::checked(self.founders.clone())?;
        Ok(Roster::configured(listed.nodes().filter(|it| known.address(it.0).is_some())))
    }

    /// Checks that the directory does not belong to another cluster than the nodes in `roster`.
    pub(super) fn check_lineage(
        &self,
        protocol: &dyn Protocol,
        roster: &Roster,
    ) -> Result<(), StartError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let Some(own) = disk::stored_origin(directory)?.filter(|it| it.has_lineage()) else {
            return Ok(());
        };
        let net = self.net(protocol.pattern(), Initiator::Client);
        let peers = Vec::from_iter(roster.nodes().filter(|it| it.0 != self.here).map(|it| it.1));
        let members = self.connect_to_join(&net, &peers);
        if !members.and_then(|it| it.rejects(self.here, own)).map_err(join_error)? {
            return Ok(());
        }
        let found = format!("another cluster with the same name, and with the lineage {own}");
        let expected =
            "an empty directory to join: move it away, or put the right one back".to_owned();
        Err(DataDirError::Foreign { path: directory.clone(), found, expected }.into())
    }

    /// Checks that a joining node has no data from before a recovery that has declared it lost. With the current
    /// `roster`, it would pass for a new node.
    pub(super) fn check_not_lost(&self, roster: &Roster) -> Result<(), StartError> {
        let Some(path) = self.directory.clone() else { return Ok(()) };
        if !roster.has_lost_since(self.here, 0) || !self.has_data()? {
            return Ok(());
        }
        let found = "a node that a recovery has declared lost".to_owned();
        let expected = "an empty directory to join: move it away".to_owned();
        Err(DataDirError::Foreign { path, found, expected }.into())
    }

    /// Corrects what earlier command lines have left in `file`. Asks other nodes only if `given` does not suffice.
    fn correct_stored(
        &self,
        protocol: &dyn Protocol,
        given: &Roster,
        file: &mut RosterFile,
    ) -> Result<(), StartError> {
        let known = file.roster();
        let peers = || known.nodes().filter(|it| it.0 != self.here);
        // These are the nodes that only an earlier command line has listed, and that this node has never met.
        let leftovers = peers().map(|it| it.0).filter(|&id| known.version(id) == 0);
        let leftovers = leftovers.filter(|&id| given.get(id).is_none()).collect();
        let mut leftovers = match &self.directory {
            Some(directory) => disk::unmet(directory, leftovers)?,
            None => BTreeSet::new(),
        };
        let may_be_incomplete = !self.seeds.is_empty() || given.nodes().all(|it| it.0 == self.here);
        let asks_peers = may_be_incomplete && !leftovers.is_empty();
        let mut new_seeds = self.seeds.clone();
        new_seeds.retain(|seed| known.entries().all(|it| it.1.address != *seed));
        let asked = peers().filter(|_| asks_peers).map(|it| it.1).chain(new_seeds.clone());
        let net = self.net(protocol.pattern(), Initiator::Client);
        let replies = self.fetch_rosters(&net, &Vec::from_iter(asked)).map_err(join_error)?;
        if asks_peers {
            leftovers.retain(|&id| {
                !replies.is_empty() && replies.values().all(|it| it.get(id).is_none())
            });
        }
        file.drop_mistyped(&leftovers, replies.values());
        // The members' options may have been edited since this node joined, and such edits are not replicated.
        new_seeds.iter().filter_map(|seed| replies.get(seed)).for_each(|it| file.also_try(it));
        Ok(())
    }

    /// Returns the roster of each other node in `roster` that replies in time.
    pub(super) fn fetch_peers(
        &self,
        protocol: &dyn Protocol,
        roster: &Roster,
    ) -> Result<BTreeMap<Address, Roster>, StartError> {
        let peers = Vec::from_iter(roster.nodes().filter(|it| it.0 != self.here).map(|it| it.1));
        let net = self.net(protocol.pattern(), Initiator::Client);
        self.fetch_rosters(&net, &peers).map_err(|it| it.at_start("cannot ask the other nodes"))
    }

    /// Returns the roster of each node at `addresses` that replies in time.
    fn fetch_rosters(
        &self,
        net: &Arc<NetContext>,
        addresses: &[Address],
    ) -> Result<BTreeMap<Address, Roster>, RosterError> {
        if addresses.is_empty() {
            return Ok(BTreeMap::new());
        }
        let client = RosterClient::connect(net, Some(self.here), addresses, CROSS_CHECK_TIMEOUT)?;
        Ok(client.fetch_all().into_iter().map(|it| (addresses[it.0].clone(), it.1)).collect())
    }

    /// Compares the roster `first` with those of the seeds, of the nodes that it lists, and of the nodes that they list.
    pub(super) fn cross_check(
        &self,
        net: &Arc<NetContext>,
        first: &Roster,
    ) -> Result<Roster, RosterError> {
        let (mut tried, mut replies) = (BTreeSet::new(), Vec::<(Address, Roster)>::new());
        for _ in 0..2 {
            let listed = replies.iter().map(|it| &it.1).chain([first]).flat_map(Roster::nodes);
            let peers = listed.filter(|it| it.0 != self.here).map(|it| it.1);
            let new = Vec::from_iter(
                peers.chain(self.seeds.clone()).filter(|it| tried.insert(it.clone())),
            );
            replies.extend(self.fetch_rosters(net, &new)?);
        }
        Ok(agreement::agreed(first, &replies))
    }
}
