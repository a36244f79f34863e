//! Three servers in this process.

use std::net::TcpListener;
use std::path::PathBuf;

use cluster::NodeId;
use cluster::net::{Remote, Server};
use raft::sqlite::Sqlite;
use raft::{Client, Config, Durable, ReadLevel, Service};
use testkit::{LONG, eventually};

use super::machine::{COUNT, INSERT, Sql};

pub(super) type Machine = Durable<Sqlite<Sql>>;

pub(super) struct Nodes {
    pub(super) client: Client<Machine>,
    pub(super) machine: Sql,
    servers: [Option<Server<Service<Machine>>>; 3],
    /// The listeners stay open while their servers are down, so that no other test takes their ports.
    listeners: [TcpListener; 3],
    root: tempfile::TempDir,
}

pub(super) fn id(place: usize) -> NodeId {
    NodeId::new(place as u32 + 1)
}

fn addresses(listeners: &[TcpListener; 3]) -> [(NodeId, std::net::SocketAddr); 3] {
    [0, 1, 2].map(|place| (id(place), listeners[place].local_addr().unwrap()))
}

impl Nodes {
    pub(super) fn stopped() -> Self {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let remote = Remote::builder("sql".parse().unwrap(), addresses(&listeners)).connect();
        let client = Client::over(remote.unwrap()).with_timeout(LONG);
        let root = tempfile::tempdir().unwrap();
        Self { client, machine: Sql::default(), servers: [None, None, None], listeners, root }
    }

    /// Starts a cluster, and waits until every node has `rows` rows.
    pub(super) fn with_rows(rows: i64) -> Self {
        let mut nodes = Self::stopped();
        (0..3).for_each(|place| nodes.start(place));
        nodes.insert(rows);
        (0..3).for_each(|place| nodes.await_rows(place, rows));
        nodes
    }

    pub(super) fn directory(&self, place: usize) -> PathBuf {
        self.root.path().join(id(place).to_string())
    }

    pub(super) fn database(&self, place: usize) -> PathBuf {
        self.directory(place).join("state.db")
    }

    pub(super) fn config(&self, place: usize) -> Config<Machine> {
        let (path, machine) = (self.database(place), self.machine.clone());
        Config::durable(move |_| Sqlite::open(&path, machine.clone()))
            .with_snapshot_every(50)
            .with_keep_behind(20)
            .with_lag_max(20)
            .with_chunk_bytes(50_000)
    }

    pub(super) fn start(&mut self, place: usize) {
        let server = Server::builder("sql".parse().unwrap(), id(place), self.config(place))
            .nodes(addresses(&self.listeners))
            .listener(self.listeners[place].try_clone().unwrap())
            .directory(self.directory(place));
        self.servers[place] = Some(server.start().unwrap());
    }

    /// Stops a node. As in a crash, its machine loses everything after the last commit.
    pub(super) fn stop(&mut self, place: usize) {
        self.servers[place] = None;
    }

    pub(super) fn server(&self, place: usize) -> &Server<Service<Machine>> {
        self.servers[place].as_ref().unwrap()
    }

    pub(super) fn insert(&self, rows: i64) {
        for call in Vec::from_iter((0..rows).map(|_| self.client.write(INSERT.into()))) {
            call.wait().unwrap().unwrap();
        }
    }

    pub(super) fn rows(&self, place: usize) -> Option<i64> {
        self.client.read_from(id(place), ReadLevel::Local, COUNT.into()).wait().ok()?.ok()
    }

    pub(super) fn await_rows(&self, place: usize, rows: i64) {
        eventually("the node has all rows", || self.rows(place).filter(|&found| found == rows));
    }

    pub(super) fn gauge(&self, place: usize, name: &str) -> u64 {
        let gauges = eventually("the node is up", || self.server(place).gauges());
        gauges.into_iter().find(|(other, _)| *other == name).unwrap().1
    }

    pub(super) fn await_commit(&self, place: usize) {
        let applied = self.gauge(place, "applied");
        eventually("the machine commits", || {
            (self.gauge(place, "machine committed") >= applied).then_some(())
        });
    }

    pub(super) fn await_compaction(&self, place: usize) {
        let is_compacted =
            || self.gauge(place, "log entries") > self.gauge(place, "entries held") + 10;
        eventually("the log is compacted", || is_compacted().then_some(()));
    }

    /// Waits until the node is down, and returns the reason.
    pub(super) fn failure(&self, place: usize) -> String {
        eventually("the node fails", || self.server(place).refusal()).to_string()
    }
}
