//! Registers on a log that is replicated with Raft. See figure 2 of https://raft.github.io/raft.pdf.
//!
//! ```text
//! message       from, to               meaning
//! read, write   a client, to any node  read `key`, or set `key` to `value`
//! request_vote  a candidate, to all    requests a vote in `term`; its log has `length` entries and ends in `last_term`
//! vote          reply                  whether the vote is `granted`
//! append        the leader, to all     `entries` follow entry number `before`, whose term is `before_term`; the first
//!                                      `commit` entries are committed. Without entries, this is a heartbeat
//! appended      reply                  the logs match up to `length`. If entry `before` does not match, `length` is
//!                                      null and `hint` is the number of entries that may match
//! ```
//!
//! Entries are numbered from 1. The checker also reads `node.leader` and `node.epoch`, which is the current term.

// TEMPLATE: #![allow(dead_code, unused)] // remove when all TODOs are done

mod node;

use std::collections::{BTreeMap, BTreeSet};

use node::{Fields, Handlers, Json, Message, Node, UNAVAILABLE, run};

/// The heartbeat interval in milliseconds.
const HEARTBEAT: i64 = 50;

#[derive(Default)]
struct Raft {
    role: Role,
    vote: Json,
    log: Vec<Entry>,
    /// The number of committed entries.
    commit: usize,
    /// The number of entries applied to `values`.
    applied: usize,
    values: Fields,
    /// The pending client requests, by the number of their log entry.
    waiting: BTreeMap<usize, Message>,
    votes: BTreeSet<String>,
    followers: BTreeMap<String, Progress>,
    deadline: i64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// A log entry. The command is a key and a value, or null for a read.
#[derive(Clone)]
struct Entry {
    term: i64,
    command: Json,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The number of entries known to match on the follower.
    matching: usize,
    /// The number of entries that precede the next entry to send.
    next: usize,
}

impl Entry {
    fn json(&self) -> Json {
        vec![self.term.into(), self.command.clone()].into()
    }

    fn of(json: &Json) -> Self {
        let entry = json.list();
        Self { term: entry[0].number(), command: entry[1].clone() }
    }
}

impl Handlers for Raft {
    fn start(&mut self, node: &mut Node) {
        if let Some(saved) = node.disk.get("vote").map(Json::list) {
            (node.epoch, self.vote) = (saved[0].number(), saved[1].clone());
        }
        while let Some(entry) = node.disk.get(&format!("log {}", self.log.len() + 1)) {
            self.log.push(Entry::of(entry));
        }
        self.follow(node, None);
    }

    fn tick(&mut self, node: &mut Node) {
        if node.now >= self.deadline {
            match self.role {
                Role::Leader => self.replicate(node),
                Role::Follower | Role::Candidate => self.start_election(node),
            }
        }
    }

    fn handle(&mut self, node: &mut Node, message: Message) {
        if let Some(Json::Number(term)) = message.fields.get("term") {
            self.see(node, *term);
        }
        match message.kind.as_str() {
            "request_vote" => self.on_request_vote(node, &message),
            "vote" => self.on_vote(node, &message),
            "append" => self.on_append(node, &message),
            "appended" => self.on_appended(node, &message),
            "read" | "write" => self.propose(node, message),
            kind => panic!("no handler for {kind}"),
        }
    }
}

impl Raft {
    fn follow(&mut self, node: &mut Node, leader: Option<&str>) {
        self.role = Role::Follower;
        node.leader = leader.map(str::to_owned);
        self.waiting.clear();
        self.set_timeout(node);
    }

    fn set_timeout(&mut self, node: &mut Node) {
        self.deadline = node.now + 150 + node.random(150);
    }

    fn last_term(&self, length: usize) -> i64 {
        if length == 0 { 0 } else { self.log[length - 1].term }
    }

    fn promise(&mut self, node: &mut Node, term: i64, vote: Json) {
        node.epoch = term;
        self.vote = vote;
        node.save("vote", vec![term.into(), self.vote.clone()].into());
    }

