//! Compares the expected output of a script with the state of our nodes.

use cluster::Role;
use raft::{LogIndex, Payload};

use super::replay::{Ahead, Replay};
use super::text::numbers;
use crate::manual_cluster::n;

/// The latest state of a node according to etcd's output.
#[derive(Default, Debug, Clone)]
pub(super) struct Said {
    term: Option<u64>,
    vote: Option<u64>,
    commit: Option<u64>,
    /// The configurations that the node has switched to since the last comparison.
    configurations: Vec<String>,
}

/// Returns the number that follows `key` in `text`.
fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text.split(key).nth(1)?;
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// Returns the vote or pre-vote that `line` grants to another node, as in `2->1 MsgVoteResp Term:1 Log:0/0`.
fn grant(line: &str) -> Option<String> {
    let (grant, rest) = line.split_once(" Log:")?;
    let (route, kind) = grant.split_once(' ')?;
    let (from, to) = route.split_once("->")?;
    let is_vote = kind.starts_with("MsgVoteResp") || kind.starts_with("MsgPreVoteResp");
    (is_vote && from != to && !rest.contains("Rejected")).then(|| grant.to_owned())
}

impl Replay {
    /// Records the implementation-independent facts in `printed`. They refer to `node` unless the output names another
    /// node.
    pub(super) fn listen(&mut self, node: Option<u32>, printed: &[&str]) {
        let mut at = node;
        for line in printed {
            if let Some(rest) = line.strip_prefix("> ") {
                at = numbers(rest).first().copied();
            }
            if let Some(rest) = line.strip_prefix("HardState ") {
                let id = at.expect("a HardState line belongs to a node");
                let said = self.said.entry(id).or_default();
                said.term = field(rest, "Term:");
                // etcd omits the field if the node has not voted.
                said.vote = field(rest, "Vote:").or(Some(0));
                said.commit = field(rest, "Commit:");
            }
            self.granted[1].extend(grant(line));
            let Some(rest) = line.strip_prefix("INFO ") else { continue };
            if let Some((id, configuration)) = rest.split_once(" switched to configuration ") {
                let said = self.said.entry(numbers(id)[0]).or_default();
                said.configurations.push(configuration.to_owned());
            }
            if rest.contains(" became ") {
                let id = numbers(rest)[0];
                self.said.entry(id).or_default().term = field(rest, "at term ");
                if rest.contains("became leader") {
                    self.leader = Some(id);
                } else if self.leader == Some(id) {
                    self.leader = None;
                }
            }
        }
    }

    /// Asserts that no change or comparison is still pending at the end of a script.
    #[track_caller]
    pub(super) fn finish(&mut self) {
        assert!(!self.is_changing(), "a change never completed");
        for (&id, said) in &self.said {
            let left = &said.configurations;
            assert!(
                left.is_empty() || self.untold.contains(&id),
                "n{id} was not compared: {left:?}"
            );
        }
    }

    /// Discards the recorded facts. They become stale when a command runs with its output suppressed.
    pub(super) fn forget(&mut self) {
        self.said.clear();
        self.leader = None;
        self.granted = Default::default();
    }

    /// Converts an etcd index to ours. Returns `None` for an index within etcd's initial snapshot.
    fn index(&self, theirs: u64) -> Option<u64> {
        let ours = theirs.checked_sub(self.base).filter(|&index| index > 0)?;
        ours.checked_add_signed(self.ahead.entries)
    }

    /// Compares `nodes`, which must be quiescent, with the recorded facts.
    #[track_caller]
    pub(super) fn compare(&mut self, nodes: &[u32]) {
        let leaves =
            |said: &Said| said.configurations.last().is_some_and(|it| it.ends_with("autoleave"));
        if self.is_changing() || self.said.values().any(leaves) {
            return;
        }
        for &id in nodes {
            if self.untold.contains(&id) {
                continue;
            }
            let Some(said) = self.said.get_mut(&id) else { continue };
            let configurations = std::mem::take(&mut said.configurations);
            let (term, vote, commit) = (said.term, said.vote, said.commit);
            let node = self.cluster.node(id);
            if let Some(term) = term.filter(|&term| term > 0) {
                let own = node.term().get();
                assert_eq!(own, term + self.ahead.terms, "the term of n{id}");
            }
            // Our nodes also voted in extra terms that do not appear in etcd's output.
            let untold = self.ahead.terms > 0;
            if let Some(vote) = vote.filter(|&vote| vote > 0 || !untold) {
                let own = node.vote().map_or(0, |vote| u64::from(vote.get()));
                assert_eq!(own, vote, "the vote of n{id}");
            }
            // etcd's nodes start with their snapshot committed, but ours commit nothing before an election. Also, a
            // leader that steps down after committing its own removal does not announce that commit.
            let told = self.newest_leader().is_some();
            let own = node.commit_index().get();
            let printed = commit.unwrap_or(0);
            if let Some(commit) = self.index(printed) {
                let is_out = !node.configuration().contains(n(id));
                let fits = own == commit || own < commit && !told || own > commit && is_out;
                assert!(fits, "the commit of n{id}: {own}, not {commit} (Commit:{printed})");
            }
            if let Some(last) = configurations.last() {
                let all = self.configurations(id, if told { own } else { u64::MAX });
                assert_eq!(all.last(), Some(last), "the configuration of n{id}");
                let mut rest = all.iter();
                let in_order = configurations.iter().all(|one| rest.any(|own| own == one));
                assert!(in_order, "n{id} went through {all:?}, not {configurations:?}");
            }
            self.compared += 1;
        }
        self.compare_leader();
        self.compare_votes();
    }

