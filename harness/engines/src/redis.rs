//! Redis, its replicas, Sentinels and clusters.

use std::net::SocketAddr;

use testkit::Port;

use crate::error::{Error, Result};
use crate::program::{Program, output};
use crate::server::{Server, retry};

const SERVER: Program = Program { name: "redis-server", install: "apt-get install redis-server" };
const CLI: Program = Program { name: "redis-cli", ..SERVER };

/// A Redis server with the password `secret@`.
pub struct Redis {
    /// The server process.
    pub server: Server,
    options: String,
    /// The port on which a node of a cluster talks to the others.
    bus: Option<Port>,
}

impl Redis {
    /// The required programs.
    pub const PROGRAMS: &[Program] = &[SERVER, CLI];

    /// Starts a primary that syncs every write. An example of `options` is `--appendonly no`.
    pub fn start(options: &str) -> Result<Self> {
        let mut server = Server::new(SERVER, |it| run(it, "DBSIZE").map(drop))?;
        server.arguments = format!(
            "--bind 127.0.0.1 --port {} --requirepass secret@ --masterauth secret@ \
            --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 {options}",
            server.port()
        );
        server.restart()?;
        Ok(Self { server, options: options.to_owned(), bus: None })
    }

    /// Starts a replica with the same options.
    pub fn replica(&self) -> Result<Self> {
        self.replica_via(self.server.address())
    }

    /// Starts a replica that reaches this server through `relay`.
    pub fn replica_via(&self, relay: SocketAddr) -> Result<Self> {
        let replica =
            Self::start(&format!("{} --replicaof {} {}", self.options, relay.ip(), relay.port()))?;
        replica.await_reply("INFO replication", "link_status:up")?;
        Ok(replica)
    }

    /// Starts a Sentinel that monitors this server as `main`. Two Sentinels must agree on a failure.
    pub fn sentinel(&self) -> Result<Self> {
        let mut server = Server::new(SERVER, |it| run(it, "PING").map(drop))?;
        let config = format!(
            "bind 127.0.0.1\nport {}\nrequirepass secret@\nsentinel monitor main 127.0.0.1 {} 2\nsentinel auth-pass main secret@\n\
            sentinel down-after-milliseconds main 2000\nsentinel failover-timeout main 3000\n",
            server.port(),
            self.server.port()
        );
        std::fs::write(server.home().join("sentinel.conf"), config)?;
        server.arguments = "sentinel.conf --sentinel".to_owned();
        server.restart()?;
        Ok(Self { server, options: String::new(), bus: None })
    }

    /// Starts a cluster: a primary with all slots but two, its replica, and two primaries that can elect the replica.
    pub fn cluster(options: &str) -> Result<[Self; 4]> {
        let start = || -> Result<Self> {
            let bus = Port::reserve()?;
            let options = format!(
                "--cluster-enabled yes --cluster-node-timeout 2000 --cluster-port {bus} {options}"
            );
            Ok(Self { bus: Some(bus), ..Self::start(&options)? })
        };
        let nodes = [start()?, start()?, start()?, start()?];
        let [primary, replica, third, fourth] = &nodes;
        for (node, slots) in [(primary, "2 16383"), (third, "0 0"), (fourth, "1 1")] {
            node.run(&format!("CLUSTER ADDSLOTSRANGE {slots}"))?;
        }
        for (node, bus) in nodes[1..].iter().filter_map(|it| Some((it, it.bus.as_ref()?))) {
            primary.run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.server.port()))?;
        }
        retry(|| replica.run(&format!("CLUSTER REPLICATE {}", primary.run("CLUSTER MYID")?)))?;
        replica.await_reply("INFO replication", "link_status:up")?;
        for node in &nodes {
            node.await_reply("CLUSTER INFO", "cluster_state:ok")?;
            node.await_reply("CLUSTER NODES", "slave")?;
        }
        Ok(nodes)
    }

    /// Repeats the command `line` until its reply contains `text`.
    pub fn await_reply(&self, line: &str, text: &str) -> Result<()> {
        retry(|| match self.run(line)? {
            reply if reply.contains(text) => Ok(()),
            reply => Err(Error::Failed(format!("the reply to {line} lacks {text:?}: {reply}"))),
        })
    }

    /// Turns this replica into a primary, until it is restarted.
    pub fn promote(&self) -> Result<()> {
        retry(|| self.run("REPLICAOF NO ONE")).map(drop)
    }

    /// Returns the URL of this server.
    pub fn url(&self) -> String {
        Self::url_of(self.server.address())
    }

    /// Returns the URL of the server at `address`.
    pub fn url_of(address: SocketAddr) -> String {
        format!("redis://:secret%40@{address}")
    }

    /// Runs a command whose arguments are separated by spaces, and returns the reply.
    pub fn run(&self, line: &str) -> Result<String> {
        run(&self.server, line)
    }
}

fn run(server: &Server, line: &str) -> Result<String> {
    let mut command = server.command(CLI, &format!("-e -p {} {line}", server.port()))?;
    output(command.env("REDISCLI_AUTH", "secret@"))
}
