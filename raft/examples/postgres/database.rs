//! Manages the files and the process of a PostgreSQL server, and runs queries on it.
//!
//! Each server listens on a Unix socket in its directory. In a networked deployment, `host` would be an address.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

/// The time that a server may take to start.
const PATIENCE: Duration = Duration::from_secs(60);
/// The polling interval.
const MOMENT: Duration = Duration::from_millis(20);
/// The user and group id under which root runs PostgreSQL, which refuses to run as root.
const NOBODY: u32 = 65534;
/// The marker that `psql` prints after each result.
const END: &str = "-- end --";

/// Returns the directory of the PostgreSQL binaries. Searches `PATH` first, then Debian's location.
pub(crate) fn programs() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let debian = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut debian: Vec<PathBuf> = debian.map(|version| version.path().join("bin")).collect();
    debian.sort();
    let all = std::env::split_paths(&path).chain(debian.into_iter().rev());
    all.into_iter().find(|bin| bin.join("postgres").exists() && bin.join("psql").exists())
}

fn program(name: &str, home: &Path) -> anyhow::Result<Command> {
    let bin = programs().context("PostgreSQL is not installed (Debian's package: postgresql)")?;
    let mut command = Command::new(bin.join(name));
    command.current_dir(home);
    if is_root()? {
        command.uid(NOBODY).gid(NOBODY);
    }
    Ok(command)
}

fn is_root() -> anyhow::Result<bool> {
    Ok(fs::metadata("/proc/self").or_else(|_| fs::metadata("/dev/fd"))?.uid() == 0)
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", said.trim());
    Ok(())
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    Ok(())
}

/// A PostgreSQL server and its directory.
pub(crate) struct Database {
    home: PathBuf,
    process: Option<Child>,
}

impl Database {
    pub(crate) fn at(home: PathBuf) -> Self {
        Self { home, process: None }
    }

    /// Creates a directory that the server's user can write to.
    pub(crate) fn make_home(home: &Path) -> anyhow::Result<()> {
        fs::create_dir(home)?;
        fs::set_permissions(home, fs::Permissions::from_mode(0o700))?;
        if is_root()? {
            chown(home, Some(NOBODY), Some(NOBODY))?;
        }
        Ok(())
    }

    /// Initializes a new database with the given tables, and marks it as a standby.
    pub(crate) fn create(&self, tables: &str) -> anyhow::Result<()> {
        let mut initdb = program("initdb", &self.home)?;
        initdb.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C"]);
        // Small WAL segments keep copies of a small database small.
        run(initdb.arg("--wal-segsize=1").arg("--pgdata").arg(self.data()))?;
        let mut single = program("postgres", &self.home)?;
        single.arg("--single").arg("-D").arg(self.data()).arg("postgres");
        single.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut single = single.spawn()?;
        single.stdin.take().context("missing pipe")?.write_all(tables.as_bytes())?;
        ensure!(single.wait()?.success(), "failed to create the tables");
        self.mark_standby()
    }

    /// Copies the data directory of `other`, which must not be running.
    pub(crate) fn clone_from(&self, other: &Self) -> anyhow::Result<()> {
        let mut copy = Command::new("cp");
        run(copy.arg("-a").arg(other.data()).arg(self.data()))
    }

    /// Takes a base backup of the server at `host`, and replaces the local data once the backup is complete.
    pub(crate) fn copy(&self, host: &Path) -> anyhow::Result<()> {
        let copy = self.home.join("copy");
        remove(&copy)?;
        let mut backup = program("pg_basebackup", &self.home)?;
        backup.arg("--pgdata").arg(&copy).arg("--dbname").arg(address(host));
        run(backup.args(["--checkpoint=fast", "--wal-method=stream"]))?;
        remove(&self.data())?;
        fs::rename(copy, self.data())?;
        self.mark_standby()
    }

    fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    /// Returns `true` if the server is marked as a standby. PostgreSQL removes the marker file on promotion.
    pub(crate) fn is_standby(&self) -> bool {
        self.data().join("standby.signal").exists()
    }

