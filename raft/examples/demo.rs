//! A tour of election, replication and failover on a five-node threaded cluster, as in the study guide:
//! `cargo run -p raft --example demo`.
//!
//! Exits with an error at the first unexpected result.

#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster::call::Caller;
use cluster::threads::Threads;
use cluster::{Cluster, Fault, NodeId};
use raft::protocol::{Entry, Payload, Raft, Reply, Request};
use raft::{Client, Config, Image, LogIndex, Service, StateMachine};
use serde::{Deserialize, Serialize};

/// The timeout of each step.
const LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
enum Command {
    Set(String, i64),
    Delete(String),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(key, value) => write!(f, "SET {key}={value}"),
            Self::Delete(key) => write!(f, "DELETE {key}"),
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Variables(BTreeMap<String, i64>);

impl StateMachine for Variables {
    type Command = Command;
    /// The previous value of the variable.
    type Output = Option<i64>;
    type Query = String;
    type Answer = Option<i64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, command: &Command) -> Option<i64> {
        match command {
            Command::Set(key, value) => self.0.insert(key.clone(), *value),
            Command::Delete(key) => self.0.remove(key),
        }
    }

    fn query(&self, key: &String) -> Option<i64> {
        self.0.get(key).copied()
    }
}

type Nodes = Threads<Service<Variables>>;

fn set(key: &str, value: i64) -> Command {
    Command::Set(key.to_owned(), value)
}

fn main() -> anyhow::Result<()> {
    println!("=== Raft Consensus Demo ===");
    // Twice the default timeout, to avoid spurious elections on a busy machine.
    let timeout = Duration::from_millis(300)..=Duration::from_millis(600);
    let config = Config::new(Variables::default()).with_election_timeout(timeout);
    let (client, mut nodes) = Client::builder("demo", config).start(5)?;
    // The client always finds the leader. To look at single nodes, the tour also sends requests of the protocol.
    let probe = Caller::over(Service::core_port(nodes.port()));

    println!("\n--- Test 1: Leader Election ---");
    let (leader, term) = await_leader(&mut nodes, None)?;
    println!("{leader} was elected leader in term {term}, by a majority of five.");

    println!("\n--- Test 2: Log Replication ---");
    let mut expected = vec![set("x", 1), set("y", 2), Command::Delete("z".to_owned())];
    for command in &expected {
        append(&client, command)?;
    }
    let follower = *nodes.members().iter().find(|&&id| id != leader).context("five nodes")?;
    match probe.call(follower, Request::Write(set("x", 9)), LIMIT).wait()? {
        Err(error) => println!("Append 'SET x=9' at {follower}, a follower: refused, {error}."),
        Ok(reply) => bail!("a follower accepted a write: {reply:?}"),
    }

    println!("\n--- Test 3: Committed Entries ---");
    for id in nodes.members().to_vec() {
        print_committed(&probe, id, &expected)?;
    }

    println!("\n--- Test 4: Leader Failure ---");
    println!("Simulating failure of leader: {leader}");
    let crashed_at = Instant::now();
    nodes.inject(&Fault::Crash { node: leader })?;
    let (new_leader, new_term) = await_leader(&mut nodes, Some(leader))?;
    ensure!(new_term > term, "term {new_term} is not after term {term}");
    let took = crashed_at.elapsed().as_millis();
    println!("{new_leader} was elected leader in term {new_term}, {took} ms later.");

    println!("\n--- Test 5: Append to New Leader ---");
    let command = set("a", 100);
    append(&client, &command)?;
    expected.push(command);
    for (key, value) in [("x", Some(1)), ("y", Some(2)), ("z", None), ("a", Some(100))] {
        let found = client.read(key.to_owned()).wait()?;
        ensure!(found == value, "{key} is {found:?}, not {value:?}");
        println!("Read {key}: {found:?}");
    }

    println!("\nThe failed node restarts and recovers from its disk:");
    nodes.inject(&Fault::Restart { node: leader })?;
    print_committed(&probe, leader, &expected)?;
    nodes.shutdown();
    println!("\nAll as expected.");
    Ok(())
}

/// Waits for a leader other than `former`, and returns its id and term.
fn await_leader(nodes: &mut Nodes, former: Option<NodeId>) -> anyhow::Result<(NodeId, u64)> {
    let deadline = Instant::now() + LIMIT;
    while Instant::now() < deadline {
        for id in nodes.members().to_vec() {
            let state = nodes.state(id);
            if let Some(standing) = state.standing().filter(|_| state.leads() && Some(id) != former)
            {
                return Ok((id, standing.epoch.get()));
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    bail!("no leader within {LIMIT:?}")
}

fn append(client: &Client<Variables>, command: &Command) -> anyhow::Result<()> {
    let output = client.write(command.clone()).wait()?;
    println!("Append '{command}': SUCCESS, the variable was {output:?} before");
    Ok(())
}

/// Waits until node `id` knows that `expected` is committed, and prints its log.
fn print_committed(
    probe: &Caller<Raft<Variables>>,
    id: NodeId,
    expected: &[Command],
) -> anyhow::Result<()> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let request = Request::Committed { from: LogIndex::ZERO, max: usize::MAX };
        let reply = probe.call(id, request, LIMIT).wait()??;
        let Reply::Committed(entries) = reply else { bail!("{reply:?}") };
        let mut commands =
            Vec::from_iter(entries.iter().filter_map(|entry| entry.payload.command()));
        // A retried command may be in the log twice, although its session applies it once.
        commands.dedup();
        if commands.into_iter().eq(expected) {
            let lines: Vec<String> = entries.iter().map(describe).collect();
            println!("Node {id} committed: {}", lines.join(" "));
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "node {id} committed {entries:?}, not {expected:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn describe(entry: &Entry<Command>) -> String {
    let what = match &entry.payload {
        Payload::Noop => "no-op".to_owned(),
        Payload::Withheld => "withheld".to_owned(),
        Payload::Command(command) => command.to_string(),
        Payload::Open { .. } | Payload::OpenOn { .. } => "open session".to_owned(),
        Payload::Close(session) => format!("close {session}"),
        Payload::Configuration(configuration) => configuration.to_string(),
        Payload::Submit(submission) => format!("{} in {}", submission.command, submission.session),
    };
    format!("[{} {} {what}]", entry.index, entry.term)
}
