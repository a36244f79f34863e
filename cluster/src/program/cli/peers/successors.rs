//! Checks that the remaining voters can elect a leader before a change takes a vote away.
//!
//! A leader verifies only its own connections. If a wrong `--nodes` or a firewall separates two other nodes, the cluster
//! may work only through the node that leaves, and no node could undo the change.
//!
//! The check leaves stopped nodes to the leader, and objects only to a broken link between running nodes. Both ends report
//! such a link, so a pause of one node does not hide it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::ClusterArgs;
use super::members::{RETRY, SURVEY_TIMEOUT, failure};
use crate::cli::Failure;
use crate::net::{LINK_GAUGE, NetNode, Remote, RosterError, link_gauge};
use crate::{DISK_REPLACED, LAST_INDEX, LAST_TERM, NON_VOTER, NodeId, VOTERS};

/// The shortest time that a node has for its reply, unless the command's timeout ends first.
const PATIENCE_MIN: Duration = Duration::from_millis(250);

type Gauges = Vec<(String, u64)>;

/// The voters after a change that may take a vote away.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub enum NextVoters {
    /// The current voters without this node.
    Without(NodeId),
    /// The current voters, with `new` in place of `old`.
    Replacing { old: NodeId, new: NodeId },
    /// Exactly these nodes.
    Exactly(BTreeSet<NodeId>),
}

impl NextVoters {
    /// Returns whether `node` votes after the change, or `None` if the change does not concern it.
    fn includes(&self, node: NodeId) -> Option<bool> {
        match *self {
            Self::Without(old) | Self::Replacing { old, .. } if old == node => Some(false),
            Self::Replacing { new, .. } if new == node => Some(true),
            Self::Without(_) | Self::Replacing { .. } => None,
            Self::Exactly(ref nodes) => Some(nodes.contains(&node)),
        }
    }

    /// Returns the number of voters, given the `current` one.
    fn count(&self, current: u64) -> u64 {
        match self {
            Self::Without(_) => current.saturating_sub(1),
            Self::Replacing { .. } => current,
            Self::Exactly(nodes) => nodes.len() as u64,
        }
    }
}

impl ClusterArgs {
    /// Waits until no broken link keeps the `next` voters from electing a leader. Returns the rest of the timeout, which
    /// started at `begun`.
    ///
    /// # Errors
    /// Fails if such a link lasts for half the timeout, if no time is left, and as [`connect`](Self::connect) does.
    #[doc(hidden)]
    pub fn check_successors<N: NetNode>(
        &self,
        next: &NextVoters,
        begun: Instant,
    ) -> Result<Duration, Failure> {
        let remote = self.connect::<N>()?;
        let left = || self.timeout.saturating_sub(platform::since(begun));
        let patience = || (self.timeout / 4).clamp(PATIENCE_MIN, SURVEY_TIMEOUT).min(left());
        while let Some((one, other)) = find_obstacle(&remote, next, patience) {
            if left() < self.timeout / 2 + RETRY {
                return Err(failure(RosterError::Rejected(format!(
                    "{one} and {other} are not connected, so the remaining voters may elect no leader: check `--nodes` on \
                     both and the network between them, or forget one of them first"
                ))));
            }
            platform::thread::sleep(RETRY);
        }
        Some(left()).filter(|it| !it.is_zero()).ok_or_else(|| {
            let why = format!("the nodes did not report their state within {:?}", self.timeout);
            failure(RosterError::Unavailable(why))
        })
    }
}

/// Asks as many nodes as necessary for the [obstacle](Survey::obstacle).
fn find_obstacle<N: NetNode>(
    remote: &Remote<N>,
    next: &NextVoters,
    patience: impl Fn() -> Duration,
) -> Option<(NodeId, NodeId)> {
    let listed = remote.nodes(patience()).into_iter().map(|it| it.0);
    let (leaving, staying): (Vec<_>, Vec<_>) =
        listed.partition(|&node| next.includes(node) == Some(false));
    if leaving.is_empty() {
        return None;
    }
    // The leaving nodes come last, because they often hang.
    let mut survey = Survey { next, listed: [staying, leaving].concat(), replies: BTreeMap::new() };
    for node in survey.listed.clone() {
        let gauges = remote.probe(node, patience()).filter(|it| !it.is_empty());
        survey.replies.extend(gauges.map(|it| (node, it)));
        if survey.has_connected_majority() {
            break;
        }
    }
    survey.obstacle()
}

/// The gauges of the nodes that have replied.
struct Survey<'a> {
    next: &'a NextVoters,
    listed: Vec<NodeId>,
    replies: BTreeMap<NodeId, Gauges>,
}

