//! Measures write latency and throughput on three nodes that use TCP and write-ahead logs:
//! `cargo run --release -p raft --features net --example tcp`.
//!
//! The servers share a process only to keep the example simple. They communicate only through their addresses, so each
//! could run on a different machine. A write is acknowledged once it is on the disks of two servers.

#![allow(clippy::print_stdout)]

use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use cluster::NodeId;
use cluster::net::Server;
use raft::{Client, Config, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

/// A state machine that counts the bytes in its commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Scale(u64);

impl StateMachine for Scale {
    type Command = Vec<u8>;
    /// The total number of bytes so far.
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, bytes: &Vec<u8>) -> u64 {
        self.0 += bytes.len() as u64;
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn size_of(bytes: &Vec<u8>) -> usize {
        bytes.len()
    }
}

fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (mut listeners, mut nodes) = (Vec::new(), Vec::new());
    for id in (1..=3).map(NodeId::new) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        nodes.push(format!("{id}={}", listener.local_addr()?));
        listeners.push((id, listener));
    }
    let (nodes, mut servers) = (nodes.join(","), Vec::new());
    for (id, listener) in listeners {
        let (_, server) = Client::builder("scales", Config::new(Scale::default()))
            .directory(directory.path().join(id.to_string()))
            .serve_with(id, &nodes, |server| server.listener(listener))?;
        println!("{id} is listening on {}", server.addr());
        servers.push(server);
    }
    let scale = Client::<Scale>::connect_to("scales", &nodes)?;
    scale.write(vec![0; 256]).wait()?;
    println!("256 bytes per write, data in {}", directory.path().display());
    measure(&scale, "1 write at a time", 1000, 1)?;
    measure(&scale, "64 writes at a time", 20_000, 64)?;
    measure(&scale, "256 writes at a time", 20_000, 256)?;
    println!("{} bytes in total", scale.read(()).wait()?);
    for server in servers {
        server.retire(Duration::from_secs(5), Server::hand_over);
    }
    Ok(())
}

/// Performs `count` writes with `at_a_time` in flight, and prints the throughput and latency.
fn measure(
    scale: &Client<Scale>,
    what: &str,
    count: usize,
    at_a_time: usize,
) -> anyhow::Result<()> {
    let mut took = Vec::with_capacity(count);
    let mut under_way = std::collections::VecDeque::new();
    let start = Instant::now();
    for _ in 0..count {
        if under_way.len() == at_a_time {
            let (asked, call): (Instant, raft::Call<u64>) =
                under_way.pop_front().expect("non-empty");
            call.wait()?;
            took.push(asked.elapsed());
        }
        under_way.push_back((Instant::now(), scale.write(vec![0; 256])));
    }
    for (asked, call) in under_way {
        call.wait()?;
        took.push(asked.elapsed());
    }
    let rate = count as f64 / start.elapsed().as_secs_f64();
    took.sort_unstable();
    let at = |percent: usize| took[(took.len() - 1) * percent / 100];
    println!("{what}: {rate:.0} per second, p50 {:?}, p99 {:?}", at(50), at(99));
    Ok(())
}
