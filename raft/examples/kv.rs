//! An interactive replicated map: `cargo run -p raft --example kv`.
//!
//! Runs three nodes on threads of this process. Use `set KEY VALUE` and `get KEY` to access the map, and `status` to
//! list the nodes. `crash` kills the leader and `restart` restarts it. The map stays available throughout.

#![allow(clippy::print_stdout)]

use std::collections::BTreeMap;
use std::io::{BufRead, Write, stdin, stdout};

use cluster::{Cluster, Fault, NodeId, Role};
use raft::{Client, Config, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Map(BTreeMap<String, String>);

impl StateMachine for Map {
    /// A key and its new value.
    type Command = (String, String);
    /// The previous value of the key.
    type Output = Option<String>;
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, (key, value): &(String, String)) -> Option<String> {
        self.0.insert(key.clone(), value.clone())
    }

    fn query(&self, key: &String) -> Option<String> {
        self.0.get(key).cloned()
    }

    fn size_of((key, value): &(String, String)) -> usize {
        key.len() + value.len()
    }
}

fn main() -> anyhow::Result<()> {
    let (map, mut nodes) = Client::builder("maps", Config::new(Map::default())).start(3)?;
    let mut crashed = Vec::new();
    println!("set KEY VALUE, get KEY, status, crash, restart; exit with Ctrl-D");
    for line in stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["set", key, value] => match map.write((key.into(), value.into())).wait() {
                Ok(Some(before)) => println!("previous value: {before}"),
                Ok(None) => println!("no previous value"),
                Err(error) => println!("{error}"),
            },
            ["get", key] => match map.read(key.into()).wait() {
                Ok(Some(value)) => println!("{value}"),
                Ok(None) => println!("not set"),
                Err(error) => println!("{error}"),
            },
            ["status"] => status(&map),
            ["crash"] => {
                if let Some(node) = leader(&map) {
                    nodes.inject(&Fault::Crash { node })?;
                    crashed.push(node);
                    println!("{node} is down");
                }
            }
            ["restart"] => {
                for node in crashed.drain(..) {
                    nodes.inject(&Fault::Restart { node })?;
                    println!("{node} is up");
                }
            }
            [] => {}
            _ => println!("set KEY VALUE, get KEY, status, crash, restart"),
        }
        stdout().flush()?;
    }
    nodes.shutdown();
    Ok(())
}

fn leader(map: &Client<Map>) -> Option<NodeId> {
    let nodes = map.members().iter().filter_map(|&node| map.status(node).wait().ok());
    nodes.filter(|status| status.role == Role::Leader).map(|status| status.node).next()
}

fn status(map: &Client<Map>) {
    for &node in map.members() {
        match map.status(node).wait() {
            Ok(it) => println!("{node}: {:?} in {}, applied {}", it.role, it.term, it.applied),
            Err(_) => println!("{node}: down"),
        }
    }
}
