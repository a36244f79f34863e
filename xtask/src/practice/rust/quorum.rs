//! Leaderless registers: each write is stored on a majority, and each read queries a majority.
//!
//! ```text
//! message  from, to                  meaning
//! read     a client, to any node     read `key`, and reply with `value`
//! write    a client, to any node     set `key` to `value`
//! get      the coordinator, to all   request the version and value of `key`
//! got      reply                     the replica's version and value
//! put      the coordinator, to all   store this version and value, unless yours is newer
//! stored   reply                     acknowledges the put
//! ```
//!
//! The node that receives a client's request is its coordinator. Reads and writes have the same two phases: query a
//! majority, then store the latest value on a majority.

// TEMPLATE: #![allow(dead_code, unused)] // remove when all TODOs are done

mod node;

use std::collections::{BTreeMap, BTreeSet};

use node::{Fields, Handlers, Json, Message, Node, run};

#[derive(Default)]
struct Quorum {
    /// The version and the value of each key.
    values: Fields,
    /// The requests in progress, by a unique round number.
    rounds: BTreeMap<i64, Round>,
}

/// The state of a client request in progress.
#[derive(Default)]
struct Round {
    request: Message,
    found: BTreeMap<String, Json>,
    latest: Json,
    stored: BTreeSet<String>,
}

impl Handlers for Quorum {
    fn start(&mut self, node: &mut Node) {
        self.values = node.disk.clone();
    }

    fn tick(&mut self, _: &mut Node) {}

    fn handle(&mut self, node: &mut Node, message: Message) {
        match message.kind.as_str() {
            "read" | "write" => self.begin(node, message),
            "get" => self.on_get(node, &message),
            "got" => self.on_got(node, &message),
            "put" => self.on_put(node, &message),
            "stored" => self.on_stored(node, &message),
            kind => panic!("no handler for {kind}"),
        }
    }
}

impl Quorum {
    fn begin(&mut self, node: &mut Node, request: Message) {
        let number = node.random(1 << 48);
        let key = request.get("key").to_string();
        self.rounds.insert(number, Round { request, ..Round::default() });
        for id in node.ids.clone() {
            node.send(&id, "get", &[("round", number.into()), ("key", key.as_str().into())]);
        }
    }

    fn on_get(&mut self, node: &mut Node, message: &Message) {
        let first = Json::from(vec![0i64.into(), "".into(), 0i64.into()]);
        let nothing = || vec![first, Json::Null].into();
        let found = self.values.get(&message.get("key").text()).cloned().unwrap_or_else(nothing);
        node.send(&message.src, "got", &[("round", message.get("round")), ("found", found)]);
    }

    fn on_got(&mut self, node: &mut Node, message: &Message) {
        // TODO: Record the message's `found` under its sender, because messages may be duplicated.
        // Continue exactly once, when `node.majority` nodes have replied.
        // TODO: Find the latest version. Versions are lists, which compare from left to right.
        // TODO: For a write, pair its value with a newer version: a higher count, this node's name and a random number.
        // The count alone is not unique, because two nodes may write concurrently and a node may forget the versions
        // that it issued.
        // TODO: Store the latest in the round, and send it to all nodes in a "put". Why must a read do this too?
        // BEGIN SOLUTION
        let Some(round) = self.rounds.get_mut(&message.get("round").number()) else { return };
        let is_duplicate = round.found.insert(message.src.clone(), message.get("found")).is_some();
        if is_duplicate || round.found.len() != node.majority {
            return;
        }
        round.latest = round.found.values().max().expect("a majority has answered").clone();
        if round.request.kind == "write" {
            let count = round.latest.list()[0].list()[0].number() + 1;
            let version = vec![count.into(), node.id.as_str().into(), node.random(1 << 32).into()];
            round.latest = vec![version.into(), round.request.get("value")].into();
        }
        let (key, latest) = (round.request.get("key").to_string(), round.latest.clone());
        let fields =
            [("round", message.get("round")), ("key", key.as_str().into()), ("latest", latest)];
        for id in node.ids.clone() {
            node.send(&id, "put", &fields);
        }
        // END SOLUTION
    }

    fn on_put(&mut self, node: &mut Node, message: &Message) {
        // TODO: If the message's `latest` is newer than the local version, keep it and save it under its key.
        // TODO: Send "stored" back in either case.
        // BEGIN SOLUTION
        let (key, latest) = (message.get("key").text(), message.get("latest"));
        if self.values.get(&key).is_none_or(|known| known.list()[0] < latest.list()[0]) {
            node.save(&key, latest.clone());
            self.values.insert(key, latest);
        }
        node.send(&message.src, "stored", &[("round", message.get("round"))]);
        // END SOLUTION
    }

    fn on_stored(&mut self, node: &mut Node, message: &Message) {
        // TODO: Record the sender. At `node.majority` distinct senders, remove the round and reply to its request.
        // The reply to a read includes the `value`.
        // BEGIN SOLUTION
        let number = message.get("round").number();
        let Some(round) = self.rounds.get_mut(&number) else { return };
        round.stored.insert(message.src.clone());
        if round.stored.len() < node.majority {
            return;
        }
        let Round { request, latest, .. } = self.rounds.remove(&number).expect("it was there");
        match request.kind.as_str() {
            "write" => node.reply(&request, &[]),
            _ => node.reply(&request, &[("value", latest.list()[1].clone())]),
        }
        // END SOLUTION
    }
}

fn main() {
    run(Quorum::default());
}
