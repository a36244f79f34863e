//! The `dev` command, which runs a local cluster in a single terminal.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

mod supervisor;

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, unbounded};

use self::supervisor::{Console, News, Supervisor, Task};
use super::logging::colours;
use super::output::{FlushOnDrop, Output, detach_stderr};
use super::serving::spawn;
use super::{Failure, table};
use crate::runtime::net::process::Stop;
use crate::{InvalidConfig, NodeId};

/// The offset from client ports to peer ports, and from peer ports to metrics ports.
const STRIDE: u16 = 10_000;
/// The valid base ports. The upper bound keeps all derived ports in range.
const PORTS: RangeInclusive<u16> = 1024..=45_000;
/// The interval between health checks during startup.
const GLANCE: Duration = Duration::from_millis(20);
/// The timeout of a health check.
const ANSWER: Duration = Duration::from_secs(1);
/// The time that nodes have to shut down before they are killed.
const PATIENCE: Duration = Duration::from_secs(20);
/// The name of the development cluster.
const NAME: &str = "dev";

/// A local cluster in this terminal. Each node is a `run` process with its own data directory.
///
/// The nodes exit with this process, even if it is killed, because each node stops when its standard input closes.
#[derive(Clone, Debug, clap::Args)]
pub struct Dev {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Directory for the nodes' data, with a subdirectory per node. Defaults to a temporary directory that is removed
    /// on exit
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Client port of the first node; the other nodes use the following ports. Peer ports are 10000 higher, and HTTP
    /// ports 20000 higher. Use 0 to pick free ports
    #[arg(long, default_value_t = 6380, value_parser = port)]
    port: u16,
    /// Restart nodes that exit or are killed
    #[arg(long)]
    restart: bool,
    /// Extra arguments for each node's `run` command
    #[arg(last = true, value_name = "ARGUMENTS OF RUN")]
    run: Vec<OsString>,
}

/// The connection details of a development cluster, for printing example commands.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The name by which this program was invoked.
    pub program: String,
    /// The `--cluster` and `--nodes` options that address the cluster.
    pub whom: String,
    /// The frontend port of each node, in node order. Unused if the program has no frontend.
    pub fronts: Vec<u16>,
}

/// The id and addresses of a node in the development cluster.
#[derive(Clone, Copy, Debug)]
struct Place {
    id: NodeId,
    /// The address of the node's frontend, if the program has a frontend.
    front: SocketAddr,
    /// The address for peers and native clients.
    node: SocketAddr,
    /// The HTTP address for health checks and metrics.
    watch: SocketAddr,
}

impl Dev {
    /// Runs the cluster until this process receives a stop signal or all nodes have exited.
    ///
    /// `front` is the name of the option that sets a node's frontend address, if the program has a frontend. Once all
    /// nodes are up, prints the example commands that `hints` returns.
    ///
    /// # Errors
    /// Returns an error that names the port or node if a port is in use, or if a node exits before all nodes are up.
    pub fn run(
        self,
        front: Option<&'static str>,
        hints: impl FnOnce(&Trial) -> Vec<String>,
    ) -> Result<(), Failure> {
        let stop = Stop::listen().map_err(Failure::system("listen for signals"))?;
        let places = self.places()?;
        let (data, _goes_away) = self.directory()?;
        let program = std::env::current_exe().map_err(Failure::system("find this program"))?;
        // Blocked output must not prevent this process from restarting nodes or exiting.
        detach_stderr()?;
        let stdout = FlushOnDrop(Output::start("stdout", io::stdout())?);
        let console = Console { stdout: stdout.0.clone(), in_colours: colours(&io::stdout()) };
        let (sender, news) = unbounded();
        let told = sender.clone();
        spawn("stop", move || {
            stop.wait();
            let _ = told.send(News::Stop);
        })?;
        let mut nodes = Vec::new();
        console.say(&overview(&places, &data));
        for place in &places {
            // If this fails, the node reports the missing directory.
            let _ = fs::create_dir_all(data.join(place.id.to_string()));
            let words = self.words(&places, place, front, &data);
            let task =
                Task { id: place.id, program: program.clone(), words, restart: self.restart };
            nodes.push(Supervisor::start(task, console.clone(), sender.clone())?);
        }
        let begun = await_all(&places, &news);
        let left = match begun {
            Ok(()) => {
                console.say(&invitation(&hints(&Trial::of(&places))));
                attend(nodes.len(), &news)
            }
            Err(News::Stop) => nodes.len(),
            Err(News::Ended(_)) => nodes.len() - 1,
        };
        if left > 0 {
            console.say("ending: waiting for the nodes to shut down\n");
        }
        end(&nodes, left, &news);
        match begun {
            Err(News::Ended(node)) => Err(Failure::Unstarted { node }),
            Ok(()) | Err(News::Stop) => Ok(()),
        }
    }

