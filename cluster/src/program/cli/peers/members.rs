//! The `members` command, which changes the nodes of a running cluster.

use std::str::FromStr;
use std::time::Duration;

use super::{ClusterArgs, Named};
use crate::cli::{Failure, node};
use crate::net::mutants::{Bug, Planted};
use crate::net::node_list::parse_entry;
use crate::net::{Address, NetNode, Remote, RosterChange, RosterError};
use crate::{InvalidConfig, NodeId, UNLISTED_NODES};

/// The delay between the attempts of [`ClusterArgs::retry`].
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// The time that a server has for sending its roster or its gauges during a removal.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The arguments of the `members` command.
#[derive(Clone, Debug, clap::Args)]
#[non_exhaustive]
pub struct MembersArgs {
    /// The target cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// The change to make.
    #[command(subcommand)]
    pub command: MemberCommand,
}

/// A subcommand of `members`.
#[derive(Clone, Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum MemberCommand {
    /// Add a node, without restarting the other nodes or the clients
    Add {
        /// The node's id, with its address unless the cluster already lists it
        #[arg(value_name = "ID[=HOST:PORT]")]
        node: NewMember,
    },
    /// Change the address of a node
    Move {
        /// The node's id and its new address
        #[arg(value_name = "ID=HOST:PORT")]
        node: Named,
    },
    /// Remove a node and its address, so that nodes and clients stop connecting to it
    Forget {
        /// The node's id
        #[arg(value_name = "ID", value_parser = node)]
        node: NodeId,
    },
}

impl MembersArgs {
    /// Like [`execute`](Self::execute), but calls `remove` only before a node is unlisted.
    ///
    /// # Errors
    /// Fails like [`execute`](Self::execute).
    #[deprecated = "use `execute`, which also notices a node that became active while it was forgotten"]
    pub fn run<N: NetNode, E: From<Failure>>(
        &self,
        add: impl FnOnce(NodeId) -> Result<(), E>,
        remove: impl FnOnce(NodeId) -> Result<(), E>,
    ) -> Result<(), E> {
        match self.command {
            #[expect(deprecated, reason = "this method is deprecated too")]
            MemberCommand::Forget { node } => self.cluster.forget::<N, E>(node, remove),
            _ => self.execute::<N, E>(add, |_, _| Ok(())),
        }
    }

    /// Runs the command. The protocol's step `add` runs after a node is listed. `remove` runs before and after a node
    /// is unlisted, as in [`ClusterArgs::remove_member`].
    ///
    /// # Errors
    /// Returns the first error of either part. Running the command again completes it.
    pub fn execute<N: NetNode, E: From<Failure>>(
        &self,
        add: impl FnOnce(NodeId) -> Result<(), E>,
        remove: impl FnMut(NodeId, bool) -> Result<(), E>,
    ) -> Result<(), E> {
        match &self.command {
            MemberCommand::Add { node } => {
                let is_relisted = node.relist::<N>(&self.cluster)?;
                add(node.list::<N>(&self.cluster)?)
                    .inspect_err(|_| node.report_unfinished(is_relisted))
            }
            MemberCommand::Move { node: Named { id, address } } => {
                Ok(self.cluster.change_roster::<N>(&RosterChange::Move(*id, address.clone()))?)
            }
            MemberCommand::Forget { node } => self.cluster.remove_member::<N, E>(*node, remove),
        }
    }
}

/// A node to add, written as `4=db-4:7001`, or as `4` if the cluster already lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewMember {
    /// The node's id.
    pub id: NodeId,
    /// The node's address, if it was given.
    pub address: Option<Address>,
}

