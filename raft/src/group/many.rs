//! Many groups in one process.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster::many::{self, GroupId, GroupPort, Many, Tagged};
use cluster::threads::{Refusal, Threads};
use cluster::{Events, Failed, Members, NodeId, Shutdown};

use super::{Builder, Calls, StartError};
use crate::client::ClientState;
use crate::observe::Meter;
use crate::{Config, Event, Handle, Raft, StateMachine};

/// Many replicated state machines that run on the threads of one process.
///
/// Each group has its own log, leader and sessions, but the groups share the nodes' threads, disks and messages (see
/// [`cluster::many`]). The work is spread over one leader per group, and a thousand idle groups need hardly more
/// heartbeats than a single group. Dropping this value stops and joins the threads.
///
/// The groups also share failures. If [`apply`](StateMachine::apply) panics in one group, the node stops with all of
/// its groups, and so does each subsequent leader.
///
/// Call metrics are aggregated over all groups under the builder's [name](Builder::name). The nodes themselves emit no
/// metrics or log events.
///
/// ```
/// use raft::groups::{GroupId, Groups};
/// use raft::{Image, LogIndex, StateMachine};
/// # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// # struct Map(std::collections::BTreeMap<String, u64>);
/// # impl StateMachine for Map {
/// #     type Command = (String, u64);
/// #     type Output = Option<u64>;
/// #     type Query = String;
/// #     type Answer = Option<u64>;
/// #     type Snapshot = Image<Self>;
/// #     fn apply(&mut self, _: LogIndex, (key, value): &(String, u64)) -> Option<u64> {
/// #         self.0.insert(key.clone(), *value)
/// #     }
/// #     fn query(&self, key: &String) -> Option<u64> {
/// #         self.0.get(key).copied()
/// #     }
/// # }
///
/// // Sixteen maps, each holding a share of the keys.
/// let groups = Groups::builder(Map::default()).groups(GroupId::first(16)).start()?;
/// let maps: Vec<_> = groups.ids().filter_map(|id| groups.handle(id)).collect();
/// let map_of = |key: &str| &maps[key.len() % maps.len()];
///
/// map_of("sky").write(("sky".into(), 1)).wait()?;
/// assert_eq!(map_of("sky").read("sky".into()).wait()?, Some(1));
/// assert_eq!(map_of("earth").read("sky".into()).wait()?, None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Groups<S: StateMachine> {
    // Drop order matters: the nodes finish their requests, then the remaining calls fail.
    cluster: Threads<Many<Raft<S>>>,
    calls: Calls,
    meter: Meter,
    timeout: Duration,
    outstanding_max: usize,
    ids: Vec<GroupId>,
}

impl<S: StateMachine> Groups<S> {
    /// Returns a builder, with three nodes by default. Each replica starts as a clone of `machine`.
    pub fn builder(machine: S) -> Builder<S> {
        super::Group::builder(machine)
    }

    /// Returns the ids of the groups in ascending order.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = GroupId> + '_ {
        self.ids.iter().copied()
    }

    /// Returns a new handle to `group` with its own session, or `None` if the group does not exist. Clone the handle to
    /// share the session.
    pub fn handle(&self, group: GroupId) -> Option<Handle<S>> {
        self.ids.binary_search(&group).ok()?;
        let port = Arc::new(GroupPort::new(self.cluster.port(), group));
        let (timer, meter) = (Arc::clone(&self.calls.0), self.meter.clone());
        Some(Handle::new(ClientState::new(port, timer, meter, self.outstanding_max), self.timeout))
    }

    /// Returns the ids of the nodes. Every node hosts every group.
    pub fn members(&self) -> &[NodeId] {
        use cluster::Cluster;
        self.cluster.members()
    }

    /// Restarts a node that stopped because its disk failed or was full. Does nothing if the node is running or is not
    /// a member.
    ///
    /// # Errors
    /// Returns the reason if the node fails to boot.
    pub fn restart(&self, node: NodeId) -> Result<(), Refusal> {
        self.cluster.restart(node)
    }

    /// Returns a stream of the events that the nodes emit after this call.
    pub fn events(&self) -> Events<Tagged<Event>> {
        self.cluster.events()
    }

    /// Returns a future that completes when any node fails to boot, loses its storage or panics.
    pub fn failed(&self) -> Failed {
        self.cluster.failed()
    }

    /// Returns the underlying runtime, for subscribing to events or injecting faults.
    pub fn cluster(&mut self) -> &mut Threads<Many<Raft<S>>> {
        &mut self.cluster
    }

    /// Stops every node and joins its thread, as dropping the groups does.
    ///
    /// # Panics
    /// Panics with the node's panic message if a node panicked.
    pub fn shutdown(self) {
        let Self { cluster, calls, .. } = self;
        cluster.shutdown();
        drop(calls);
    }

    /// Starts a [`shutdown`](Self::shutdown) on another thread, and returns a future for its completion.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned. The future resumes the panic of a node.
    pub fn shutdown_async(self) -> Shutdown {
        Shutdown::spawn(move || self.shutdown())
    }
}

