//! What a store takes that holds much, and how it does then.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use rustix::fs::{Advice, fadvise};
use tempfile::TempDir;

use crate::cgroup::Cgroup;
use crate::clients::{self, RespWire, Said, Wire};
use crate::equals::Equals;
use crate::nodes::NODES;
use crate::ours;
use crate::place::{self, Place};
use crate::process;
use crate::served::{Ask, VALUE};
use crate::table;

/// What a node may use for its data, in MiB.
const MEMORY: &str = "320";
/// What a node in a cgroup may use in all, in bytes.
const MEMORY_LIMIT: u64 = 512_000_000;
/// How many requests a cost is measured by.
const SAMPLE: u64 = 200_000;
/// How often it is measured; the median counts.
const ROUNDS: u64 = 5;
/// How long a node may take for anything.
const PATIENCE: Duration = Duration::from_secs(1_800);

pub(crate) fn measure(counts: &[u64], place: &Place) -> anyhow::Result<()> {
    let parent = std::env::var_os("QUORUM_CGROUP").map(PathBuf::from);
    let mut stores = Vec::new();
    for &count in counts {
        println!("{count} keys are written");
        let directory = place.fresh(&format!("space-{count}"))?;
        let cgroups = parent.as_deref().map_or(Ok(Vec::new()), |parent| cgroups(parent, count))?;
        let path = directory.path();
        let (nodes, rate) = place::telling_why(path, || fill(path, count, &cgroups))?;
        stores.push(Filled { nodes, _cgroups: cgroups, directory, count, rate });
    }
    let caches: &[Cache] =
        if parent.is_some() { &[Cache::Limited] } else { &[Cache::Warm, Cache::Cold] };
    caches.iter().try_for_each(|&cache| print_costs(&stores, cache))?;
    let mut table = table::new([
        "keys",
        "to write, k/s",
        "a node's most memory, MB",
        "its disk, MB",
        "start to first read, s",
        "all keys listed, s",
        "lost disk to whole, s",
    ]);
    for mut store in stores {
        let Filled { ref mut nodes, ref directory, count, rate, .. } = store;
        println!("{count} keys: a node restarts, all are listed, and a lost disk is filled again");
        let path = directory.path();
        let ids = nodes.processes.iter().map(process::Process::id);
        let memory = ids.map(process::resident_max).max().unwrap_or_default();
        let sizes = [memory, bytes_in(&ours::data(path, 0))?].map(|bytes| bytes / 1_000_000);
        let row = [count.to_string(), format!("{rate:.0}")].into_iter();
        let row = row.chain(sizes.map(|it| it.to_string()));
        table.add_row(row.chain(place::telling_why(path, || recover(nodes, path, count))?));
    }
    println!("{table}");
    Ok(())
}

/// One for each node of the store with `count` keys.
fn cgroups(parent: &Path, count: u64) -> anyhow::Result<Vec<Cgroup>> {
    let cgroup = |id| Cgroup::new(parent, &format!("quorum-{count}-n{id}"), MEMORY_LIMIT);
    (1..=NODES).map(cgroup).collect::<anyhow::Result<_>>().context("QUORUM_CGROUP")
}

/// What the system's page cache has of a store's files when a sample begins. A request costs more for each block that it
/// lacks, so two stores compare only in the same state.
#[derive(Clone, Copy, Debug)]
enum Cache {
    /// All of them, if the machine has the memory.
    Warm,
    /// Nothing.
    Cold,
    /// What fits into each node's [`MEMORY_LIMIT`].
    Limited,
}

/// What the requests of one sample took.
#[derive(Clone, Copy)]
struct Cost {
    /// The processor time of all nodes for a request, in microseconds.
    cpu: f64,
    /// Thousands of requests a second.
    rate: f64,
}

