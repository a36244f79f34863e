//! Tracks the active faults and the periods in which the cluster had to be available.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{ClockFault, Cuts, DiskFault, Fault, LinkFault, NodeId, Timestamp};

use crate::checkers::history::Window;

/// The active faults and the availability windows of a run.
pub(crate) struct FaultState {
    pub(super) members: Vec<NodeId>,
    pub(super) down: BTreeSet<NodeId>,
    pub(super) paused: BTreeSet<NodeId>,
    /// Nodes that are armed to crash in the middle of their work, and may already have crashed.
    pub(super) armed: BTreeSet<NodeId>,
    /// Nodes whose disks are unreadable. All of them are down.
    pub(super) lost: BTreeSet<NodeId>,
    /// Nodes whose disks were wiped, and that may not count towards quorums yet.
    pub(super) emptied: BTreeSet<NodeId>,
    /// Whether wiped nodes count again once all nodes have been up and connected for the grace period.
    pub(crate) rebuilds_by_itself: bool,
    /// Nodes with corrupted disks, whether or not they have detected the corruption.
    rotten: BTreeSet<NodeId>,
    /// Nodes that refused to start on undamaged disks.
    pub(crate) refused: BTreeSet<NodeId>,
    pub(super) skewed: BTreeSet<NodeId>,
    pub(super) cuts: Cuts,
    pub(super) links: LinkFault,
    disks: BTreeMap<NodeId, DiskFault>,
    /// Nodes whose disks have been full since they last started. Such a process may still die after space is freed,
    /// because etcd writes in batches.
    filled: BTreeSet<NodeId>,
    /// The number of faults injected, excluding repairs.
    pub(crate) fired: u32,
    last_change: Timestamp,
    /// The number of nodes that must be up and connected for availability to be required.
    pub(super) needs: usize,
    /// The time after the last fault within which the cluster must become available.
    grace: Duration,
    windows: Vec<Window>,
}

impl FaultState {
    pub(super) fn new(members: &[NodeId], needs: usize, grace: Duration) -> Self {
        Self {
            members: members.to_vec(),
            down: BTreeSet::new(),
            paused: BTreeSet::new(),
            armed: BTreeSet::new(),
            lost: BTreeSet::new(),
            emptied: BTreeSet::new(),
            rebuilds_by_itself: false,
            rotten: BTreeSet::new(),
            refused: BTreeSet::new(),
            skewed: BTreeSet::new(),
            cuts: Cuts::none(members.len()),
            links: LinkFault::default(),
            disks: BTreeMap::new(),
            filled: BTreeSet::new(),
            fired: 0,
            last_change: Timestamp::ZERO,
            needs,
            grace,
            windows: Vec::new(),
        }
    }

    /// Returns the periods up to `now` in which the cluster had to be available.
    pub(crate) fn windows(&self, now: Timestamp) -> Vec<Window> {
        self.windows.iter().cloned().chain(self.open_window(now)).collect()
    }

    /// Returns the nodes that are not known to be down or paused.
    pub(super) fn up(&self) -> Vec<NodeId> {
        let is_up = |node: &NodeId| !self.down.contains(node) && !self.paused.contains(node);
        self.members.iter().copied().filter(is_up).collect()
    }

    /// Returns the nodes with an active disk fault.
    pub(super) fn bad_disks(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.disks.keys().copied()
    }

    /// Returns the nodes that may die, or may have died, from an armed crash or a full disk.
    pub(super) fn doomed(&self) -> Vec<NodeId> {
        let doomed = |node: &NodeId| self.armed.contains(node) || self.filled.contains(node);
        self.up().into_iter().filter(doomed).collect()
    }

    fn is_full(&self, node: NodeId) -> bool {
        self.disks.get(&node).is_some_and(|disk| disk.full)
    }

