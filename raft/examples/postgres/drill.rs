//! The failover drill: repeatedly kills the primary of three machines while clients write. Each machine consists of an
//! agent and a PostgreSQL server.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use raft::cluster::NodeId;
use tempfile::TempDir;

use crate::agent::TABLE;
use crate::database::{Database, Session};
use crate::election::{Election, start_agent};

/// The maximum acceptable time without a primary.
pub(crate) const LIMIT: Duration = Duration::from_secs(5);
/// The timeout for each wait. It exceeds the time that three servers need to settle into their roles.
const PATIENCE: Duration = Duration::from_secs(60);
/// The interval for polling and reconnecting. Each attempt starts several processes, which compete with the servers.
const MOMENT: Duration = Duration::from_millis(50);
const NODES: u32 = 3;

pub(crate) struct Report {
    /// For each kill of a primary, the time until the next acknowledged row.
    pub(crate) killed: Vec<Duration>,
    /// For each kill, the longest gap between acknowledged rows after the killed node rejoined.
    pub(crate) returned: Vec<Duration>,
    /// The time until the next acknowledged row after the primary's agent hung while its server kept running.
    pub(crate) hung: Duration,
    /// The number of times that a node became the primary.
    pub(crate) primaries: usize,
    /// The number of acknowledged rows.
    pub(crate) rows: usize,
    /// The number of acknowledged rows that are missing from the database.
    pub(crate) lost: usize,
}

/// Kills the primary `kills` times, and then pauses the primary's agent and kills all machines, twice.
/// The databases are created in a temporary directory under `parent`.
pub(crate) fn run(
    election: Election,
    kills: usize,
    waits: bool,
    parent: &Path,
) -> anyhow::Result<Report> {
    let mut machines = Machines::start(election, waits, parent)?;
    let report = machines.drill(kills);
    if report.is_err() {
        machines.root.disable_cleanup(true);
        return report.with_context(|| machines.logs());
    }
    report
}

struct Machines {
    election: Election,
    waits: bool,
    root: TempDir,
    ports: Vec<u16>,
    running: BTreeMap<NodeId, Child>,
}

impl Machines {
    fn start(election: Election, waits: bool, parent: &Path) -> anyhow::Result<Self> {
        let root = tempfile::tempdir_in(parent)?;
        // The user that runs the servers must be able to traverse this directory.
        fs::set_permissions(root.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
        let doors = (0..NODES).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let doors = doors.collect::<Result<Vec<_>, _>>()?;
        let ports = doors.iter().map(|door| door.local_addr().map(|address| address.port()));
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        drop(doors);
        let mut machines = Self { election, waits, root, ports, running: BTreeMap::new() };
        let mut first: Option<Database> = None;
        for node in machines.nodes() {
            Database::make_home(&machines.home(node))?;
            let database = Database::at(machines.home(node));
            match &first {
                Some(first) => database.clone_from(first)?,
                None => {
                    database
                        .create(&format!("{TABLE}create table rows (row bigint primary key)\n"))?;
                    first = Some(database);
                }
            }
        }
        for node in machines.nodes() {
            machines.boot(node)?;
        }
        Ok(machines)
    }

    fn nodes(&self) -> Vec<NodeId> {
        (1..=NODES).map(NodeId::new).collect()
    }

    fn home(&self, node: NodeId) -> PathBuf {
        self.root.path().join(node.to_string())
    }

    /// Returns the output of the agents, and the location of the servers' logs.
    fn logs(&self) -> String {
        let output = |node| fs::read_to_string(self.home(node).join("agent")).unwrap_or_default();
        let agents = self.nodes().into_iter().map(|node| format!("{node}:\n{}", output(node)));
        let agents = agents.collect::<Vec<_>>().join("\n");
        format!("see the logs in {}\n{agents}", self.root.path().display())
    }

    fn boot(&mut self, node: NodeId) -> anyhow::Result<()> {
        let log = self.home(node).join("agent");
        let log = File::options().create(true).append(true).open(log)?;
        let mut agent = start_agent(node, self.election, self.waits, &self.ports)?;
        // Use a separate process group, so that the agent and its server are killed together.
        agent.current_dir(self.root.path()).process_group(0);
        let agent = agent.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).spawn()?;
        self.running.insert(node, agent);
        Ok(())
    }

    /// Restarts agents that have exited, as a service manager would.
    fn supervise(&mut self) -> anyhow::Result<()> {
        for node in self.nodes() {
            if let Some(agent) = self.running.get_mut(&node)
                && agent.try_wait()?.is_some()
            {
                self.boot(node)?;
            }
        }
        Ok(())
    }