impl NewMember {
    /// Lists the node at its last address if no address was given and the node was forgotten, for example by a
    /// recovery. Returns `true` if it has changed the roster.
    ///
    /// # Errors
    /// Fails like [`ClusterArgs::change_roster`], and if the last address is unknown.
    pub fn relist<N: NetNode>(&self, cluster: &ClusterArgs) -> Result<bool, Failure> {
        let Self { id, address: None } = *self else { return Ok(false) };
        let remote = cluster.connect::<N>()?;
        remote.nodes(cluster.timeout);
        let Some(address) = remote.forgotten_at(id) else { return Ok(false) };
        if !address.is_connectable() {
            let expected = format!("{}=HOST:PORT, because the node was forgotten", id.get());
            return Err(InvalidConfig::new("node", id, expected).into());
        }
        remote.change_roster(&RosterChange::Add(id, address), cluster.timeout).map_err(failure)?;
        Ok(true)
    }

    /// Adds the node to the roster if its address was given, and returns its id.
    ///
    /// # Errors
    /// See [`ClusterArgs::change_roster`].
    pub fn list<N: NetNode>(&self, cluster: &ClusterArgs) -> Result<NodeId, Failure> {
        if let Some(address) = &self.address {
            cluster.change_roster::<N>(&RosterChange::Add(self.id, address.clone()))?;
        }
        Ok(self.id)
    }

    /// Reports on standard error that the effect of [`list`](Self::list) remains, after the protocol's step has failed.
    /// `is_relisted` is the result of [`relist`](Self::relist).
    pub fn report_unfinished(&self, is_relisted: bool) {
        let Self { id, address } = self;
        if is_relisted || address.is_some() {
            crate::complain!(
                "{id} stays listed: run the command again, or `members forget {}`. The next step failed:",
                id.get()
            );
        }
    }
}

impl From<NodeId> for NewMember {
    fn from(id: NodeId) -> Self {
        Self { id, address: None }
    }
}

impl FromStr for NewMember {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.contains(['=', ':']) {
            true => parse_entry(text).map(|(id, address)| Self { id, address: Some(address) }),
            false => node(text).map(Self::from),
        }
    }
}

impl ClusterArgs {
    /// Changes the cluster's roster, and reports the result on standard error.
    ///
    /// # Errors
    /// Fails as [`connect`](Self::connect) and [`Remote::change_roster`](crate::net::Remote::change_roster) do.
    pub fn change_roster<N: NetNode>(&self, change: &RosterChange) -> Result<(), Failure> {
        report(change, self.connect::<N>()?.change_roster(change, self.timeout))
    }

    /// Removes `node` from the protocol with `remove`, unless it is already unlisted, and then from the roster.
    ///
    /// # Errors
    /// Returns the error of `remove` or of [`change_roster`](Self::change_roster).
    #[deprecated = "use `remove_member`, which also notices a node that became active in between"]
    pub fn forget<N: NetNode, E: From<Failure>>(
        &self,
        node: NodeId,
        remove: impl FnOnce(NodeId) -> Result<(), E>,
    ) -> Result<(), E> {
        // `remove` runs only once, so its error is final even for a stray entry.
        let remote = self.connect::<N>()?;
        remote.nodes(self.timeout);
        if remote.forgotten_at(node).is_none() {
            remove(node)?;
        }
        self.remove_member::<N, E>(node, |_, _| Ok(()))
    }

