//! PostgreSQL, its standbys and PgBouncer.

use std::fs;
use std::net::SocketAddr;

use testkit::Signal;

use crate::error::{Error, Result};
use crate::program::{Program, output};
use crate::server::{Server, retry};

const PGBOUNCER: Program = Program { name: "pgbouncer", install: "apt-get install pgbouncer" };

const fn tool(name: &'static str) -> Program {
    Program { name, install: "apt-get install postgresql" }
}

/// A PostgreSQL server that offers TLS. Its superuser is `app`, with the password `secret@`.
pub struct Postgres {
    /// The server process.
    pub server: Server,
    options: String,
}

impl Postgres {
    /// The required programs.
    pub const PROGRAMS: &[Program] = &[tool("postgres")];

    /// The programs that [`pgbouncer`](Self::pgbouncer) requires.
    pub const WITH_PGBOUNCER: &[Program] = &[tool("postgres"), PGBOUNCER];

    /// Starts a primary. An example of `options` is `--fsync=off`.
    pub fn start(options: &str) -> Result<Self> {
        Self::create(
            "initdb",
            "--no-locale -E UTF8 -U app -A scram-sha-256 --pwfile password",
            options,
        )
    }

    /// Starts an asynchronous standby with the same options.
    pub fn standby(&self) -> Result<Self> {
        self.standby_via(self.server.address())
    }

    /// Starts an asynchronous standby that reaches this server through `relay`.
    pub fn standby_via(&self, relay: SocketAddr) -> Result<Self> {
        let arguments = format!("-R -c fast -d {}?sslmode=disable", Self::url_of(&[relay]));
        let standby = Self::create("pg_basebackup", &arguments, &self.options)?;
        self.await_row("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'")?;
        Ok(standby)
    }

    fn create(creator: &'static str, arguments: &str, options: &str) -> Result<Self> {
        let mut server = Server::new(tool("postgres"), |it| query(it, "SELECT 1").map(drop))?;
        fs::write(server.home().join("password"), "secret@")?;
        server.avoid_root()?;
        output(&mut server.command(tool(creator), &format!("-D data --no-sync {arguments}"))?)?;
        // SIGQUIT skips the checkpoint as SIGKILL does, but frees the shared memory.
        server.kill_signal = Signal::QUIT;
        server.arguments = format!(
            "-D data -h 127.0.0.1 -p {} --unix_socket_directories= \
            --ssl=on --ssl_cert_file=../server.crt --ssl_key_file=../server.key {options}",
            server.port()
        );
        server.restart()?;
        Ok(Self { server, options: options.to_owned() })
    }

    /// Makes every commit of this primary wait for its standby.
    pub fn make_synchronous(&self) -> Result<()> {
        self.query("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        self.query("SELECT pg_reload_conf()")?;
        self.await_row("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")
    }

    /// Turns this standby into a primary.
    pub fn promote(&self) -> Result<()> {
        self.await_row("SELECT 1 WHERE NOT pg_is_in_recovery() OR pg_promote()")
    }

    /// Returns the URL of this server.
    pub fn url(&self) -> String {
        Self::url_of(&[self.server.address()])
    }

    /// Returns a URL that lists `addresses`.
    pub fn url_of(addresses: &[SocketAddr]) -> String {
        let hosts: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
        format!("postgres://app:secret%40@{}/postgres", hosts.join(","))
    }

    /// Runs `sql` and returns its output, with one row per line.
    pub fn query(&self, sql: &str) -> Result<String> {
        query(&self.server, sql)
    }

    /// Repeats `sql` until it returns a row.
    pub fn await_row(&self, sql: &str) -> Result<()> {
        retry(|| match self.query(sql)?.as_str() {
            "" => Err(Error::Failed(format!("`{sql}` returns no row"))),
            _ => Ok(()),
        })
    }

    /// Starts PgBouncer in transaction mode, and returns it with its URL.
    pub fn pgbouncer(&self) -> Result<(Server, String)> {
        let mut pooler = Server::new(PGBOUNCER, |_| Ok(()))?;
        let (upstream, port) = (self.server.port(), pooler.port());
        let config = format!(
            "[databases]\npostgres = host=127.0.0.1 port={upstream} user=app password=secret@\n\
            [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
            pool_mode = transaction\ndefault_pool_size = 2\nserver_login_retry = 1\n"
        );
        fs::write(pooler.home().join("pgbouncer.ini"), config)?;
        pooler.avoid_root()?;
        pooler.arguments = "pgbouncer.ini".to_owned();
        pooler.restart()?;
        Ok((pooler, format!("postgres://app@127.0.0.1:{port}/postgres")))
    }
}

fn query(server: &Server, sql: &str) -> Result<String> {
    let url = Postgres::url_of(&[server.address()]) + "?sslmode=disable&connect_timeout=30";
    output(server.command(tool("psql"), "-XAtc")?.args([sql, &url]))
}
