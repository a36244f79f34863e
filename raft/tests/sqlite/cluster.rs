//! Three servers of the ready-made machine in this process.

use std::net::TcpListener;
use std::path::PathBuf;

use cluster::NodeId;
use cluster::net::Server;
use raft::sqlite::{Database, Replica, Sql, Sqlite};
use raft::{Client, Durable, ReadLevel, Service};
use testkit::{LONG, eventually};

type Node = Server<Service<Durable<Sqlite<Sql>>>>;

pub(crate) struct Cluster {
    running: [Option<(Database, Node)>; 3],
    listeners: [TcpListener; 3],
    pub(crate) root: tempfile::TempDir,
}

pub(crate) fn id(place: usize) -> NodeId {
    NodeId::new(place as u32 + 1)
}

impl Cluster {
    pub(crate) fn stopped() -> Self {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        Self { running: [None, None, None], listeners, root: crate::machine::directory() }
    }

    /// Starts all nodes, and waits until each has run the migration `schema`.
    pub(crate) fn with(schema: &str) -> Self {
        let mut cluster = Self::stopped();
        (0..3).for_each(|place| cluster.start(place));
        cluster.db(0).migrate(&[schema]).wait().unwrap();
        cluster.await_number("SELECT count(*) FROM _raft_migrations", 1);
        cluster
    }

    pub(crate) fn directories(&self) -> [(NodeId, PathBuf); 3] {
        [0, 1, 2].map(|place| (id(place), self.root.path().join(place.to_string())))
    }

    pub(crate) fn file(&self, place: usize) -> PathBuf {
        self.directories()[place].1.join("app.db")
    }

    pub(crate) fn start(&mut self, place: usize) {
        let replica = Replica::new(self.file(place));
        let config = replica.config().with_snapshot_every(40).with_keep_behind(5).with_lag_max(20);
        let nodes =
            [0, 1, 2].map(|it| format!("{}={}", id(it), self.listeners[it].local_addr().unwrap()));
        let listener = self.listeners[place].try_clone().unwrap();
        let (client, server) = Client::builder("sql", config)
            .directory(&self.directories()[place].1)
            .serve_with(id(place), &nodes.join(","), |it| it.listener(listener))
            .unwrap();
        self.running[place] = Some((replica.database(client).with_timeout(LONG), server));
    }

    pub(crate) fn stop(&mut self, place: usize) {
        self.running[place] = None;
    }

    pub(crate) fn db(&self, place: usize) -> &Database {
        &self.running[place].as_ref().unwrap().0
    }

    pub(crate) fn server(&self, place: usize) -> &Node {
        &self.running[place].as_ref().unwrap().1
    }

    pub(crate) fn gauge(&self, place: usize, name: &str) -> u64 {
        let gauges = eventually("the node is up", || self.server(place).gauges());
        gauges.into_iter().find(|it| it.0 == name).unwrap().1
    }

    /// Waits until `sql` returns `expected` on every node.
    pub(crate) fn await_number(&self, sql: &str, expected: i64) {
        for local in [0, 1, 2].map(|place| self.db(place).with_level(ReadLevel::Local)) {
            eventually("the node has the rows", || {
                (local.query_one(sql, ()).wait() == Ok(expected)).then_some(())
            });
        }
    }
}