impl Survey<'_> {
    /// Returns two remaining voters that run but are not connected, if the change makes the cluster depend on them.
    fn obstacle(&self) -> Option<(NodeId, NodeId)> {
        let running = || self.listed.iter().copied().filter(|&node| self.is_running(node));
        let loses_voter = running().any(|node| self.may_vote(node) && !self.will_vote(node));
        if !loses_voter || self.has_connected_majority() {
            return None;
        }
        let voters = || running().filter(|&node| self.will_vote(node));
        voters().find_map(|one| Some((one, voters().find(|&it| self.are_separated(one, it))?)))
    }

    /// Returns `true` if a majority of the next voters have replied, count, and are connected with each other. The search
    /// is greedy, and may miss such a majority among many broken links.
    fn has_connected_majority(&self) -> bool {
        let counts = |&node: &NodeId| self.will_vote(node) && self.gauge(node, DISK_REPLACED) == 0;
        let mut nodes = Vec::from_iter(self.replies.keys().copied().filter(counts));
        let breaks = |one, nodes: &[NodeId]| {
            nodes.iter().filter(|&&other| self.are_separated(one, other)).count()
        };
        while let Some((1.., worst)) = nodes.iter().map(|&it| (breaks(it, &nodes), it)).max() {
            nodes.retain(|&it| it != worst);
        }
        // A removed or lagging node knows an earlier configuration.
        let log = |&node: &NodeId| [LAST_TERM, LAST_INDEX].map(|it| self.gauge(node, it));
        let latest = self.replies.keys().copied().filter(|&it| self.may_vote(it)).max_by_key(log);
        latest.is_some_and(|it| 2 * nodes.len() as u64 > self.next.count(self.gauge(it, VOTERS)))
    }

    /// Returns `true` if one of the nodes lacks a connection to the other. A node of an earlier release reports no links.
    fn are_separated(&self, one: NodeId, other: NodeId) -> bool {
        let reports_links =
            |node| self.gauges(node).iter().any(|(name, _)| name.starts_with(LINK_GAUGE));
        let misses = |node, peer| reports_links(node) && !self.is_connected(node, peer);
        one != other && (misses(one, other) || misses(other, one))
    }

    fn is_running(&self, node: NodeId) -> bool {
        self.replies.keys().any(|&other| other == node || self.is_connected(other, node))
    }

    fn is_connected(&self, node: NodeId, peer: NodeId) -> bool {
        self.gauge(node, &link_gauge(peer)) > 0
    }

    /// Returns `true` unless `node` has replied that it is no voter.
    fn may_vote(&self, node: NodeId) -> bool {
        self.gauge(node, NON_VOTER) == 0
    }

    fn will_vote(&self, node: NodeId) -> bool {
        self.next.includes(node).unwrap_or_else(|| self.may_vote(node))
    }

    /// Returns 0 if the node has not reported the gauge.
    fn gauge(&self, node: NodeId, name: &str) -> u64 {
        self.gauges(node).iter().find(|it| it.0 == name).map_or(0, |it| it.1)
    }

    fn gauges(&self, node: NodeId) -> &[(String, u64)] {
        self.replies.get(&node).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `true` if a broken link between n2 and n3 is an obstacle. `nodes` has a letter for each node from n1: a
    /// `v`oter, or one that is `p`aused, `d`own, `r`eplaced or `o`utdated, or a `s`pare.
    fn is_refused(next: &NextVoters, nodes: &str) -> bool {
        let nodes = Vec::from_iter((1..).map(NodeId::new).zip(nodes.chars()));
        let voters = nodes.iter().filter(|it| it.1 != 's').count() as u64;
        let gauges = |node: NodeId, state| {
            let own = [(NON_VOTER, state == 's'), (DISK_REPLACED, state == 'r')];
            let links =
                nodes.iter().filter(|it| it.0 != node && state != 'o').map(|&(peer, it)| {
                    let is_broken = matches!((node.get(), peer.get()), (2, 3) | (3, 2));
                    (link_gauge(peer), !is_broken && it != 'd')
                });
            let flags = own.map(|(name, it)| (name.to_owned(), it)).into_iter().chain(links);
            flags.map(|(name, it)| (name, it.into())).chain([(VOTERS.to_owned(), voters)]).collect()
        };
        let replying = nodes.iter().filter(|it| !"pd".contains(it.1));
        let replies = replying.map(|&(node, state)| (node, gauges(node, state))).collect();
        let survey = Survey { next, listed: nodes.iter().map(|it| it.0).collect(), replies };
        let obstacle = survey.obstacle().map(|(one, other)| (one.get(), other.get()));
        obstacle.inspect(|it| assert_eq!(*it, (2, 3))).is_some()
    }

    #[test]
    fn broken_link_is_an_obstacle_only_if_the_next_voters_need_it() {
        let n = NodeId::new;
        for (next, refused, accepted) in [
            (
                NextVoters::Without(n(1)),
                "vvv pvv vpv vvp vov vvvd vvvp vvvr vvvs vvvvd",
                "vvvv vvvvv vvsv vvd voo dvv svv",
            ),
            (NextVoters::Without(n(2)), "", "vvv vvvv"),
            (NextVoters::Without(n(4)), "vvvvd", "vvvv vvvdd vvvsd"),
            (NextVoters::Replacing { old: n(1), new: n(3) }, "vvs vvsd", "vvsv"),
            (NextVoters::Exactly([2, 3].map(n).into()), "vvv vss vvvvv", "vvd"),
            (NextVoters::Exactly([2, 3, 4].map(n).into()), "vvvd", "vvvs"),
        ] {
            for (cases, expected) in [(refused, true), (accepted, false)] {
                for nodes in cases.split_whitespace() {
                    assert_eq!(is_refused(&next, nodes), expected, "{next:?} of {nodes}");
                }
            }
        }
    }
}
