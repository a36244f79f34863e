//! The request types, state machine and invariant monitor that all reference implementations share.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use cluster::{Epoch, Node, NodeId, Role};

use super::guarded::Guarded;
use failures::checkers::guarantee::{Guarantee, Violation};
use failures::operations::{Answer, Op};
use failures::system::{Pattern, Seen};

pub use crate::replica::{Ask, Replica, RivalNode, Write, ask, redirect};

/// The `Pattern` for any [`RivalNode`], which translates requests and checks invariants.
pub struct Rival<N>(PhantomData<fn() -> N>);

/// The invariant monitor for one simulated run.
///
/// The following invariants are checked after every step:
/// 1. At most one node acts as leader in each epoch (term or ballot).
/// 2. No two nodes apply different entries at the same index.
/// 3. No node panics.
#[derive(Debug, Default)]
pub struct Watch {
    leaders: BTreeMap<Epoch, NodeId>,
    /// The longest log that any node has applied.
    applied: Vec<u64>,
    /// The incarnation of each node, and the length of its log prefix that has already been compared.
    compared: BTreeMap<NodeId, (u64, usize)>,
}

impl Watch {
    fn leader(&mut self, node: NodeId, epoch: Epoch) -> Result<(), Violation> {
        let first = *self.leaders.entry(epoch).or_insert(node);
        if first == node {
            return Ok(());
        }
        let what = format!("{first} and {node} both led in {epoch}");
        Err(Violation::new(Guarantee::ElectionSafety, what))
    }

    fn applied(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let (life, compared) = self.compared.entry(node).or_default();
        if *life != replica.life {
            (*life, *compared) = (replica.life, 0);
        }
        for (place, &entry) in replica.applied.iter().enumerate().skip(*compared) {
            match self.applied.get(place) {
                None => self.applied.push(entry),
                Some(&known) if known == entry => {}
                Some(_) => {
                    let what = format!(
                        "{node} and another node applied different entries at {}",
                        place + 1
                    );
                    return Err(Violation::new(Guarantee::StateMachineSafety, what));
                }
            }
        }
        *compared = replica.applied.len();
        Ok(())
    }
}

impl<N: RivalNode> Pattern for Rival<N> {
    type Node = Guarded<N>;
    type Monitor = Watch;

    fn request(op: Op) -> Ask {
        ask(&op)
    }

    fn answer(response: Answer) -> Answer {
        response
    }

    fn observe(
        watch: &mut Watch,
        (id, node, now): Seen<'_, Guarded<N>>,
        _all: &mut dyn Iterator<Item = Seen<'_, Guarded<N>>>,
    ) -> Result<(), Violation> {
        if let Some(panic) = node.panic() {
            let what = format!("{id} panicked: {panic}");
            return Err(Violation::new(Guarantee::Availability, what));
        }
        let standing = node.standing(now);
        if standing.role == Role::Leader {
            watch.leader(id, standing.epoch)?;
        }
        watch.applied(id, node.replica())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_round_trips_through_bytes() {
        let write = Write { key: 7, value: u64::MAX - 3 };
        assert_eq!(Write::from_bytes(&write.to_bytes()), Some(write));
        assert_eq!(Write::from_bytes(&[]), None);
        assert_eq!(Write::from_bytes(&[0; 13]), None);
    }

    #[test]
    fn monitor_detects_two_leaders_in_one_epoch() {
        let mut watch = Watch::default();
        let (one, two) = (NodeId::new(1), NodeId::new(2));
        assert_eq!(watch.leader(one, Epoch::new(3)), Ok(()));
        assert_eq!(watch.leader(one, Epoch::new(3)), Ok(()));
        assert_eq!(watch.leader(two, Epoch::new(4)), Ok(()));
        let broken = watch.leader(two, Epoch::new(3)).expect_err("epoch 3 has two leaders");
        assert_eq!(broken.guarantee, Guarantee::ElectionSafety);
    }

    #[test]
    fn monitor_detects_log_divergence_across_a_reboot() {
        let mut watch = Watch::default();
        let node = NodeId::new(1);
        let mut first = Replica::new(1);
        first.apply(1, None);
        first.apply(2, Some(Write { key: 1, value: 5 }));
        assert_eq!(watch.applied(node, &first), Ok(()));
        let mut again = Replica::new(2);
        again.apply(1, None);
        assert_eq!(watch.applied(node, &again), Ok(()));
        again.apply(2, Some(Write { key: 1, value: 6 }));
        let broken = watch.applied(node, &again).expect_err("the second entry differs");
        assert_eq!(broken.guarantee, Guarantee::StateMachineSafety);
    }
}
