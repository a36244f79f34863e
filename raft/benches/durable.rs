//! Three processes with a large SQLite database: restart time, catch-up time, memory and disk space.
//!
//! The arguments are the sizes of the state in MB. The default is `400 4000`, which needs 14 GB of disk space.
#![allow(clippy::print_stdout)]

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use cluster::NodeId;
use cluster::net::{Server, parse_nodes};
use raft::sqlite::rusqlite::{self, Connection};
use raft::sqlite::{Sqlite, SqliteMachine};
use raft::{Client, Config, Durable, LogIndex, ReadLevel, Service};
use testkit::{Ports, Process, ProcessExt};

const ROW_BYTES: usize = 4000;
const IN_FLIGHT: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(300);
/// The pause between two polls, and between two writes during the catch-up.
const PAUSE: Duration = Duration::from_millis(5);

struct Rows;

impl SqliteMachine for Rows {
    type Command = String;
    type Output = ();
    type Query = ();
    /// The number of rows.
    type Answer = u32;

    fn setup(&self, db: &Connection) -> rusqlite::Result<()> {
        db.execute_batch("CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text TEXT)")
    }

    fn apply(&self, db: &Connection, _: LogIndex, text: &String) -> rusqlite::Result<()> {
        db.prepare_cached("INSERT INTO notes (text) VALUES (?)")?.execute([text]).map(drop)
    }

    fn query(&self, db: &Connection, (): &()) -> rusqlite::Result<u32> {
        db.query_row("SELECT ifnull(max(id), 0) FROM notes", [], |row| row.get(0))
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [role, id, nodes, directory] = &args[..]
        && role == "node"
    {
        return serve(NodeId::new(id.parse()?), nodes, Path::new(directory));
    }
    let mut sizes: Vec<usize> = args.iter().filter_map(|arg| arg.parse().ok()).collect();
    if sizes.is_empty() {
        let is_measured =
            args.iter().any(|it| it == "--bench") && !args.iter().any(|it| it == "--test");
        sizes = if is_measured { vec![400, 4000] } else { vec![40] };
    }
    println!("| state | load | slowest restart | catch-up | peak memory | data directory |");
    println!("|---|---|---|---|---|---|");
    sizes.into_iter().try_for_each(measure)
}

/// Runs a node until the benchmark closes its standard input.
fn serve(id: NodeId, nodes: &str, directory: &Path) -> Result<()> {
    let database = directory.join("state.db");
    let config = Config::durable(move |_| Sqlite::open_concurrent(&database, Rows));
    let server = Server::<Service<_>>::builder("bench".parse()?, id, config);
    let server = server.nodes(parse_nodes(nodes)?).directory(directory).start()?;
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_line(&mut String::new());
        std::process::exit(0)
    });
    Err(pollster::block_on(server.failed()).into())
}

fn measure(megabytes: usize) -> Result<()> {
    let mut cluster = Cluster::start()?;
    let begun = Instant::now();
    cluster.write(megabytes * 1_000_000 / ROW_BYTES)?;
    let load = megabytes as f64 / begun.elapsed().as_secs_f64();

    // A restart lasts from SIGKILL until the node has every acknowledged row. One of the nodes is the leader.
    let mut restart = Duration::ZERO;
    for place in 0..3 {
        cluster.write(IN_FLIGHT)?;
        let begun = Instant::now();
        cluster.kill(place);
        cluster.processes[place] = cluster.spawn(place)?;
        cluster.catch_up(place, 0)?;
        restart = restart.max(begun.elapsed());
    }

    let follower = usize::from(cluster.client.status(id(0)).wait()?.leader == Some(id(0)));
    cluster.kill(follower);
    fs::remove_dir_all(cluster.directory(follower))?;
    let begun = Instant::now();
    cluster.processes[follower] = cluster.spawn(follower)?;
    cluster.catch_up(follower, 1)?;
    let catch_up = begun.elapsed();

    let mut disk = 0;
    for place in 0..3 {
        cluster.catch_up(place, 0)?;
        disk = disk.max(size(&cluster.directory(place))? / 1_000_000);
    }
    (0..3).for_each(|place| cluster.kill(place));
    let memory =
        cluster.peak_memory.map_or("unknown".into(), |it| format!("{} MB", it / 1_000_000));
    println!(
        "| {megabytes} MB | {load:.0} MB/s | {restart:.2?} | {catch_up:.1?} | {memory} | {disk} MB |"
    );
    Ok(())
}

struct Cluster {
    client: Client<Durable<Sqlite<Rows>>>,
    processes: Vec<Process>,
    ports: Ports,
    /// The number of acknowledged rows.
    rows: u32,
    /// The largest resident set of any process that has exited, in bytes.
    peak_memory: Option<u64>,
    root: tempfile::TempDir,
}

fn id(place: usize) -> NodeId {
    NodeId::new(place as u32 + 1)
}

impl Cluster {
    fn start() -> Result<Self> {
        let ports = Ports::reserve(3)?;
        let client = Client::connect_to("bench", &ports.nodes())?.with_timeout(TIMEOUT);
        let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let mut cluster =
            Self { client, processes: Vec::new(), ports, rows: 0, peak_memory: None, root };
        cluster.processes = (0..3).map(|place| cluster.spawn(place)).collect::<Result<_>>()?;
        cluster.write(1)?;
        Ok(cluster)
    }

    fn directory(&self, place: usize) -> PathBuf {
        self.root.path().join(id(place).to_string())
    }

    fn spawn(&self, place: usize) -> Result<Process> {
        let mut node = Command::new(std::env::current_exe()?);
        node.args(["node", &id(place).get().to_string(), &self.ports.nodes()])
            .arg(self.directory(place));
        Ok(Process::try_start(node.stdin(Stdio::piped()))?)
    }

    fn kill(&mut self, place: usize) {
        let process = &mut self.processes[place];
        self.peak_memory = self.peak_memory.max(process.peak_memory().map(|bytes| bytes as u64));
        process.kill();
    }

    fn write(&mut self, rows: usize) -> Result<()> {
        let mut unsent = (0..rows).map(|_| self.client.write("x".repeat(ROW_BYTES)));
        let mut calls: VecDeque<_> = unsent.by_ref().take(IN_FLIGHT).collect();
        while let Some(call) = calls.pop_front() {
            call.wait()??;
            self.rows += 1;
            calls.extend(unsent.next());
        }
        Ok(())
    }

    /// Waits until a node has the rows that are acknowledged now, and writes `load` rows between polls.
    fn catch_up(&mut self, place: usize, load: usize) -> Result<()> {
        let (rows, deadline) = (self.rows, Instant::now() + TIMEOUT);
        loop {
            if let Ok(Ok(found)) = self.client.read_from(id(place), ReadLevel::Local, ()).wait() {
                ensure!(found <= self.rows, "{found} rows after {} writes", self.rows);
                if found >= rows {
                    return if load == 0 { Ok(()) } else { self.catch_up(place, 0) };
                }
            }
            ensure!(Instant::now() < deadline, "{} did not catch up", id(place));
            self.write(load)?;
            std::thread::sleep(PAUSE);
        }
    }
}

/// Returns the total size of the files below `path`. A running node may delete a file at any time.
fn size(path: &Path) -> Result<u64> {
    if path.is_dir() {
        fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
    } else {
        Ok(path.metadata().map_or(0, |file| file.len()))
    }
}
