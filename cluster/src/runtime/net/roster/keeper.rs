//! Decides how a server changes and merges its roster. This module performs no I/O.
//!
//! ```text
//!  client ── change ──▶ n1: store, publish ── changes ──▶ n2: merge, store, publish
//!         ◀─ pending ──                    ◀─ changes ───
//!         ── change ──▶ n1: a majority has sent this entry
//!         ◀─ done ─────
//! ```
//! A server sends only durable changes, so a peer's frame is also its acknowledgement.

use std::collections::BTreeMap;

use super::change::{ChangeReply, RosterChange};
use super::entries::Roster;
use crate::NodeId;

/// The state of the connection to a peer.
#[derive(Clone, Copy)]
pub(crate) struct LinkState {
    pub(crate) peer: NodeId,
    pub(crate) is_open: bool,
    /// Whether the peer's own connection to this node is open.
    pub(crate) is_calling: bool,
    /// Whether the peer runs a release without rosters.
    pub(crate) is_outdated: bool,
}

pub(crate) struct Keeper {
    here: NodeId,
    /// The durable roster.
    stored: Roster,
    /// The changes that each peer is known to have stored.
    received: BTreeMap<NodeId, Roster>,
    /// Whether the node may have data. A node that starts empty receives the roster before its first message.
    pub(crate) has_data: bool,
}

impl Keeper {
    pub(crate) fn new(here: NodeId, stored: Roster, has_data: bool) -> Self {
        Self { here, stored, received: BTreeMap::new(), has_data }
    }

    pub(crate) fn stored(&self) -> &Roster {
        &self.stored
    }

    pub(crate) fn receive(&mut self, peer: NodeId, roster: &Roster) {
        if self.stored.outlives(peer, roster) {
            return;
        }
        let known = self.received.entry(peer).or_default();
        *known = std::mem::take(known).merged(&roster.changes());
    }

    /// Returns the roster with all changes that peers have sent.
    pub(crate) fn merged(&self) -> Roster {
        self.received.values().fold(self.stored.clone(), Roster::merged)
    }

    /// Returns `true` if a peer has shown that a recovery continues without this node's data. Its log may contradict
    /// that of the survivors, and it may form a majority with the other lost nodes.
    ///
    /// The node's data is known to be later than the version `reused_at` of its entry.
    pub(crate) fn is_lost(&self, reused_at: u64) -> bool {
        let version = self.stored.version(self.here).max(reused_at);
        self.has_data && self.merged().has_lost_since(self.here, version)
    }

    pub(crate) fn on_stored(&mut self, roster: Roster) {
        self.stored = roster;
        let is_merged = self.merged() == self.stored;
        self.received.retain(|&peer, _| !is_merged || self.stored.address(peer).is_some());
    }

    /// Returns the roster with `change`, or the reply if this server cannot make the change.
    pub(crate) fn propose(
        &self,
        change: &RosterChange,
        links: &[LinkState],
    ) -> Result<Roster, ChangeReply> {
        let (here, node) = (self.here, change.node());
        let next = change.apply(&self.stored);
        // Any other reply would keep the client waiting for this server.
        if next.as_ref().is_err_and(|why| *why == change.unknown_node()) {
            return next.map_err(ChangeReply::Rejected);
        }
        if let Some(link) = links.iter().find(|it| it.peer != node && it.is_outdated) {
            let why = format!("{} runs an earlier release: upgrade every node first", link.peer);
            // A peer that is down may be restarting with this release.
            return Err(if link.is_open {
                ChangeReply::Rejected(why)
            } else {
                ChangeReply::NotYet(why)
            });
        }
        if !self.reaches_majority(change, links) {
            return Err(ChangeReply::NotYet(format!(
                "{here} reaches no majority of the nodes other than {node}, and spares count: \
                 start the stopped nodes, or forget them first; a missing spare can start empty, with all nodes listed"
            )));
        }
        let next = next.map_err(ChangeReply::Rejected)?;
        match next.address(here) {
            Some(_) => Ok(next),
            // Peers send no acknowledgements to a forgotten node.
            None => Err(ChangeReply::NotYet(format!("{here} is leaving the cluster"))),
        }
    }

    /// Returns `true` if a majority can store `change`. The changed node counts only if the change cannot cut it off.
    fn reaches_majority(&self, change: &RosterChange, links: &[LinkState]) -> bool {
        let is_open = |peer| links.iter().any(|it| it.peer == peer && it.is_open);
        // A node that runs, but not at its listed address, may be needed to correct that address.
        let is_astray = |peer| {
            matches!(change, RosterChange::Move(node, _) if *node == peer)
                && links.iter().any(|it| it.peer == peer && it.is_calling && !it.is_open)
        };
        let is_made = change.apply(&self.stored).is_ok_and(|next| next == self.stored);
        self.is_majority(Some(change.node()), is_open)
            || (is_made || is_astray(change.node()))
                && self.is_majority(None, |it| is_open(it) || is_astray(it))
    }

