//! Measures the resource use and performance of a store with many keys.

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
use crate::common::{median, memory, table};
use crate::ours;
use crate::servers::clients::{self, RespWire, Response, Wire};
use crate::servers::directory::{self, with_logs};
use crate::servers::nodes::{Leaderless, NODES};
use crate::servers::process;
use crate::servers::workload::{Op, VALUE};

/// The memory budget for a node's data, in MiB.
const MEMORY: &str = "320";
/// The total memory limit for a node in a cgroup, in bytes.
const MEMORY_LIMIT: u64 = 512_000_000;
/// The number of requests per sample.
const SAMPLE: u64 = 200_000;
/// The number of samples, of which the median is reported.
const ROUNDS: u64 = 5;
/// The timeout for any operation of a node.
const TIMEOUT: Duration = Duration::from_secs(1_800);

pub(crate) fn measure(counts: &[u64]) -> anyhow::Result<()> {
    let parent = std::env::var_os("QUORUM_CGROUP").map(PathBuf::from);
    let mut stores = Vec::new();
    for &count in counts {
        println!("writing {count} keys");
        let directory = directory::create(&format!("space-{count}"))?;
        let cgroups = parent.as_deref().map_or(Ok(Vec::new()), |parent| cgroups(parent, count))?;
        let path = directory.path();
        let (nodes, rate) = with_logs(path, || fill(path, count, &cgroups))?;
        stores.push(Filled { nodes, _cgroups: cgroups, directory, count, rate });
    }
    let caches: &[Cache] =
        if parent.is_some() { &[Cache::Limited] } else { &[Cache::Warm, Cache::Cold] };
    caches.iter().try_for_each(|&cache| print_costs(&stores, cache))?;
    let mut table = table([
        "keys",
        "fill, k/s",
        "peak memory per node, MB",
        "disk per node, MB",
        "start to first read, s",
        "all keys listed, s",
        "disk rebuild, s",
    ]);
    for mut store in stores {
        let Filled { ref mut nodes, ref directory, count, rate, .. } = store;
        println!("{count} keys: restarting a node, listing all keys, and rebuilding a lost disk");
        let path = directory.path();
        let ids = nodes.processes.iter().map(process::ServerProcess::id);
        let memory = ids.filter_map(|id| memory(id, "VmHWM")).max().unwrap_or_default();
        let sizes = [memory, bytes_in(&ours::data(path, 0))?].map(|bytes| bytes / 1_000_000);
        let row = [count.to_string(), format!("{rate:.0}")].into_iter();
        let row = row.chain(sizes.map(|it| it.to_string()));
        table.add_row(row.chain(with_logs(path, || recover(nodes, path, count))?));
    }
    println!("{table}");
    Ok(())
}

/// Creates a cgroup for each node of the store with `count` keys.
fn cgroups(parent: &Path, count: u64) -> anyhow::Result<Vec<Cgroup>> {
    let cgroup = |id| Cgroup::new(parent, &format!("quorum-{count}-n{id}"), MEMORY_LIMIT);
    (1..=NODES).map(cgroup).collect::<anyhow::Result<_>>().context("QUORUM_CGROUP")
}

/// The state of the page cache at the start of a sample. Each cache miss makes a request slower, so two stores are
/// comparable only in the same state.
#[derive(Clone, Copy, Debug)]
enum Cache {
    /// All files of the store are cached, if the machine has enough memory.
    Warm,
    /// No file of the store is cached.
    Cold,
    /// The cache is bounded by each node's [`MEMORY_LIMIT`].
    Limited,
}

/// The cost of the requests in one sample.
#[derive(Clone, Copy)]
struct Cost {
    /// The CPU time of all nodes per request, in microseconds.
    cpu: f64,
    /// The throughput, in thousands of requests per second.
    rate: f64,
}

