//! The steps of a server's start that load its roster, and compare it with the rosters of the members.

use std::collections::BTreeSet;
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
use crate::net::roster::entries::{Entry, Roster};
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
        let has_joined = stored.as_ref().is_some_and(|it| it.has_joined);
        let given = match has_data && !has_joined {
            true => &given.clone().merged(&Roster::checked(self.founders.clone())?),
            false => given,
        };
        if stored.is_some() || !joins || (has_data && given.nodes().count() > 1) {
            let mut file = stored.unwrap_or_default().restarted(self.here, given.clone(), joins);
            self.drop_leftovers(protocol, given, &mut file)?;
            self.ask_new_seeds(protocol, &mut file).map_err(join_error)?;
            return Ok((file, None));
        }
        logging::joining(self.here, &self.seeds, JOIN_TIMEOUT);
        let net = self.net(protocol.pattern(), Initiator::Client);
        let mut cluster = self.connect_to_join(&net, &self.seeds).map_err(join_error)?;
        let roster =
            cluster.fetch().and_then(|it| self.cross_check(&net, &it)).map_err(join_error)?;
        Ok((RosterFile::joined(given.clone(), &roster), Some(cluster)))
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
        if !members.and_then(|it| it.rejects(own)).map_err(join_error)? {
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

    /// Drops the nodes that only an earlier command line has listed, if this node has never met them. If `given` may be
    /// incomplete, they stay unless other nodes reply, and none of those lists them.
    fn drop_leftovers(
        &self,
        protocol: &dyn Protocol,
        given: &Roster,
        file: &mut RosterFile,
    ) -> Result<(), StartError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let roster = file.roster();
        let (mut leftovers, addresses): (BTreeSet<_>, Vec<_>) =
            roster.nodes().filter(|it| it.0 != self.here).unzip();
        leftovers.retain(|&id| roster.version(id) == 0 && given.get(id).is_none());
        let mut leftovers = disk::unmet(directory, leftovers)?;
        if leftovers.is_empty() {
            return Ok(());
        }
        if !self.seeds.is_empty() || given.nodes().all(|it| it.0 == self.here) {
            let net = self.net(protocol.pattern(), Initiator::Client);
            let peers =
                RosterClient::connect(&net, Some(self.here), &addresses, CROSS_CHECK_TIMEOUT);
            let replies = peers.map_err(join_error)?.fetch_all();
            leftovers.retain(|&id| {
                !replies.is_empty() && replies.values().all(|it| it.get(id).is_none())
            });
        }
        file.configured =
            Roster::configured(file.configured.nodes().filter(|it| !leftovers.contains(&it.0)));
        Ok(())
    }

    /// Lets a node that has joined earlier also try the addresses that an unknown seed lists. The members' options may
    /// have been edited since, and such edits are not replicated.
    fn ask_new_seeds(
        &self,
        protocol: &dyn Protocol,
        file: &mut RosterFile,
    ) -> Result<(), RosterError> {
        let known = file.roster();
        let mut seeds = self.seeds.clone();
        seeds.retain(|seed| known.entries().all(|it| it.1.address != *seed));
        if seeds.is_empty() {
            return Ok(());
        }
        let net = self.net(protocol.pattern(), Initiator::Client);
        for roster in RosterClient::connect(&net, Some(self.here), &seeds, CROSS_CHECK_TIMEOUT)?
            .fetch_all()
            .values()
        {
            for (id, address) in roster.nodes().filter(|it| known.address(it.0) != Some(&it.1)) {
                if file.edited.get(id).is_none() {
                    let version = known.version(id);
                    file.edited.insert(id, Entry { version, is_forgotten: false, address });
                }
            }
        }
        Ok(())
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
            let rosters =
                RosterClient::connect(net, Some(self.here), &new, CROSS_CHECK_TIMEOUT)?.fetch_all();
            replies.extend(rosters.into_iter().map(|(index, roster)| (new[index].clone(), roster)));
        }
        Ok(agreement::agreed(first, &replies))
    }
}
