//! Maps keys to replicas, including during a layout change.

use std::sync::Arc;

use cluster::{InvalidConfig, NodeId};

use crate::layout::Layouts;
use crate::layout::ring::{Place, Points, Ring};
use crate::level::{Needed, Spread, Tally};
use crate::version::Key;

/// The mapping from keys to replicas. During a layout change, a key has the replicas of both layouts.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    current: Arc<Ring>,
    change: Option<Change>,
}

/// The combined placement during a layout change.
#[derive(Clone, Debug)]
struct Change {
    next: Arc<Ring>,
    /// The points of both rings.
    points: Points,
    /// The replicas in both layouts for each point in `points`.
    places: Vec<Joint>,
}

/// The replicas of a key in the current and the next layout.
#[derive(Clone, Debug)]
struct Joint {
    /// The replicas in the current layout, followed by the replicas that are only in the next layout.
    nodes: Vec<NodeId>,
    /// The indices in `nodes` of the next layout's replicas, in that layout's order.
    next: Vec<usize>,
}

impl Placement {
    pub(crate) fn new(layouts: &Layouts) -> Result<Self, InvalidConfig> {
        let current = layouts.current.ring()?;
        let Some(next) = &layouts.next else { return Ok(Self { current, change: None }) };
        let next = next.ring()?;
        let points = current.points_with(&next);
        let joint = |&point: &u64| {
            let mut nodes = current.from(point).to_vec();
            let place = |&node: &NodeId| {
                nodes.iter().position(|&it| it == node).unwrap_or_else(|| {
                    nodes.push(node);
                    nodes.len() - 1
                })
            };
            let next = next.from(point).iter().map(place).collect();
            Joint { nodes, next }
        };
        let places = points.as_slice().iter().map(joint).collect();
        Ok(Self { current, change: Some(Change { next, points, places }) })
    }

    /// Returns the ring of the current layout.
    pub(crate) fn current(&self) -> &Ring {
        &self.current
    }

    /// Returns the rings of the current and the next layout.
    pub(crate) fn rings(&self) -> impl Iterator<Item = &Ring> {
        std::iter::once(&*self.current).chain(self.change.as_ref().map(|change| &*change.next))
    }

    /// Returns `true` if `node` must fetch `key`, because the node is a replica of the key only in the next layout.
    pub(crate) fn gains(&self, node: NodeId, key: &Key) -> bool {
        let next = self.change.as_ref().map(|change| change.next.replicas(key));
        next.is_some_and(|next| next.contains(&node)) && !self.current.replicas(key).contains(&node)
    }

    #[inline]
    pub(crate) fn place(&self, key: &Key) -> Place {
        match &self.change {
            None => self.current.place(key),
            Some(change) => change.points.place(key),
        }
    }

    /// Returns the replicas of the keys at `place`: first those of the current layout, in order, then those that the
    /// next layout adds.
    #[inline]
    pub(crate) fn at(&self, place: Place) -> &[NodeId] {
        match &self.change {
            None => self.current.at(place),
            Some(change) => &change.places[place.0].nodes,
        }
    }

    /// Returns `true` if `node` is a replica of `key` in either layout.
    #[inline]
    pub(crate) fn has(&self, key: &Key, node: NodeId) -> bool {
        self.current.has(key, node) || self.change.as_ref().is_some_and(|it| it.next.has(key, node))
    }

    pub(crate) fn replicas(&self, key: &Key) -> &[NodeId] {
        self.at(self.place(key))
    }

    /// Returns `true` if the keys at both ring positions have the same quorums.
    pub(crate) fn are_alike(&self, one: Place, other: Place) -> bool {
        if self.change.is_some() {
            return one == other;
        }
        if self.current.is_full() {
            return true;
        }
        // The order is irrelevant, because the replicas within a datacentre are interchangeable.
        let (one, other) = (self.at(one), self.at(other));
        one.iter().all(|node| other.contains(node))
    }

    /// Returns all ring positions with their replicas.
    pub(crate) fn places(&self) -> impl Iterator<Item = (Place, &[NodeId])> {
        let count = self.change.as_ref().map_or(self.current.points().len(), |it| it.places.len());
        (0..count).map(Place).map(|place| (place, self.at(place)))
    }

    /// Returns the number of replicas in `tally` that count towards `needed` at `place`, and the number required.
    /// During a layout change, returns the numbers for the layout that is further from its quorum.
    #[inline]
    pub(crate) fn progress(
        &self,
        spread: &Spread,
        place: Place,
        tally: Tally,
        needed: Needed,
    ) -> (usize, usize) {
        let Some(change) = &self.change else { return spread.progress(tally, needed) };
        let next = &change.places[place.0].next;
        let in_current = spread.progress(tally.of(0..next.len()), needed);
        let in_next = spread.progress(tally.of(next.iter().copied()), needed);
        let missing = |(counted, needed): (usize, usize)| needed.saturating_sub(counted);
        if missing(in_next) > missing(in_current) { in_next } else { in_current }
    }

    /// Returns the initial tally for a request at `place`. For a local quorum, replicas in other datacentres are marked
    /// as having replied, so that they are not queried.
    pub(crate) fn unheard(&self, spread: &Spread, place: Place, needed: Needed) -> Tally {
        let mut tally = spread.unheard(needed);
        if let Some(change) = &self.change {
            let next = change.places[place.0].next.iter().enumerate();
            let is_heard = tally;
            next.filter(|&(slot, _)| is_heard.has(slot)).for_each(|(_, &slot)| tally.hear(slot));
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use cluster::Members;

    use super::*;
    use crate::config::Config;
    use crate::layout::Layout;
    use crate::level::Level;

    /// Checks every subset of replicas: a subset is a joint quorum exactly if it is a quorum in each layout.
    #[test]
    fn request_during_a_layout_change_needs_a_quorum_in_both_layouts() {
        let config = Config::default().with_virtual_nodes(4);
        let nodes = |ids: &[u32]| Members::new(ids.iter().copied().map(NodeId::new)).unwrap();
        let current = Layout::new(1, &nodes(&[1, 2, 3, 4]), &config);
        let next = Layout::new(2, &nodes(&[2, 3, 5, 6]), &config);
        let rings = [&current, &next].map(|layout| layout.ring().unwrap());
        let placement = Placement::new(&Layouts { current, next: Some(next) }).unwrap();
        let spread = config.spread();
        let needed = spread.needed(Level::Quorum, 0);
        for key in (0..200).map(|count| Key::from(format!("key {count}"))) {
            let place = placement.place(&key);
            let replicas = placement.at(place);
            for set in 0_u32..1 << replicas.len() {
                let tally: Tally =
                    (0..replicas.len()).filter(|slot| set & (1 << slot) != 0).collect();
                let has = |node: &NodeId| {
                    replicas.iter().position(|it| it == node).is_some_and(|it| tally.has(it))
                };
                let enough = rings
                    .iter()
                    .all(|ring| ring.replicas(&key).iter().filter(|node| has(node)).count() >= 2);
                let (counted, least) = placement.progress(&spread, place, tally, needed);
                assert_eq!(counted >= least, enough, "{key}: {replicas:?}, {set:b}");
            }
        }
    }
}