/// Prints the median cost of a put and of a get for each store. The stores take turns, so that noise affects them
/// equally.
fn print_costs(stores: &[Filled], cache: Cache) -> anyhow::Result<()> {
    let mut samples = vec![[Vec::new(), Vec::new()]; stores.len()];
    for round in 0..ROUNDS {
        println!("timing requests, cache {cache:?}: round {} of {ROUNDS}", round + 1);
        let nth = 2 * (cache as u64 * ROUNDS + round);
        for (store, [puts, gets]) in stores.iter().zip(&mut samples) {
            puts.push(store.cost(Op::Put, nth, cache)?);
            gets.push(store.cost(Op::Get, nth + 1, cache)?);
        }
    }
    let title = format!("keys, cache {cache:?}");
    let mut table = table([&*title, "CPU µs per put", "per get", "puts, k/s", "gets, k/s"]);
    for (store, [puts, gets]) in stores.iter().zip(&samples) {
        let cpu = [puts, gets].map(|costs| median(costs.iter().map(|it| it.cpu)));
        let rates = [puts, gets].map(|costs| median(costs.iter().map(|it| it.rate)));
        let medians = cpu.iter().chain(&rates).map(|it| format!("{it:.1}"));
        table.add_row([store.count.to_string()].into_iter().chain(medians));
    }
    println!("{table}");
    Ok(())
}

/// A store that has been filled with `count` keys.
struct Filled {
    nodes: Leaderless<RespWire>,
    /// Declared after `nodes`, so that the cgroups are empty when they are dropped.
    _cgroups: Vec<Cgroup>,
    directory: TempDir,
    count: u64,
    /// The throughput while filling the store, in thousands of keys per second.
    rate: f64,
}

impl Filled {
    /// Measures sample number `nth`, which consists of requests for random keys, pipelined on one connection.
    fn cost(&self, op: fn(u64) -> Op, nth: u64, cache: Cache) -> anyhow::Result<Cost> {
        each_file(self.directory.path(), &mut |mut file| match cache {
            Cache::Warm => io::copy(&mut file, &mut io::sink()).map(drop),
            Cache::Cold => Ok(fadvise(&file, 0, None, Advice::DontNeed)?),
            Cache::Limited => Ok(()),
        })?;
        let ids: Vec<u32> = self.nodes.processes.iter().map(process::ServerProcess::id).collect();
        let (before, count, size) = (process::cpu_of(&ids), self.count, SAMPLE.min(self.count));
        let any = |number: u64| (number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20) % count;
        let begun = Instant::now();
        pipeline(self.nodes.addrs[0], (nth * size..(nth + 1) * size).map(any).map(op))?;
        let rate = size as f64 / begun.elapsed().as_secs_f64() / 1e3;
        let cpu = (process::cpu_of(&ids) - before).as_secs_f64() * 1e6 / size as f64;
        Ok(Cost { cpu, rate })
    }
}

/// Starts a store and writes `count` keys. Returns the nodes and the throughput in thousands of keys per second.
fn fill(
    directory: &Path,
    count: u64,
    cgroups: &[Cgroup],
) -> anyhow::Result<(Leaderless<RespWire>, f64)> {
    // The load saturates the disk that the three nodes share, so writes need a long timeout.
    let nodes = ours::start(directory, &["--table", MEMORY, "--timeout", "10s"], cgroups)?;
    let begun = Instant::now();
    pipeline(nodes.addrs[0], (0..count).map(Op::Put))?;
    Ok((nodes, count as f64 / begun.elapsed().as_secs_f64() / 1e3))
}

