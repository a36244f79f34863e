//! A complete cluster that runs inside one process.

mod many;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::call::TimerThread;
use cluster::store::journals_in;
use cluster::threads::{Options, Refusal, Threads};
use cluster::{Events, Failed, InvalidConfig, LeadershipChanges, Members, Node, NodeId, Shutdown};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::ClientState;
use crate::observe::{Meter, Watch};
use crate::{Config, Event, Handle, Raft, StateMachine};
pub use many::{Groups, GroupsBuilder};

/// The error returned when a group fails to start. No threads are left running.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// Too many nodes cannot open their journals for the remaining nodes to form a majority.
    #[error("{node} cannot use its journal: {refusal}")]
    Disk {
        /// One of the affected nodes.
        node: NodeId,
        /// The reason why the node cannot use its journal.
        refusal: Refusal,
    },
}

/// A replicated state machine whose nodes run on threads of this process.
///
/// A group starts one thread per node, a timer thread for calls, and a monitoring thread if metrics or tracing are
/// enabled. Dropping the group stops and joins these threads. Pending calls then fail, as do later calls on any
/// remaining handles. The [`CallError`](crate::CallError) indicates whether a call may have taken effect.
pub struct Group<S: StateMachine> {
    // Drop order matters: the nodes finish their requests, then the monitor stops, then the remaining calls fail.
    cluster: Threads<Raft<S>>,
    watch: Watch,
    calls: Calls,
    meter: Meter,
    timeout: Duration,
    outstanding_max: usize,
}

/// Fails the remaining calls when dropped.
struct Calls(Arc<TimerThread>);