    /// Returns the reply to a change of `node` that this server has stored. The change must also have reached the
    /// `leader`, if there is one, because the leader decides whether `node` may become a voter.
    pub(crate) fn confirm(&self, node: NodeId, leader: Option<NodeId>) -> ChangeReply {
        let has_stored =
            |peer| self.received.get(&peer).and_then(|it| it.get(node)) == self.stored.get(node);
        match leader.filter(|&it| it != self.here && it != node && !has_stored(it)) {
            _ if !self.is_majority(Some(node), has_stored)
                && !self.is_majority(None, has_stored) =>
            {
                ChangeReply::Pending("no majority has stored the change".to_owned())
            }
            Some(leader) => {
                ChangeReply::Pending(format!("the leader {leader} has not stored the change"))
            }
            None => ChangeReply::Done(self.stored.clone()),
        }
    }

    /// Returns `true` if this node and the peers that satisfy `counts` are a majority. The node `changed` is left out,
    /// if given, because it is usually down.
    fn is_majority(&self, changed: Option<NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
        let others =
            Vec::from_iter(self.stored.nodes().map(|(id, _)| id).filter(|&id| Some(id) != changed));
        others.is_empty()
            || 2 * others.iter().filter(|&&id| id == self.here || counts(id)).count() > others.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::RosterChange::{Add, Forget, Move};
    use crate::net::roster::entries::{Entry, RECOVERY_LEAP};

    fn at(host: u32) -> crate::net::Address {
        format!("db-{host}:1").parse().unwrap()
    }

    fn keeper(nodes: usize) -> Keeper {
        let nodes = (1..).take(nodes).map(|id| (NodeId::new(id), at(id)));
        Keeper::new(NodeId::new(1), Roster::configured(nodes), true)
    }

    /// `links` has a letter per peer: `o`pen, `c`alling or `b`oth, and `O`pen or `D`own with an earlier release.
    fn propose(keeper: &Keeper, change: &RosterChange, links: &str) -> String {
        let links = (2..).zip(links.chars()).map(|(id, it)| LinkState {
            peer: NodeId::new(id),
            is_open: "obO".contains(it),
            is_calling: "cb".contains(it),
            is_outdated: it.is_uppercase(),
        });
        format!("{:?}", keeper.propose(change, &Vec::from_iter(links)))
    }

    #[test]
    fn change_needs_an_upgraded_majority_that_it_cannot_cut_off() {
        let n = NodeId::new;
        for (change, cases, expected) in [
            (Add(n(9), at(9)), "o- oo-", "Ok("),
            (Add(n(9), at(9)), "-- o-- cc oD", "NotYet"),
            (Add(n(9), at(9)), "oO", "Rejected"),
            (Forget(n(3)), "oO o--", "Ok("),
            (Forget(n(3)), "-o -c", "NotYet"),
            (Forget(n(1)), "oo", "is leaving"),
            (Forget(n(9)), "oo --", "Rejected(\"n9 is not a node"),
            (Move(n(3), at(9)), "o- -c oc--", "Ok("),
            (Move(n(3), at(9)), "-- -o -b c- -cc ooc-", "NotYet"),
        ] {
            for links in cases.split(' ') {
                let reply = propose(&keeper(links.len() + 1), &change, links);
                assert!(reply.contains(expected), "{change:?} {links}: {reply}");
            }
        }
        let (mut keeper, repeated) = (keeper(3), Move(n(3), at(9)));
        keeper.on_stored(repeated.apply(keeper.stored()).unwrap());
        assert!(propose(&keeper, &repeated, "-o").contains("Ok("));
    }

    #[test]
    fn data_is_lost_only_if_it_precedes_the_recovery() {
        let (mut keeper, mut theirs) = (keeper(3), Roster::default());
        let version = 3 * RECOVERY_LEAP;
        theirs.insert(NodeId::new(1), Entry { version, is_forgotten: false, address: at(1) });
        keeper.receive(NodeId::new(2), &theirs);
        let verdicts = [0, RECOVERY_LEAP, version - 1, version].map(|it| keeper.is_lost(it));
        assert_eq!(verdicts, [true, true, false, false]);
    }

    #[test]
    fn change_is_done_once_a_majority_and_the_leader_have_stored_it() {
        let n = NodeId::new;
        for (nodes, peers, leader, is_done) in [
            (4, &[3][..], 1, true),
            (4, &[2], 1, false),
            (5, &[3], 1, false),
            (5, &[2, 3], 3, true),
            (5, &[3, 4], 2, true),
            (5, &[3, 4], 5, false),
        ] {
            let mut keeper = keeper(nodes);
            let next = Move(n(2), at(9)).apply(keeper.stored()).unwrap();
            peers.iter().for_each(|&peer| keeper.receive(n(peer), &next));
            keeper.on_stored(keeper.merged());
            let reply = keeper.confirm(n(2), Some(n(leader)));
            assert_eq!(matches!(reply, ChangeReply::Done(_)), is_done, "{peers:?} of {nodes}");
        }
    }
}