    /// Polls `look` until it returns a value, and supervises the agents in the meantime.
    fn wait<T>(
        &mut self,
        what: &str,
        mut look: impl FnMut(&Self) -> Option<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            self.supervise()?;
            std::thread::sleep(MOMENT);
        }
        bail!("timed out after {PATIENCE:?} waiting for {what}")
    }

    /// Waits until there is a primary that all standbys follow, and returns its id.
    fn primary(&mut self) -> anyhow::Result<NodeId> {
        self.wait("a primary with all its standbys", |machines| {
            let homes = machines.nodes().into_iter().map(|node| machines.home(node));
            let mut session = open(&homes.collect::<Vec<_>>()).ok()?;
            let row = session.value(
                "select node, (select count(*) from pg_stat_replication where state = 'streaming' \
                 and application_name like 'n_\\_t' || term) from leads order by term desc limit 1",
            );
            let row = row.ok()?;
            let (node, standbys) = row.split_once('|')?;
            (standbys == (NODES - 1).to_string()).then(|| node.parse().ok().map(NodeId::new))?
        })
    }

    /// Returns the process id of the agent of `node`.
    fn process(&self, node: NodeId) -> anyhow::Result<String> {
        Ok(self.running.get(&node).context("no such agent")?.id().to_string())
    }

    /// Pauses the agent of `primary`. Returns a client of the other servers, and the time until its first row.
    fn pause(
        &mut self,
        primary: NodeId,
        rows: &Arc<AtomicU64>,
    ) -> anyhow::Result<(Writer, Duration)> {
        let now = Instant::now();
        signal("STOP", &self.process(primary)?)?;
        let others = self.nodes().into_iter().filter(|&node| node != primary);
        let writer = Writer::start(others.map(|node| self.home(node)).collect(), rows);
        let outage = self.wait("a row after a hang", |_| writer.first_after(0))? - now;
        Ok((writer, outage))
    }

    /// Kills all machines, and starts them again.
    fn cut_power(&mut self) -> anyhow::Result<()> {
        std::mem::take(&mut self.running).into_values().try_for_each(end)?;
        self.nodes().into_iter().try_for_each(|node| self.boot(node))
    }

    fn drill(&mut self, kills: usize) -> anyhow::Result<Report> {
        let homes: Vec<PathBuf> = self.nodes().into_iter().map(|node| self.home(node)).collect();
        let rows = Arc::new(AtomicU64::new(0));
        let writer = Writer::start(homes.clone(), &rows);
        let (mut killed, mut returned) = (Vec::new(), Vec::new());
        for _ in 0..kills {
            let primary = self.primary()?;
            self.wait("a row", |_| writer.last())?;
            let before = writer.sessions();
            let (agent, now) = (self.running.remove(&primary), Instant::now());
            end(agent.context("no such agent")?)?;
            killed.push(self.wait("a row after a kill", |_| writer.first_after(before))? - now);
            self.boot(primary)?;
            self.primary()?;
            let back = Instant::now();
            self.wait("a possible failback", |_| (back.elapsed() > LIMIT / 2).then_some(()))?;
            self.primary()?;
            returned.push(writer.longest_pause(back));
        }

        let primary = self.primary()?;
        let (other, hung) = self.pause(primary, &rows)?;
        let late = Instant::now() + LIMIT / 5;
        // Give the old primary time to acknowledge rows, in case it wrongly can.
        self.wait("a second", |_| (Instant::now() > late).then_some(()))?;
        signal("CONT", &self.process(primary)?)?;
        self.primary()?;
        self.cut_power()?;

        // Cut the power while a replaced primary steps down. It restarts as a standby with the longest WAL, which has
        // diverged, and there is no primary to copy from.
        let primary = self.primary()?;
        let (last, _) = self.pause(primary, &rows)?;
        let writers = [writer, other, last];
        let acknowledged: BTreeSet<u64> = writers.iter().flat_map(Writer::stop).collect();
        // This fails if the agent had already stopped its server for a failback.
        let _ = Session::open(&[&self.home(primary)])?.ask(
            "set synchronous_commit = local; insert into rows select generate_series(-20000, -1)",
        );
        Database::at(self.home(primary)).mark_standby()?;
        self.cut_power()?;

        self.primary()?;
        // A failback can interrupt these queries.
        let (primaries, present) = self.wait("the stored rows", |_| {
            let mut session = open(&homes).ok()?;
            let primaries = session.value("select count(*) from leads").ok()?.parse().ok()?;
            Some((primaries, session.ask("select row from rows").ok()?))
        })?;
        let present =
            present.iter().map(|row| row.parse()).collect::<Result<BTreeSet<u64>, _>>()?;
        ensure!(!acknowledged.is_empty(), "no row was written");
        let lost = acknowledged.difference(&present).count();
        Ok(Report { killed, returned, hung, primaries, rows: acknowledged.len(), lost })
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for (_, agent) in std::mem::take(&mut self.running) {
            let _ = end(agent);
        }
    }
}

