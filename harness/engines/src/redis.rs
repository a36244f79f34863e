//! Redis and its replicas.

use std::net::SocketAddr;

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
        Ok(Self { server, options: options.to_owned() })
    }

    /// Starts a replica with the same options.
    pub fn replica(&self) -> Result<Self> {
        self.replica_via(self.server.address())
    }

    /// Starts a replica that reaches this server through `relay`.
    pub fn replica_via(&self, relay: SocketAddr) -> Result<Self> {
        let replica =
            Self::start(&format!("{} --replicaof {} {}", self.options, relay.ip(), relay.port()))?;
        retry(|| match replica.run("INFO replication")? {
            info if info.contains("link_status:up") => Ok(()),
            info => Err(Error::Failed(format!("the replica does not connect: {info}"))),
        })?;
        Ok(replica)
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