    #[track_caller]
    fn compare_leader(&self) {
        if self.leader.is_some() {
            assert_eq!(self.newest_leader(), self.leader, "the current leader");
        }
    }

    /// Compares the granted votes, if all nodes are quiescent.
    #[track_caller]
    fn compare_votes(&mut self) {
        if !self.at_rest {
            return;
        }
        let [ours, theirs] = std::mem::take(&mut self.granted);
        assert_eq!(ours, theirs, "the votes that were granted");
        self.compared += usize::from(!theirs.is_empty());
    }

    /// Returns the configurations in the log of node `id`, up to index `upto`.
    fn configurations(&self, id: u32, upto: u64) -> Vec<String> {
        let entries = self.cluster.node(id).entries(LogIndex::new(1), usize::MAX);
        let until = entries.take_while(|entry| entry.index.get() <= upto);
        let mut all: Vec<String> = until
            .filter_map(|entry| match &entry.payload {
                Payload::Configuration(configuration) => Some(configuration.to_string()),
                _ => None,
            })
            .collect();
        // The initial configuration has no log entry, and neither does a compacted configuration.
        let node = self.cluster.node(id);
        if all.is_empty() && node.configured_at().get() <= upto {
            all.push(node.configuration().to_string());
        }
        all
    }

    /// Compares a node's log with lines of the form `term/index EntryNormal "text"`. Does nothing if the script
    /// compacts logs, because the protocol does not specify how many entries remain.
    #[track_caller]
    pub(super) fn compare_log(&mut self, id: u32, printed: &[&str]) {
        if self.compacts {
            return;
        }
        let entries = printed.iter().filter(|line| !line.starts_with("log is empty"));
        let mut expected: Vec<(u64, u64)> = entries
            .map(|line| {
                let value = line.split('"').nth(1).and_then(|text| self.values.get(text));
                (u64::from(numbers(line)[0]), value.copied().unwrap_or(0))
            })
            .collect();
        let mut log = self.cluster.durable_log(id);
        // Compare only the commands, because each side has extra entries without commands.
        if self.ahead != Ahead::default() {
            for log in [&mut log, &mut expected] {
                log.retain(|&(_, value)| value > 0);
                log.iter_mut().for_each(|(term, _)| *term = 0);
            }
        }
        assert_eq!(log, expected, "the log of n{id}");
        self.compared += 1;
    }

    /// Compares each node with a line of the form `1: StateLeader (Voter) Term:1 Lead:1`.
    #[track_caller]
    pub(super) fn compare_states(&mut self, printed: &[&str]) {
        let changing = self.is_changing();
        for line in printed {
            let id = numbers(line)[0];
            if self.untold.contains(&id) {
                continue;
            }
            let node = self.cluster.node(id);
            let term = field(line, "Term:").map(|term| term + self.ahead.terms);
            assert_eq!(Some(node.term().get()), term, "the term of n{id}: {line}");
            self.compared += 1;
            if changing {
                continue;
            }
            let role = match node.role() {
                Role::Leader => "StateLeader",
                Role::Candidate => "Candidate",
                Role::Follower | Role::Replica => "StateFollower",
            };
            assert!(line.contains(role), "n{id} is a {role}: {line}");
            let leader = node.leader().map_or(0, |leader| u64::from(leader.get()));
            assert_eq!(Some(leader), field(line, "Lead:"), "the leader of n{id}: {line}");
            let votes = node.configuration().votes(n(id));
            assert_eq!(votes, line.contains("(Voter)"), "whether n{id} votes: {line}");
        }
    }

    /// Compares each node's last index with the match index in a line of the form `2: StateReplicate match=11 next=12`.
    #[track_caller]
    pub(super) fn compare_progress(&mut self, printed: &[&str]) {
        if self.is_changing() {
            return;
        }
        for line in printed {
            let id = numbers(line)[0];
            let matched = field(line, "match=").and_then(|index| self.index(index));
            if let Some(matched) = matched {
                let last = self.cluster.node(id).last_index().get();
                // While messages are in flight, a node may have more entries than the leader knows of.
                let fits = last == matched || last > matched && !self.at_rest;
                assert!(fits, "the log of n{id} reaches index {last}, not {matched}: {line}");
                self.compared += 1;
            }
        }
    }
}