impl<S: StateMachine> Builder<S> {
    /// Returns a builder for several groups, each with this builder's current settings.
    ///
    /// If no [rank](Config::with_rank) is set, leaders are spread over the nodes. Group `k` prefers the member at index
    /// `k` modulo the number of members, followed by the subsequent members. Leadership does not move back
    /// automatically after a failed member returns. Use [`Handle::transfer`] to move it.
    pub fn groups(self, groups: impl IntoIterator<Item = GroupId>) -> GroupsBuilder<S> {
        let configured = |group| {
            let config = self.config.clone();
            match &self.members {
                Ok(members) if config.rank.is_none() => (group, spread(config, members, group)),
                Ok(_) | Err(_) => (group, config),
            }
        };
        let config = many::Config::new(groups.into_iter().map(configured));
        GroupsBuilder { base: self, config }
    }
}

/// Ranks each member by its distance after the member that `group` prefers.
fn spread<S: StateMachine>(config: Config<S>, members: &Members, group: GroupId) -> Config<S> {
    let (members, count) = (members.clone(), members.count());
    let first = group.get() as usize % count;
    config.with_rank(move |node| {
        let place = members.index_of(node).unwrap_or(first);
        ((place + count - first) % count) as u32
    })
}

/// Configures and starts [`Groups`]. Settings common to all groups are made on the [`Builder`] first.
#[must_use = "a builder does nothing until `start` is called"]
pub struct GroupsBuilder<S: StateMachine> {
    base: Builder<S>,
    config: many::Config<Config<S>>,
}

impl<S: StateMachine> GroupsBuilder<S> {
    /// Changes the configuration of each group, for example its [voters](Config::with_voters) or its [preferred
    /// leaders](Config::with_rank).
    pub fn config(mut self, change: impl FnMut(GroupId, Config<S>) -> Config<S>) -> Self {
        self.config = self.config.map(change);
        self
    }

    /// Changes the settings that control how the groups share resources.
    pub fn share(
        mut self,
        change: impl FnOnce(many::Config<Config<S>>) -> many::Config<Config<S>>,
    ) -> Self {
        self.config = change(self.config);
        self
    }

    /// Returns the configuration of the groups, so that they can run in another runtime. For example, start a `Server`
    /// on each of several machines, and create [handles](Handle::over_groups) to those servers.
    pub fn configuration(self) -> many::Config<Config<S>> {
        self.config
    }

    /// Starts the groups. Handles can be used immediately, and their calls wait for the first leader.
    ///
    /// # Errors
    /// The same as for [`Builder::start`].
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    pub fn start(self) -> Result<Groups<S>, StartError> {
        let Self { base, config } = self;
        let ids = config.groups().collect();
        let (timeout, outstanding_max) = (base.timeout, base.outstanding_max);
        let meter = Meter::new(&Arc::from(&*base.name));
        let cluster = base.launch(config)?;
        Ok(Groups { cluster, calls: Calls::start(), meter, timeout, outstanding_max, ids })
    }
}

impl<S: StateMachine> fmt::Debug for GroupsBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupsBuilder")
            .field("base", &self.base)
            .field("groups", &self.config.groups().collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}