    /// Returns the nodes that are down, or that may go down before their faults are healed.
    pub(super) fn perhaps_down(&self) -> impl Iterator<Item = NodeId> + '_ {
        let full = self.disks.keys().copied().filter(|&node| self.is_full(node));
        let known = self.down.iter().chain(self.armed.difference(&self.down)).copied();
        known.chain(full.filter(|node| !self.down.contains(node) && !self.armed.contains(node)))
    }

    /// Records a client crash or pause. This ends the window, because the client's call may finish late through no
    /// fault of the cluster.
    pub(crate) fn note_client_fault(&mut self, now: Timestamp) {
        self.close_window(now);
        self.fired += 1;
        self.last_change = now;
    }

    /// Records that `node` was found dead.
    pub(super) fn note_death(&mut self, now: Timestamp, node: NodeId) {
        self.close_window(now);
        self.fired += u32::from(self.armed.remove(&node));
        self.down.insert(node);
        self.last_change = now;
    }

    /// Records an attempt to restart `node`. `refused` is set if the node did not start.
    pub(super) fn note_restart(&mut self, node: NodeId, refused: bool) {
        self.armed.remove(&node);
        if !self.is_full(node) {
            self.filled.remove(&node);
        }
        if !refused {
            self.down.remove(&node);
        } else if !self.is_full(node) {
            // The disk is not full, so the node failed because it cannot read its data. This is permanent.
            self.lost.insert(node);
            if !self.rotten.contains(&node) {
                self.refused.insert(node);
            }
        }
    }

    /// Records an injected fault.
    pub(super) fn note(&mut self, now: Timestamp, fault: &Fault) {
        self.close_window(now);
        let place = |node: NodeId| self.members.iter().position(|&member| member == node);
        self.cuts.apply(fault, place);
        match fault {
            Fault::Crash { node } => {
                self.paused.remove(node);
                self.armed.remove(node);
                self.fired += u32::from(self.down.insert(*node));
            }
            // The caller reports the result of a restart through `note_restart`.
            Fault::Restart { .. } | Fault::Heal => {}
            Fault::Pause { node } => self.fired += u32::from(self.paused.insert(*node)),
            Fault::Resume { node } => {
                self.paused.remove(node);
            }
            Fault::PowerLoss => {
                self.paused.clear();
                self.armed.clear();
                // Count a crash for each node that was running.
                for &node in &self.members {
                    self.fired += u32::from(self.down.insert(node));
                }
            }
            Fault::Partition { .. } | Fault::Cut { .. } => self.fired += 1,
            Fault::Links(links) => {
                self.links = *links;
                self.fired += u32::from(*links != LinkFault::default());
            }
            Fault::Clock { node, clock } => {
                let bad = *clock != ClockFault::default();
                self.fired += u32::from(bad);
                if bad {
                    self.skewed.insert(*node)
                } else {
                    self.skewed.remove(node)
                };
            }
            Fault::CrashAfter { node, .. } => {
                self.armed.insert(*node);
            }
            Fault::Disk { node, disk } => {
                if disk.full {
                    self.filled.insert(*node);
                }
                if *disk == DiskFault::default() {
                    self.disks.remove(node);
                } else {
                    self.disks.insert(*node, *disk);
                    self.fired += 1;
                }
            }
            Fault::Rot { node, .. } => {
                self.rotten.insert(*node);
                self.fired += 1;
            }
            Fault::Wipe { node } => {
                self.paused.remove(node);
                self.armed.remove(node);
                self.down.insert(*node);
                self.emptied.insert(*node);
                // A wiped disk is readable again.
                self.lost.remove(node);
                self.rotten.remove(node);
                self.fired += 1;
            }
        }
        self.last_change = now;
    }

    /// Records the window from the last change to `now`, if the cluster had to be available in it.
    fn close_window(&mut self, now: Timestamp) {
        let Some(window) = self.open_window(now) else { return };
        if self.rebuilds_by_itself && window.serving.len() == self.members.len() {
            self.emptied.clear();
        }
        self.windows.push(window);
    }

    /// Returns the window from the end of the grace period to `now`, if the cluster had to be available in it.
    fn open_window(&self, now: Timestamp) -> Option<Window> {
        let from = self.last_change + self.grace;
        if from >= now {
            return None;
        }
        let serving = self.serving()?;
        Some(Window { from, until: now, serving })
    }

    /// Returns the nodes that must serve requests, if any.
    ///
    /// The group must be as large as the implementation needs. Its nodes must be up, have healthy disks, be connected
    /// in both directions over healthy links, and be completely isolated from all other nodes.
    ///
    /// Availability is not required during a one-way partition, which can disrupt some protocols.
    ///
    /// A node with a wiped disk waits for all other nodes, so it does not count while any of them is missing.
    fn serving(&self) -> Option<Vec<NodeId>> {
        if self.links != LinkFault::default() {
            return None;
        }
        let up = self.up();
        let place = |node| self.members.iter().position(|&member| member == node).unwrap_or(0);
        let hears = |a, b| a == b || !self.cuts.is_cut(place(a), place(b));
        let one_way = up.iter().any(|&a| up.iter().any(|&b| hears(a, b) != hears(b, a)));
        if one_way {
            return None;
        }
        let well = |node: &NodeId| !self.armed.contains(node) && !self.disks.contains_key(node);
        up.iter().find_map(|&a| {
            let near: Vec<_> = up.iter().copied().filter(|&b| hears(a, b)).collect();
            let closed = near.iter().all(|&b| up.iter().all(|&c| near.contains(&c) == hears(b, c)));
            let is_sound = closed && near.iter().all(well);
            let mut serving = near;
            if serving.len() < self.members.len() {
                serving.retain(|node| !self.emptied.contains(node));
            }
            (is_sound && serving.len() >= self.needs).then_some(serving)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wiped_node_is_not_assumed_rebuilt_until_all_nodes_have_been_up_together() {
        let members: Vec<NodeId> = (1..=5).map(NodeId::new).collect();
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        for (crash_at, is_due) in [(0, false), (2, true)] {
            let mut state = FaultState::new(&members, 4, Duration::from_secs(1));
            state.rebuilds_by_itself = true;
            state.note(at(0), &Fault::Wipe { node: members[0] });
            state.note_restart(members[0], false);
            state.note(at(crash_at), &Fault::Crash { node: members[1] });
            assert_eq!(state.open_window(at(9)).is_some(), is_due);
        }
    }

    /// A node with a full disk may die at the very moment at which the disk is repaired.
    #[test]
    fn each_node_that_may_have_died_is_restarted_once() {
        let members: Vec<NodeId> = (1..=5).map(NodeId::new).collect();
        let [stopped, armed, full, both, well] = members[..] else { unreachable!("five") };
        let mut account = FaultState::new(&members, 3, Duration::ZERO);
        let disk = DiskFault { full: true, ..DiskFault::default() };
        for fault in [
            Fault::Crash { node: stopped },
            Fault::CrashAfter { node: armed, effects: 1 },
            Fault::Disk { node: full, disk },
            Fault::CrashAfter { node: both, effects: 1 },
            Fault::Disk { node: both, disk },
        ] {
            account.note(Timestamp::ZERO, &fault);
        }
        let mut started: Vec<NodeId> = account.perhaps_down().collect();
        started.sort_unstable();
        assert_eq!(started, [stopped, armed, full, both], "{well} is healthy");
        // The node may still die after space has been freed.
        account.note(Timestamp::ZERO, &Fault::Disk { node: full, disk: DiskFault::default() });
        assert!(account.doomed().contains(&full));
        account.note_restart(full, false);
        assert!(!account.doomed().contains(&full));
    }
}