/// Returns the times in seconds to restart a node, to list all keys, and to rebuild a lost disk.
fn recover(
    nodes: &mut Leaderless<RespWire>,
    directory: &Path,
    count: u64,
) -> anyhow::Result<[String; 3]> {
    let addrs = &nodes.addrs;
    let last = &mut nodes.processes[2];
    last.kill();
    let begun = Instant::now();
    last.restart()?;
    let mut read = Vec::new();
    RespWire.write(Op::Get(0), &mut read);
    let is_read = |reply: &str| RespWire.read(Op::Get(0), reply.as_bytes()) == Response::Complete;
    process::wait_for("a read", || clients::probe(addrs[2], &read, is_read))?;
    let start = begun.elapsed().as_secs_f64();

    let begun = Instant::now();
    let listed = count_keys(addrs[0])?;
    let list = begun.elapsed().as_secs_f64();
    // The additional key was written by the readiness check.
    anyhow::ensure!(listed == count + 1, "{listed} keys, expected {}", count + 1);

    let last = &mut nodes.processes[2];
    last.kill();
    std::fs::remove_dir_all(ours::data(directory, 2))?;
    std::fs::create_dir(ours::data(directory, 2))?;
    let begun = Instant::now();
    last.restart()?;
    while clients::probe(addrs[2], b"INFO\r\n", |reply| reply.contains("whole:1")).is_none() {
        anyhow::ensure!(begun.elapsed() < TIMEOUT, "not rebuilt within {TIMEOUT:?}");
    }
    let repair = begun.elapsed().as_secs_f64();
    Ok([format!("{start:.2}"), format!("{list:.1}"), format!("{repair:.0}")])
}

/// Pipelines all `ops` on one connection, and waits for all responses.
fn pipeline(addr: SocketAddr, ops: impl Iterator<Item = Op> + Clone + Send) -> anyhow::Result<()> {
    /// The number of bytes per write.
    const CHUNK: usize = 64 << 10;
    let stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let (mut writer, written) = (stream.try_clone()?, ops.clone());
    std::thread::scope(|scope| {
        let writing = scope.spawn(move || {
            let mut chunk = Vec::with_capacity(2 * CHUNK);
            for op in written {
                RespWire.write(op, &mut chunk);
                if chunk.len() >= CHUNK {
                    writer.write_all(&chunk)?;
                    chunk.clear();
                }
            }
            writer.write_all(&chunk)
        });
        let mut reader = BufReader::with_capacity(2 * CHUNK, stream);
        let mut buffer = [0; VALUE + 8];
        for op in ops {
            let length = match op {
                Op::Put(_) => "+OK\r\n".len(),
                Op::Get(_) => VALUE + 8,
            };
            let reply = &mut buffer[..length];
            reader.read_exact(reply).context("cannot read a response")?;
            if RespWire.read(op, reply) != Response::Complete {
                let rest = &reader.buffer()[..reader.buffer().len().min(200)];
                bail!("{op:?} was answered with {}{}", reply.escape_ascii(), rest.escape_ascii());
            }
        }
        writing.join().expect("the writer does not panic").context("cannot send requests")
    })
}

/// Counts the keys with `SCAN`.
fn count_keys(addr: SocketAddr) -> anyhow::Result<u64> {
    let stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut lines = BufReader::new(&stream).lines();
    let mut line = || anyhow::Ok(lines.next().context("a node closed a connection")??);
    let (mut cursor, mut count) = ("0".to_owned(), 0);
    loop {
        (&stream).write_all(format!("SCAN {cursor}\r\n").as_bytes())?;
        let first = line()?;
        anyhow::ensure!(first == "*2", "SCAN was answered with {first:?}");
        // A bulk string has two lines: the length and the content.
        cursor = line().and_then(|_| line())?;
        let keys: u64 = line()?.trim_start_matches('*').parse().context("invalid key count")?;
        (0..2 * keys).try_for_each(|_| line().map(drop))?;
        count += keys;
        if cursor == "0" {
            return Ok(count);
        }
    }
}

/// Returns the disk space that the files in `directory` use, in bytes.
fn bytes_in(directory: &Path) -> io::Result<u64> {
    let mut all = 0;
    each_file(directory, &mut |file| file.metadata().map(|it| all += it.blocks() * 512))?;
    Ok(all)
}

/// Recursively opens and visits each file in `directory`. Skips files that a node deletes concurrently.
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
