//! Cluster-wide invariants that must hold after every step, under any faults.
//!
//! A runtime that can inspect node state, such as the simulator, passes the nodes to a [`Monitor`] after each step. The
//! monitor keeps the history that the checks need. In textbook mode it detects the split brains that the textbook
//! algorithm allows.

mod steps;

use std::collections::BTreeMap;
use std::fmt;

use cluster::{Epoch, Node, NodeId, Now, Role};

#[doc(hidden)]
pub use self::steps::StepMonitor;
use crate::Bully;

/// A violation of a guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the guarantee: "election safety" or "no split brain".
    pub guarantee: &'static str,
    /// A description of the observed violation.
    pub what: String,
}

impl Violation {
    fn election_safety(what: String) -> Self {
        Self { guarantee: "election safety", what }
    }

    fn no_split_brain(what: String) -> Self {
        Self { guarantee: "no split brain", what }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)
    }
}

/// Checks that `recovered`, a node booted from all records that `node` has written, has the same promise as `node`.
///
/// # Errors
/// Returns a violation that shows both promises if they differ.
pub fn recovers(node: &Bully, recovered: &Bully) -> Result<(), Violation> {
    let promise = |node: &Bully| (node.promised(), node.promised_to());
    let (lives, comes_up) = (promise(node), promise(recovered));
    if lives == comes_up {
        return Ok(());
    }
    let what = format!("a node has promised {lives:?}, but would restart with {comes_up:?}");
    Err(Violation::election_safety(what))
}

/// Checks the invariants over a single run of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Monitor {
    /// The node that was elected for each epoch.
    elected: BTreeMap<Epoch, NodeId>,
    /// The last observed incarnation and promised epoch of each node.
    promised: BTreeMap<NodeId, (u64, Epoch)>,
}

impl Monitor {
    /// Creates a monitor for a new run.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns every leader observed so far, ordered by epoch.
    pub fn elected(&self) -> impl ExactSizeIterator<Item = (Epoch, NodeId)> + '_ {
        self.elected.iter().map(|(&epoch, &leader)| (epoch, leader))
    }

    /// Checks the invariants on all live nodes, including paused nodes.
    ///
    /// Each node comes with the reading of its own clocks. All readings must be taken at the same instant of real time.
    ///
    /// # Errors
    /// Returns the first violation found in this state. The monitor remains usable afterwards.
    pub fn observe<'a>(
        &mut self,
        nodes: impl Iterator<Item = (NodeId, &'a Bully, Now)>,
    ) -> Result<(), Violation> {
        let mut acting: Option<(NodeId, Epoch)> = None;
        let mut verdict = Ok(());
        for (id, node, now) in nodes {
            verdict = verdict
                .and(self.elections(id, node))
                .and(self.progress(id, node))
                .and(presence(id, node, now));
            let standing = node.standing(now);
            if standing.role != Role::Leader {
                continue;
            }
            if let Some((other, epoch)) = acting {
                verdict = verdict.and(Err(Violation::no_split_brain(format!(
                    "{other} acts as leader of {epoch} and {id} as leader of {}, at once",
                    standing.epoch
                ))));
            }
            acting = Some((id, standing.epoch));
        }
        verdict
    }

    /// Checks that no epoch has two leaders during the whole run.
    fn elections(&mut self, id: NodeId, node: &Bully) -> Result<(), Violation> {
        let Some(epoch) = node.elected_epoch() else { return Ok(()) };
        let first = *self.elected.entry(epoch).or_insert(id);
        if first != id {
            let what = format!("{first} and {id} were both elected for {epoch}");
            return Err(Violation::election_safety(what));
        }
        if epoch > node.promised() {
            let what = format!(
                "{id} leads {epoch}, but its highest promised epoch is only {}",
                node.promised()
            );
            return Err(Violation::election_safety(what));
        }
        Ok(())
    }

    /// Checks that a node's promised epoch never decreases within an incarnation.
    fn progress(&mut self, id: NodeId, node: &Bully) -> Result<(), Violation> {
        let now = (node.incarnation(), node.promised());
        let before = self.promised.insert(id, now).unwrap_or(now);
        if before.0 == now.0 && before.1 > now.1 {
            let what = format!("{id} had promised {} and went back to {}", before.1, now.1);
            return Err(Violation::election_safety(what));
        }
        Ok(())
    }
}

/// Checks that a node does not follow a leader whose epoch is below the node's promised epoch.
fn presence(id: NodeId, node: &Bully, now: Now) -> Result<(), Violation> {
    let standing = node.standing(now);
    if standing.leader.is_some() && standing.epoch < node.promised() {
        let what = format!(
            "{id} follows a leader of {} and has promised {}",
            standing.epoch,
            node.promised()
        );
        return Err(Violation::election_safety(what));
    }
    Ok(())
}