    fn see(&mut self, node: &mut Node, term: i64) {
        if term > node.epoch {
            self.promise(node, term, Json::Null);
            // A running timeout continues, or candidates that cannot win would hold back the one that can.
            if self.role == Role::Leader {
                self.follow(node, None);
            }
            (self.role, node.leader) = (Role::Follower, None);
        }
    }

    fn append(&mut self, node: &mut Node, entry: Entry) {
        node.save(&format!("log {}", self.log.len() + 1), entry.json());
        self.log.push(entry);
    }

    fn start_election(&mut self, node: &mut Node) {
        // TODO: Become a candidate in the next term, vote for yourself with `promise`, and reset the timeout.
        // TODO: Send "request_vote" to all other nodes.
        // BEGIN SOLUTION
        self.role = Role::Candidate;
        node.leader = None;
        let id = node.id.clone();
        self.promise(node, node.epoch + 1, id.as_str().into());
        self.votes = BTreeSet::from([id]);
        self.set_timeout(node);
        let length = self.log.len();
        let fields = [
            ("term", node.epoch.into()),
            ("length", length.into()),
            ("last_term", self.last_term(length).into()),
        ];
        for other in node.others.clone() {
            node.send(&other, "request_vote", &fields);
        }
        // END SOLUTION
    }

    fn on_request_vote(&mut self, node: &mut Node, message: &Message) {
        // TODO: Grant the vote if the term is your current term, you have not voted for another node, and the
        // candidate's log is at least as up to date: a later last term, or the same term and no fewer entries.
        // TODO: Before granting, save the vote with `promise` and reset the timeout. Send "vote" in either case.
        // BEGIN SOLUTION
        let own = (self.last_term(self.log.len()), self.log.len() as i64);
        let theirs = (message.get("last_term").number(), message.get("length").number());
        let candidate = Json::from(message.src.as_str());
        let is_free = self.vote == Json::Null || self.vote == candidate;
        let granted = message.get("term").number() == node.epoch && is_free && theirs >= own;
        if granted {
            self.promise(node, node.epoch, candidate);
            self.set_timeout(node);
        }
        let fields = [("term", node.epoch.into()), ("granted", granted.into())];
        node.send(&message.src, "vote", &fields);
        // END SOLUTION
    }

    fn on_vote(&mut self, node: &mut Node, message: &Message) {
        // TODO: Count the votes granted in this term, including your own. At `node.majority`, become the leader.
        // BEGIN SOLUTION
        let is_current = message.get("term").number() == node.epoch;
        if self.role == Role::Candidate && is_current && message.get("granted").is_true() {
            self.votes.insert(message.src.clone());
            if self.votes.len() >= node.majority {
                self.become_leader(node);
            }
        }
        // END SOLUTION
    }

    fn become_leader(&mut self, node: &mut Node) {
        self.role = Role::Leader;
        node.leader = Some(node.id.clone());
        let progress = Progress { matching: 0, next: self.log.len() };
        self.followers = node.others.iter().map(|other| (other.clone(), progress)).collect();
        // Entries of earlier terms are committed together with the first request of this term.
        self.replicate(node);
    }

    fn replicate(&mut self, node: &mut Node) {
        // TODO: Send "append" to every other node, with the entries after that node's `next`.
        // BEGIN SOLUTION
        self.deadline = node.now + HEARTBEAT;
        for (other, Progress { next, .. }) in &self.followers {
            let entries: Vec<Json> = self.log[*next..].iter().map(Entry::json).collect();
            let fields = [
                ("term", node.epoch.into()),
                ("before", (*next).into()),
                ("before_term", self.last_term(*next).into()),
                ("entries", entries.into()),
                ("commit", self.commit.into()),
            ];
            node.send(other, "append", &fields);
        }
        // END SOLUTION
    }