/// Prints the median cost of a put and of a get in each store. The stores take turns, so that noise hits all alike.
fn print_costs(stores: &[Filled], cache: Cache) -> anyhow::Result<()> {
    let mut samples = vec![[Vec::new(), Vec::new()]; stores.len()];
    for round in 0..ROUNDS {
        println!("requests are timed, cache {cache:?}: round {} of {ROUNDS}", round + 1);
        let nth = 2 * (cache as u64 * ROUNDS + round);
        for (store, [puts, gets]) in stores.iter().zip(&mut samples) {
            puts.push(store.cost(Ask::Put, nth, cache)?);
            gets.push(store.cost(Ask::Get, nth + 1, cache)?);
        }
    }
    let title = format!("keys, cache {cache:?}");
    let mut table = table::new([&*title, "CPU µs a put", "a get", "puts, k/s", "gets, k/s"]);
    for (store, [puts, gets]) in stores.iter().zip(&samples) {
        let cpu = [puts, gets].map(|costs| table::sorted(costs.iter().map(|it| it.cpu)));
        let rates = [puts, gets].map(|costs| table::sorted(costs.iter().map(|it| it.rate)));
        let medians = cpu.iter().chain(&rates).map(|it| format!("{:.1}", table::median(it)));
        table.add_row([store.count.to_string()].into_iter().chain(medians));
    }
    println!("{table}");
    Ok(())
}

/// A store with so many keys.
struct Filled {
    nodes: Equals<RespWire>,
    /// After `nodes`, so that they are empty when they are dropped.
    _cgroups: Vec<Cgroup>,
    directory: TempDir,
    count: u64,
    /// Thousands of keys a second, while it was filled.
    rate: f64,
}

impl Filled {
    /// What sample number `nth` of random keys takes, pipelined on one connection.
    fn cost(&self, ask: fn(u64) -> Ask, nth: u64, cache: Cache) -> anyhow::Result<Cost> {
        each_file(self.directory.path(), &mut |mut file| match cache {
            Cache::Warm => io::copy(&mut file, &mut io::sink()).map(drop),
            Cache::Cold => Ok(fadvise(&file, 0, None, Advice::DontNeed)?),
            Cache::Limited => Ok(()),
        })?;
        let ids: Vec<u32> = self.nodes.processes.iter().map(process::Process::id).collect();
        let (before, count, size) = (process::cpu_of(&ids), self.count, SAMPLE.min(self.count));
        let any = |number: u64| (number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20) % count;
        let begun = Instant::now();
        ask_all(self.nodes.doors[0], (nth * size..(nth + 1) * size).map(any).map(ask))?;
        let rate = size as f64 / begun.elapsed().as_secs_f64() / 1e3;
        let cpu = (process::cpu_of(&ids) - before).as_secs_f64() * 1e6 / size as f64;
        Ok(Cost { cpu, rate })
    }
}

/// Nodes that hold `count` keys, and how many thousands of them were written a second.
fn fill(
    directory: &Path,
    count: u64,
    cgroups: &[Cgroup],
) -> anyhow::Result<(Equals<RespWire>, f64)> {
    // All three share a disk, and are sent more than it takes: a write may have to wait.
    let nodes = ours::start(directory, &["--table", MEMORY, "--timeout", "10s"], cgroups)?;
    let begun = Instant::now();
    ask_all(nodes.doors[0], (0..count).map(Ask::Put))?;
    Ok((nodes, count as f64 / begun.elapsed().as_secs_f64() / 1e3))
}