    /// Assigns currently free ports to each node. If another process takes a port before the node binds it, the node
    /// reports the error.
    fn places(&self) -> Result<Vec<Place>, Failure> {
        // Keep the listeners open until all ports are assigned, so that the OS does not return a port twice.
        let mut held = Vec::new();
        let mut at = |port| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
            let listener = listener.map_err(|error| {
                let expected =
                    format!("a free port ({error}); set another with --port, or use --port 0");
                InvalidConfig::new("port", port, expected)
            })?;
            let address = listener.local_addr().map_err(Failure::system("find a free port"))?;
            held.push(listener);
            Ok::<_, Failure>(address)
        };
        let mut places = Vec::new();
        for place in 0..self.nodes {
            let mut at = |stride| match self.port {
                0 => at(0),
                first => at(first + stride * STRIDE + place),
            };
            let id = NodeId::new(u32::from(place) + 1);
            places.push(Place { id, front: at(0)?, node: at(1)?, watch: at(2)? });
        }
        Ok(places)
    }

    fn directory(&self) -> Result<(PathBuf, Option<tempfile::TempDir>), Failure> {
        if let Some(data) = &self.data {
            return Ok((data.clone(), None));
        }
        let directory = tempfile::Builder::new().prefix("dev-").tempdir();
        let directory = directory.map_err(Failure::system("make a directory"))?;
        Ok((directory.path().to_owned(), Some(directory)))
    }

    /// Returns the command-line arguments for the node at `place`.
    fn words(
        &self,
        places: &[Place],
        place: &Place,
        front: Option<&'static str>,
        data: &Path,
    ) -> Vec<OsString> {
        let (id, watch) = (place.id.get().to_string(), place.watch.to_string());
        let nodes = named(places);
        let words =
            ["run", "--id", &id, "--cluster", NAME, "--nodes", &nodes, "--metrics-addr", &watch];
        let mut words: Vec<OsString> = words.map(OsString::from).to_vec();
        words.extend(["--data".into(), data.join(place.id.to_string()).into()]);
        if let Some(option) = front {
            words.extend([option.into(), place.front.to_string().into()]);
        }
        words.extend(self.run.iter().cloned());
        words
    }
}

impl Place {
    /// Returns `true` if the node passes its liveness check.
    fn is_up(&self) -> bool {
        let ask = || {
            let mut stream = TcpStream::connect(self.watch)?;
            stream.set_read_timeout(Some(ANSWER))?;
            stream.write_all(b"GET /live HTTP/1.1\r\n\r\n")?;
            io::read_to_string(stream)
        };
        ask().is_ok_and(|said| said.starts_with("HTTP/1.1 200 "))
    }
}

impl Trial {
    fn of(places: &[Place]) -> Self {
        Self {
            program: std::env::args().next().unwrap_or_default(),
            whom: format!("--cluster {NAME} --nodes {}", named(places)),
            fronts: places.iter().map(|place| place.front.port()).collect(),
        }
    }
}

/// Parses the base port, which must be 0 or within [`PORTS`].
fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| *port == 0 || PORTS.contains(port));
    port.ok_or_else(|| format!("expected {} to {}, or 0 for any", PORTS.start(), PORTS.end()))
}

/// Formats the value of `--nodes`.
fn named(places: &[Place]) -> String {
    let named = |place: &Place| format!("{}={}", place.id.get(), place.node);
    places.iter().map(named).collect::<Vec<_>>().join(",")
}

fn invitation(hints: &[String]) -> String {
    let hints: String = hints.iter().map(|hint| format!("  {hint}\n")).collect();
    format!("\nTry, in another terminal:\n{hints}End it with Ctrl-C.\n\n")
}

fn overview(places: &[Place], data: &Path) -> String {
    let metrics = |place: &Place| format!("http://{}/metrics", place.watch);
    let row = |place: &Place| [place.id.to_string(), place.node.to_string(), metrics(place)];
    let rows: Vec<_> = places.iter().map(row).collect();
    format!("{}data in {}\n", table(["node", "peers", "metrics"], &rows), data.display())
}

/// Waits until all nodes are up.
///
/// # Errors
/// Returns the event that interrupted the wait.
fn await_all(places: &[Place], news: &Receiver<News>) -> Result<(), News> {
    for place in places {
        while !place.is_up() {
            if let Ok(news) = news.recv_timeout(GLANCE) {
                return Err(news);
            }
        }
    }
    Ok(())
}

/// Waits for a stop signal or for all nodes to exit. Returns the number of nodes still running.
fn attend(nodes: usize, news: &Receiver<News>) -> usize {
    let mut left = nodes;
    while left > 0 {
        match news.recv() {
            Ok(News::Ended(_)) => left -= 1,
            Ok(News::Stop) | Err(_) => break,
        }
    }
    left
}

/// Stops the nodes, of which `left` are still running. Kills any node that does not exit in time.
fn end(nodes: &[Arc<Supervisor>], mut left: usize, news: &Receiver<News>) {
    nodes.iter().for_each(|node| node.let_go());
    let deadline = Instant::now() + PATIENCE;
    while left > 0 {
        match news.recv_deadline(deadline) {
            Ok(News::Ended(_)) => left -= 1,
            Ok(News::Stop) => {}
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                return nodes.iter().for_each(|node| node.kill());
            }
        }
    }
}