impl Calls {
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    fn start() -> Self {
        Self(Arc::new(TimerThread::start()))
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl<S: StateMachine> Group<S> {
    /// Returns a builder for a group, with three nodes by default. Each replica starts as a clone of `machine`.
    pub fn builder(machine: S) -> Builder<S> {
        Builder {
            members: Members::first(3),
            config: Config::new(machine),
            options: Options::default(),
            directory: None,
            timeout: Handle::<S>::TIMEOUT,
            outstanding_max: Handle::<S>::OUTSTANDING_MAX,
            name: "raft".to_owned(),
        }
    }

    /// Returns a new handle with its own session. Clone the handle to share the session.
    pub fn handle(&self) -> Handle<S> {
        let (timer, meter) = (Arc::clone(&self.calls.0), self.meter.clone());
        let client = ClientState::new(self.cluster.port(), timer, meter, self.outstanding_max);
        Handle::new(client, self.timeout)
    }

    /// Returns the ids of the nodes.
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
    pub fn events(&self) -> Events<Event> {
        self.cluster.events()
    }

    /// Returns a stream of the role, term and known leader of `node`, starting with the current state.
    pub fn leadership(&self, node: NodeId) -> LeadershipChanges {
        self.cluster.leadership(node)
    }

    /// Returns a future that completes when any node fails to boot, loses its storage or panics.
    pub fn failed(&self) -> Failed {
        self.cluster.failed()
    }

    /// Returns the underlying runtime, for subscribing to events or injecting faults.
    pub fn cluster(&mut self) -> &mut Threads<Raft<S>> {
        &mut self.cluster
    }

    /// Stops every node and joins its thread, as dropping the group does.
    ///
    /// # Panics
    /// Panics with the node's panic message if a node panicked.
    pub fn shutdown(self) {
        let Self { cluster, watch, calls, .. } = self;
        cluster.shutdown();
        drop(watch);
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

/// Configures the nodes of [`Groups`]. Finish with [`groups`](Builder::groups).
///
/// | setting | default |
/// |---|---|
/// | [`nodes`](Builder::nodes), [`members`](Builder::members) | three |
/// | [`config`](Builder::config) | [`Config::new`] |
/// | [`options`](Builder::options) | [`Options::default`] |
/// | [`directory`](Builder::directory) | none: data is kept in memory |
/// | [`timeout`](Builder::timeout) | 10 s |
/// | [`outstanding_max`](Builder::outstanding_max) | 8192 |
/// | [`name`](Builder::name) | `raft` |
#[must_use = "a builder does nothing until `start` is called"]
pub struct Builder<S: StateMachine> {
    members: Result<Members, InvalidConfig>,
    config: Config<S>,
    options: Options,
    directory: Option<PathBuf>,
    timeout: Duration,
    outstanding_max: usize,
    name: String,
}

impl<S: StateMachine> Builder<S> {
    /// Sets the number of nodes, which are named `n1`, `n2` and so on.
    pub fn nodes(mut self, count: usize) -> Self {
        self.members = Members::first(count);
        self
    }

    /// Sets the ids of the nodes.
    pub fn members(mut self, members: Members) -> Self {
        self.members = Ok(members);
        self
    }

    /// Changes the configuration of the nodes.
    pub fn config(mut self, change: impl FnOnce(Config<S>) -> Config<S>) -> Self {
        self.config = change(self.config);
        self
    }

    /// Sets the options of the threaded runtime.
    pub fn options(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Makes the group durable. Each node keeps its journal in a subdirectory of `path` that is named after the node,
    /// such as `n1`. A group that is restarted in the same directory recovers all acknowledged writes.
    pub fn directory(mut self, path: impl Into<PathBuf>) -> Self {
        self.directory = Some(path.into());
        self
    }

    /// Sets the default timeout for calls. A handle can override it.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the maximum number of outstanding calls of a handle and its clones. Must be at least 1.
    pub fn outstanding_max(mut self, count: usize) -> Self {
        self.outstanding_max = count;
        self
    }

    /// Sets the name that identifies this group in metrics and traces.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Starts the group. Handles can be used immediately, and their calls wait for the first leader.
    ///
    /// The nodes of a durable group have read their journals when this method returns. If a minority of the nodes
    /// cannot use their journals, those nodes stay down and the others serve requests. A group that starts for the
    /// first time needs all of its nodes.
    ///
    /// # Errors
    /// Returns a [`StartError`] that names the invalid setting or the unusable journal.
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    #[doc(hidden)]
    pub fn start(self) -> Result<Group<S>, StartError> {
        let (timeout, outstanding_max) = (self.timeout, self.outstanding_max);
        let name = Arc::from(&*self.name);
        let config = self.config.clone();
        let cluster = self.launch(config)?;
        let calls = Calls::start();
        let watcher =
            ClientState::new(cluster.port(), Arc::clone(&calls.0), Meter::silent(), usize::MAX);
        let watch = Watch::start(&name, &cluster, &Handle::new(watcher, timeout));
        let meter = Meter::new(&name);
        Ok(Group { cluster, watch, calls, meter, timeout, outstanding_max })
    }

    /// Starts the nodes, for any node type `N`.
    fn launch<N: Node>(self, config: N::Config) -> Result<Threads<N>, StartError>
    where
        N::Record: Serialize + DeserializeOwned,
    {
        let Self { members, options, directory, timeout, outstanding_max, .. } = self;
        if timeout.is_zero() {
            return Err(InvalidConfig::new("timeout", "0", "a nonzero duration").into());
        }
        if outstanding_max == 0 {
            return Err(InvalidConfig::new("outstanding_max", 0, "at least 1").into());
        }
        let members = members?;
        let Some(path) = directory else { return Ok(Threads::start(config, members, options)?) };
        let cluster = Threads::start_on(config, members, options, journals_in(path))?;
        match cluster.fatal_refusal() {
            None => Ok(cluster),
            Some((node, refusal)) => Err(StartError::Disk { node, refusal }),
        }
    }
}

impl<S: StateMachine> fmt::Debug for Builder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.name)
            .field("members", &self.members)
            .field("config", &self.config)
            .field("directory", &self.directory)
            .field("timeout", &self.timeout)
            .field("outstanding_max", &self.outstanding_max)
            .finish_non_exhaustive()
    }
}