/// Kills an agent and its server with SIGKILL.
fn end(mut agent: Child) -> anyhow::Result<()> {
    signal("KILL", &format!("-{}", agent.id()))?;
    agent.wait()?;
    Ok(())
}

fn signal(name: &str, process: &str) -> anyhow::Result<()> {
    let status = Command::new("kill").args(["-s", name, "--", process]).status()?;
    ensure!(status.success(), "cannot send {name} to {process}");
    Ok(())
}

fn open(homes: &[PathBuf]) -> anyhow::Result<Session> {
    Session::open(&homes.iter().map(PathBuf::as_path).collect::<Vec<&Path>>())
}

/// A row whose write was acknowledged to a client.
#[derive(Clone, Copy)]
struct Acknowledged {
    row: u64,
    at: Instant,
    /// The number of the client session that wrote the row.
    session: usize,
}

/// A client that continuously writes rows to the current primary.
struct Writer {
    acknowledged: Arc<Mutex<Vec<Acknowledged>>>,
    stops: Arc<AtomicBool>,
}

impl Writer {
    fn start(homes: Vec<PathBuf>, rows: &Arc<AtomicU64>) -> Self {
        let writer = Self { acknowledged: Arc::default(), stops: Arc::default() };
        let (acknowledged, stops) = (Arc::clone(&writer.acknowledged), Arc::clone(&writer.stops));
        let rows = Arc::clone(rows);
        std::thread::spawn(move || {
            for session in 1.. {
                let Ok(mut server) = open(&homes) else { return };
                while !stops.load(Ordering::Relaxed) {
                    let row = rows.fetch_add(1, Ordering::Relaxed);
                    if server.ask(&format!("insert into rows values ({row})")).is_err() {
                        break;
                    }
                    let written = Acknowledged { row, at: Instant::now(), session };
                    acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push(written);
                }
                if stops.load(Ordering::Relaxed) {
                    return;
                }
                std::thread::sleep(MOMENT);
            }
        });
        writer
    }

    fn with<T>(&self, look: impl FnOnce(&[Acknowledged]) -> T) -> T {
        look(&self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn last(&self) -> Option<Instant> {
        self.with(|all| all.last().map(|last| last.at))
    }

    /// Returns the number of the last session in which a row was acknowledged.
    fn sessions(&self) -> usize {
        self.with(|all| all.last().map_or(0, |last| last.session))
    }

    /// Returns the time of the first acknowledgement in a session after `session`.
    fn first_after(&self, session: usize) -> Option<Instant> {
        self.with(|all| all.iter().find(|it| it.session > session).map(|it| it.at))
    }

    /// Returns the longest gap between two acknowledgements since `from`.
    fn longest_pause(&self, from: Instant) -> Duration {
        self.with(|all| {
            let recent = &all[all.partition_point(|it| it.at < from)..];
            recent.array_windows().map(|[first, next]| next.at - first.at).max().unwrap_or_default()
        })
    }

    /// Stops the writer and returns the acknowledged rows.
    fn stop(&self) -> Vec<u64> {
        self.stops.store(true, Ordering::Relaxed);
        self.with(|all| all.iter().map(|it| it.row).collect())
    }
}

impl Report {
    /// Checks the availability and durability guarantees.
    ///
    /// # Errors
    /// Fails if an outage lasted `LIMIT` or longer, or if an acknowledged row was lost.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let longest = self.longest();
        ensure!(longest < LIMIT, "{longest:?} without a primary, expected less than {LIMIT:?}");
        ensure!(self.lost == 0, "{} acknowledged rows are lost", self.lost);
        Ok(())
    }

    fn longest(&self) -> Duration {
        self.killed.iter().chain(&self.returned).copied().max().unwrap_or_default().max(self.hung)
    }
}