    fn on_append(&mut self, node: &mut Node, message: &Message) {
        // TODO: An earlier term means that the sender was deposed. Reply with null for `length` and 0 for `hint`.
        // TODO: Otherwise follow the sender. Reject the message unless your log has entry `before` with that term.
        //       After a conflict, hint at `self.commit`, because going back one entry at a time is too slow.
        // TODO: If an entry's term differs from the leader's, remove that entry and all later entries. Remove them from
        // the disk too, last entry first, by saving null under keys such as "log 7".
        // TODO: Append the entries that you lack.
        // TODO: Apply the committed entries, but only as far as your log is known to match. Send "appended".
        // BEGIN SOLUTION
        let answer = |node: &mut Node, length: Json, hint: usize| {
            let fields = [("term", node.epoch.into()), ("length", length), ("hint", hint.into())];
            node.send(&message.src, "appended", &fields);
        };
        if message.get("term").number() < node.epoch {
            return answer(node, Json::Null, 0);
        }
        self.follow(node, Some(&message.src));
        let before = message.get("before").number() as usize;
        let fits = self.log.len() >= before
            && self.last_term(before) == message.get("before_term").number();
        if !fits {
            let hint = if self.log.len() < before { self.log.len() } else { self.commit };
            return answer(node, Json::Null, hint);
        }
        let entries = message.get("entries").list();
        for (index, entry) in (before..).zip(entries.iter().map(Entry::of)) {
            if self.log.get(index).is_some_and(|own| own.term != entry.term) {
                for removed in (index + 1..=self.log.len()).rev() {
                    node.save(&format!("log {removed}"), Json::Null);
                }
                self.log.truncate(index);
            }
            if index == self.log.len() {
                self.append(node, entry);
            }
        }
        let length = before + entries.len();
        self.apply(node, length.min(message.get("commit").number() as usize));
        answer(node, length.into(), 0);
        // END SOLUTION
    }

    fn on_appended(&mut self, node: &mut Node, message: &Message) {
        // TODO: If you are still the leader of that term, update the sender's `matching` and `next`.
        // TODO: Find the last entry that a majority has. If it is from the current term, apply the log up to it.
        // BEGIN SOLUTION
        if self.role != Role::Leader || message.get("term").number() < node.epoch {
            return;
        }
        let follower = self.followers.get_mut(&message.src).expect("only followers answer");
        let Json::Number(length) = message.get("length") else {
            follower.next = follower.matching.max(message.get("hint").number() as usize);
            return;
        };
        follower.matching = follower.matching.max(length as usize);
        follower.next = follower.next.max(follower.matching);
        let mut lengths: Vec<usize> = self.followers.values().map(|it| it.matching).collect();
        lengths.push(self.log.len());
        lengths.sort_unstable_by(|one, other| other.cmp(one));
        let length = lengths[node.majority - 1];
        if self.last_term(length) == node.epoch {
            self.apply(node, length);
        }
        // END SOLUTION
    }

    fn apply(&mut self, node: &mut Node, commit: usize) {
        self.commit = self.commit.max(commit);
        while self.applied < self.commit {
            if let Json::List(write) = &self.log[self.applied].command {
                self.values.insert(write[0].to_string(), write[1].clone());
            }
            self.applied += 1;
            let Some(request) = self.waiting.remove(&self.applied) else { continue };
            if request.kind == "write" {
                node.reply(&request, &[]);
            } else {
                let value = self.values.get(&request.get("key").to_string());
                node.reply(&request, &[("value", value.cloned().unwrap_or_default())]);
            }
        }
    }

    fn propose(&mut self, node: &mut Node, request: Message) {
        // TODO: Refuse the request unless you are the leader.
        // TODO: Append an entry, record the waiting request, and replicate.
        // TODO: A read also needs an entry, so that a leader that was deposed without noticing cannot serve it.
        // BEGIN SOLUTION
        if self.role != Role::Leader {
            return node.refuse(&request, UNAVAILABLE);
        }
        // A read also needs an entry, so that a leader that was deposed without noticing cannot serve it.
        let write = || vec![request.get("key"), request.get("value")].into();
        let command = if request.kind == "write" { write() } else { Json::Null };
        self.append(node, Entry { term: node.epoch, command });
        self.waiting.insert(self.log.len(), request);
        self.replicate(node);
        // END SOLUTION
        // TEMPLATE: node.refuse(&request, UNAVAILABLE);
    }
}

fn main() {
    run(Raft::default());
}