/// How long it takes to restart a node, to list all keys, and to refill a lost disk, in seconds.
fn recover(
    nodes: &mut Equals<RespWire>,
    directory: &Path,
    count: u64,
) -> anyhow::Result<[String; 3]> {
    let doors = nodes.doors;
    let last = &mut nodes.processes[2];
    last.kill()?;
    let begun = Instant::now();
    last.restart()?;
    let mut read = Vec::new();
    RespWire.write(Ask::Get(0), &mut read);
    let is_read = |said: &str| RespWire.read(Ask::Get(0), said.as_bytes()) == Said::Whole;
    process::wait_for("a read", || clients::say(doors[2], &read, is_read))?;
    let start = begun.elapsed().as_secs_f64();

    let begun = Instant::now();
    let listed = count_keys(doors[0])?;
    let list = begun.elapsed().as_secs_f64();
    // One more than were written: that which showed that the nodes serve.
    anyhow::ensure!(listed == count + 1, "{listed} keys, expected {}", count + 1);

    let last = &mut nodes.processes[2];
    last.kill()?;
    std::fs::remove_dir_all(ours::data(directory, 2))?;
    std::fs::create_dir(ours::data(directory, 2))?;
    let begun = Instant::now();
    last.restart()?;
    while clients::say(doors[2], b"INFO\r\n", |said| said.contains("whole:1")).is_none() {
        anyhow::ensure!(begun.elapsed() < PATIENCE, "not whole within {PATIENCE:?}");
    }
    let repair = begun.elapsed().as_secs_f64();
    Ok([format!("{start:.2}"), format!("{list:.1}"), format!("{repair:.0}")])
}

/// Asks all of these on one connection, without waiting for answers, and returns once all are there.
fn ask_all(door: SocketAddr, asks: impl Iterator<Item = Ask> + Clone + Send) -> anyhow::Result<()> {
    /// How much is written at a time.
    const PIECE: usize = 64 << 10;
    let mut stream = TcpStream::connect(door)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let (mut writer, written) = (stream.try_clone()?, asks.clone());
    std::thread::scope(|scope| {
        let writing = scope.spawn(move || {
            let mut piece = Vec::with_capacity(2 * PIECE);
            for ask in written {
                RespWire.write(ask, &mut piece);
                if piece.len() >= PIECE {
                    writer.write_all(&piece)?;
                    piece.clear();
                }
            }
            writer.write_all(&piece)
        });
        let (mut said, mut begin, mut end) = (vec![0; 2 * PIECE], 0, 0);
        for ask in asks {
            let length = match ask {
                Ask::Put(_) => "+OK\r\n".len(),
                Ask::Get(_) => VALUE + 8,
            };
            while end - begin < length {
                said.copy_within(begin..end, 0);
                (begin, end) = (0, end - begin);
                let read = stream.read(&mut said[end..])?;
                anyhow::ensure!(read > 0, "a node closed a connection");
                end += read;
            }
            let answer = &said[begin..begin + length];
            if RespWire.read(ask, answer) != Said::Whole {
                bail!(
                    "{ask:?} was answered with {}",
                    said[begin..end.min(begin + 200)].escape_ascii()
                );
            }
            begin += length;
        }
        writing.join().expect("it does not panic").context("requests are sent")
    })
}

/// How many keys a client finds by `SCAN`.
fn count_keys(door: SocketAddr) -> anyhow::Result<u64> {
    let stream = TcpStream::connect(door)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut lines = BufReader::new(&stream).lines();
    let mut line = || anyhow::Ok(lines.next().context("a node closed a connection")??);
    let (mut cursor, mut count) = ("0".to_owned(), 0);
    loop {
        (&stream).write_all(format!("SCAN {cursor}\r\n").as_bytes())?;
        let first = line()?;
        anyhow::ensure!(first == "*2", "SCAN was answered with {first:?}");
        // A string takes two lines: its length, and its text.
        cursor = line().and_then(|_| line())?;
        let keys: u64 = line()?.trim_start_matches('*').parse().context("a count of keys")?;
        (0..2 * keys).try_for_each(|_| line().map(drop))?;
        count += keys;
        if cursor == "0" {
            return Ok(count);
        }
    }
}

/// How much the files in a directory take on the disk.
fn bytes_in(directory: &Path) -> io::Result<u64> {
    let mut all = 0;
    each_file(directory, &mut |file| file.metadata().map(|it| all += it.blocks() * 512))?;
    Ok(all)
}

/// Opens each file in a directory and below it, but for those that a node deletes meanwhile.
fn each_file(directory: &Path, visit: &mut dyn FnMut(File) -> io::Result<()>) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let visited = match path.is_dir() {
            true => each_file(&path, visit),
            false => File::open(&path).and_then(&mut *visit),
        };
        visited.or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })?;
    }
    Ok(())
}