    /// Removes `node` from the protocol and from the roster.
    ///
    /// `remove` must take the node's vote or data away, or check that it has none. Its second argument is `true` for the
    /// call before the node is unlisted. Another command or the node's own join may activate the node in between, so a
    /// second call follows, in which an unknown node is not an error. If that call fails, the node is listed again.
    ///
    /// If the servers' `--nodes` disagree, the leader may not know the node. The first call is then repeated with `false`.
    ///
    /// # Errors
    /// Returns the error of `remove` or of [`change_roster`](Self::change_roster).
    pub fn remove_member<N: NetNode, E: From<Failure>>(
        &self,
        node: NodeId,
        mut remove: impl FnMut(NodeId, bool) -> Result<(), E>,
    ) -> Result<(), E> {
        let (remote, change) = (self.connect::<N>()?, RosterChange::Forget(node));
        let mut stray = None;
        let address = remote.nodes(self.timeout).into_iter().find(|it| it.0 == node).map(|it| it.1);
        let (is_forgotten, timeout) =
            (remote.forgotten_at(node).is_some(), SURVEY_TIMEOUT.min(self.timeout));
        // A restore can create a voter that the roster has never had.
        let may_be_hidden = address.is_none() && !is_forgotten && has_unlisted(&remote, timeout);
        if !is_forgotten && let Err(error) = remove(node, true) {
            stray = Some(remote.disputed_at(node, timeout).ok_or(error)?);
            // The node may be in use, so only the error for an unknown node is harmless.
            remove(node, false)?;
        }
        let changed = remote.change_roster(&change, self.timeout);
        let is_unknown =
            matches!(&changed, Err(RosterError::Rejected(why)) if *why == change.unknown_node());
        if is_unknown && may_be_hidden && stray.is_none() {
            return Ok(());
        }
        // If the first step has taken effect, the error must not say that nothing was done.
        let changed = changed.map_err(|error| match error {
            _ if is_unknown && address.is_some() => {
                RosterError::Unknown(format!(
                    "the lists of nodes disagree about {node}: correct `--nodes` on the servers and in this command"
                ))
            }
            RosterError::Rejected(why) | RosterError::Unavailable(why) if address.is_some() && stray.is_none() => {
                let state = format!("{node} was removed but is still listed");
                RosterError::Unknown(format!("{state} ({why}): run the command again"))
            }
            error => error,
        });
        if changed.is_ok() && !Planted::ambient().is(Bug::ForgetsUnchecked) {
            remove(node, false).inspect_err(|_| {
                // If this fails too, running the command again completes the removal.
                let _ = address
                    .or(stray)
                    // The node may have joined since this command began.
                    .or_else(|| remote.forgotten_at(node).filter(|_| !is_forgotten))
                    .map(|at| remote.change_roster(&RosterChange::Add(node, at), self.timeout));
            })?;
        }
        Ok(report(&change, changed)?)
    }

    /// Checks that `node` is listed, was forgotten, or may be a member without an address.
    ///
    /// # Errors
    /// Fails if the cluster has never had that node, and as [`connect`](Self::connect) does.
    #[doc(hidden)]
    pub fn check_known<N: NetNode>(&self, node: NodeId) -> Result<(), Failure> {
        let remote = self.connect::<N>()?;
        if remote.nodes(self.timeout).iter().any(|it| it.0 == node)
            || remote.forgotten_at(node).is_some()
            || has_unlisted(&remote, SURVEY_TIMEOUT.min(self.timeout))
        {
            return Ok(());
        }
        Err(failure(RosterError::Rejected(RosterChange::Forget(node).unknown_node())))
    }

    /// Repeats `attempt` while its error `is_transient` and the timeout has not passed.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    pub fn retry<T, E>(
        &self,
        mut attempt: impl FnMut() -> Result<T, E>,
        is_transient: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        let begun = platform::now();
        loop {
            match attempt() {
                Err(error) if is_transient(&error) && platform::since(begun) < self.timeout => {
                    platform::thread::sleep(RETRY);
                }
                result => return result,
            }
        }
    }
}

pub(super) fn failure(error: RosterError) -> Failure {
    Failure::system("change the nodes")(std::io::Error::other(error))
}

/// Returns `true` if a node reports members that its roster lacks.
fn has_unlisted<N: NetNode>(remote: &Remote<N>, timeout: Duration) -> bool {
    let gauges = remote.nodes(timeout).into_iter().filter_map(|it| remote.gauges(it.0, timeout));
    gauges.flatten().any(|(name, count)| name == UNLISTED_NODES && count > 0)
}

fn report(change: &RosterChange, changed: Result<(), RosterError>) -> Result<(), Failure> {
    changed.map_err(failure)?;
    match change {
        RosterChange::Add(id, at) | RosterChange::Move(id, at) => {
            crate::complain!("{id} is listed at {at}");
        }
        RosterChange::Forget(id) => crate::complain!("{id} is no longer listed"),
    }
    Ok(())
}
