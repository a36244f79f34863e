//! A whole cluster in one terminal, for trying out.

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
use crate::net::process::Stop;
use crate::{InvalidConfig, NodeId};

/// How far the ports of peers are from those of clients, and those of watchers from those of peers.
const STRIDE: u16 = 10_000;
/// The first port: so that all ports there are suffice.
const PORTS: RangeInclusive<u16> = 1024..=45_000;
/// How often to look whether a node is up.
const GLANCE: Duration = Duration::from_millis(20);
/// How long it may take to say.
const ANSWER: Duration = Duration::from_secs(1);
/// How long the nodes may take to end.
const PATIENCE: Duration = Duration::from_secs(20);
/// What such a cluster is called.
const NAME: &str = "dev";

/// A cluster of processes in this terminal, each of them `run`, on disks.
///
/// They end with this one, however that ends: each stops when its standard input does.
#[derive(Clone, Debug, clap::Args)]
pub struct Dev {
    /// How many nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Where they keep what they have promised, a directory each; if it is not given, where it goes away
    /// at the end
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The first node's port for clients; those of the others follow. Peers meet 10000 above, HTTP is
    /// answered 20000 above. With 0, any ports that are free
    #[arg(long, default_value_t = 6380, value_parser = port)]
    port: u16,
    /// Start a node again when it ends by itself, or is killed
    #[arg(long)]
    restart: bool,
    /// What to tell each node besides
    #[arg(last = true, value_name = "ARGUMENTS OF RUN")]
    run: Vec<OsString>,
}

/// How to try such a cluster out.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The program that runs it, as it was called.
    pub program: String,
    /// The options that say which cluster is meant, and where it is.
    pub whom: String,
    /// Where clients of the front of each node reach it, if they have such; the first node's first.
    pub fronts: Vec<u16>,
}

/// A node of such a cluster, and where it is.
#[derive(Clone, Copy, Debug)]
struct Place {
    id: NodeId,
    /// Where clients of its front reach it, if it has one.
    front: SocketAddr,
    /// Where its peers, and clients of the pattern itself, do.
    node: SocketAddr,
    /// Where it answers HTTP.
    watch: SocketAddr,
}

impl Dev {
    /// Runs it until the process is told to end, or all nodes have ended. Each is told where its front
    /// listens by the option `front`, if they have such; the commands that `hints` returns are printed once
    /// all are up, for another terminal.
    ///
    /// # Errors
    /// When a port is in use, or a node ends before all are up: either is named.
    pub fn run(
        self,
        front: Option<&'static str>,
        hints: impl FnOnce(&Trial) -> Vec<String>,
    ) -> Result<(), Failure> {
        let stop = Stop::listen().map_err(Failure::system("listen for signals"))?;
        let places = self.places()?;
        let (data, _goes_away) = self.directory()?;
        let program = std::env::current_exe().map_err(Failure::system("find this program"))?;
        // Blocked output must keep this process neither from restarting its nodes nor from exiting.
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
            // If that cannot be, the node says so.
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
            console.say("ending: the nodes hand over first\n");
        }
        end(&nodes, left, &news);
        match begun {
            Err(News::Ended(node)) => Err(Failure::Unstarted { node }),
            Ok(()) | Err(News::Stop) => Ok(()),
        }
    }

    /// Where each node is: at ports that are free now. If another process takes one before its node comes to it, the
    /// node says so.
    fn places(&self) -> Result<Vec<Place>, Failure> {
        // Until all are found: the system gives none twice.
        let mut held = Vec::new();
        let mut at = |port| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port));
            let listener = listener.map_err(|error| {
                let expected =
                    format!("a free port ({error}); choose others by --port, or any by --port 0");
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

    /// How the node at `place` is started.
    fn words(
        &self,
        places: &[Place],
        place: &Place,
        front: Option<&'static str>,
        data: &Path,
    ) -> Vec<OsString> {
        let (id, watch) = (place.id.get().to_string(), place.watch.to_string());
        let nodes = named(places);
        let words = ["run", "--id", &id, "--cluster", NAME, "--nodes", &nodes, "--watch", &watch];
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
    /// Whether the node is up, by its health check.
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

/// The first port: 0, or one of [`PORTS`].
fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| *port == 0 || PORTS.contains(port));
    port.ok_or_else(|| format!("expected {} to {}, or 0 for any", PORTS.start(), PORTS.end()))
}

/// The nodes as they are told of each other.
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
/// What came in between.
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

/// Waits until the process is told to end, or all nodes have ended; how many have not.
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

/// Ends the nodes, of which `left` have not ended yet: by force those that take too long.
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