    pub(crate) fn mark_standby(&self) -> anyhow::Result<()> {
        fs::write(self.data().join("standby.signal"), "")?;
        Ok(())
    }

    /// Returns the settings written by `alter system`.
    pub(crate) fn settings(&self) -> String {
        fs::read_to_string(self.data().join("postgresql.auto.conf")).unwrap_or_default()
    }

    /// Starts the server and waits until it accepts queries.
    pub(crate) fn start(&mut self, options: &[&str]) -> anyhow::Result<Session> {
        let log = File::options().create(true).append(true).open(self.home.join("log"))?;
        let mut postgres = program("postgres", &self.home)?;
        postgres.arg("-D").arg(self.data()).arg("-k").arg(&self.home);
        // A standby that falls behind by more than `wal_keep_size` needs a new base backup.
        let usual =
            ["listen_addresses=", "wal_retrieve_retry_interval=100ms", "wal_keep_size=256MB"];
        for option in usual.iter().chain(options) {
            postgres.args(["-c", option]);
        }
        let process = postgres.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let process = self.process.insert(process);
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut session = Session::open(&[&self.home])?;
            if session.ask("select 1").is_ok() {
                return Ok(session);
            }
            ensure!(process.try_wait()?.is_none(), "PostgreSQL exited: see its log");
            ensure!(Instant::now() < deadline, "PostgreSQL did not respond within {PATIENCE:?}");
            std::thread::sleep(MOMENT);
        }
    }

    /// Stops the server with a fast shutdown, which closes all sessions and writes all data to disk.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take()
            && process.try_wait()?.is_none()
        {
            run(Command::new("kill").args(["-s", "INT", &process.id().to_string()]))?;
            process.wait()?;
        }
        Ok(())
    }
}

impl Drop for Database {
    /// Stops the server, which would otherwise outlive a failed agent and block the next start.
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

/// Returns the connection string that `psql` and standbys use for the server at `host`.
pub(crate) fn address(host: &Path) -> String {
    format!("host={} user=postgres dbname=postgres", host.display())
}

/// A session with a server, backed by a `psql` process that reads one statement per line.
pub(crate) struct Session {
    psql: Child,
    questions: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Session {
    /// Connects to the first of `hosts` that is a primary. If there is only one host, connects regardless of its role.
    pub(crate) fn open(hosts: &[&Path]) -> anyhow::Result<Self> {
        let home = hosts.first().context("expected a server")?;
        let names: Vec<String> = hosts.iter().map(|host| host.display().to_string()).collect();
        let wanted = if hosts.len() == 1 { "any" } else { "read-write" };
        let mut psql = program("psql", home)?;
        psql.args(["-X", "-A", "-t", "-q", "-v", "ON_ERROR_STOP=1", "-d"]);
        psql.arg(format!("{} target_session_attrs={wanted}", address(Path::new(&names.join(",")))));
        psql.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut psql = psql.spawn()?;
        let questions = psql.stdin.take().context("missing pipe")?;
        let answers = BufReader::new(psql.stdout.take().context("missing pipe")?);
        Ok(Self { psql, questions, answers })
    }

    /// Executes `sql` and returns the result rows.
    ///
    /// # Errors
    /// Fails if the server rejects the statement or is unreachable. The session cannot be used afterwards.
    pub(crate) fn ask(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        writeln!(self.questions, "{sql};\n\\echo {END}").context("the session is closed")?;
        let mut rows = Vec::new();
        loop {
            let mut row = String::new();
            ensure!(self.answers.read_line(&mut row)? > 0, "no answer to: {sql}");
            match row.trim_end() {
                END => return Ok(rows),
                row => rows.push(row.to_owned()),
            }
        }
    }

    /// Executes `sql` and returns the single value of the result.
    ///
    /// # Errors
    /// Fails like [`ask`](Session::ask), and also if the result is empty.
    pub(crate) fn value(&mut self, sql: &str) -> anyhow::Result<String> {
        self.ask(sql)?.pop().with_context(|| format!("no row for: {sql}"))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.psql.kill();
        let _ = self.psql.wait();
    }
}
