//! Where keys are, also while the layout changes.

use std::sync::Arc;

use cluster::{InvalidConfig, NodeId};

use super::Layouts;
use crate::coordinator::operation::Tally;
use crate::layout::ring::{Place, Points, Ring};
use crate::level::{Needed, Spread};
use crate::version::Key;

/// Which nodes hold which keys: while the layout changes, those of both layouts.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    current: Arc<Ring>,
    change: Option<Change>,
}

/// Both layouts.
#[derive(Clone, Debug)]
struct Change {
    next: Arc<Ring>,
    /// The points of both rings.
    points: Points,
    /// For each, the replicas of both.
    places: Vec<Joint>,
}

/// The replicas of a key by two layouts.
#[derive(Clone, Debug)]
struct Joint {
    /// Those of the current one, and those that only the next one has.
    nodes: Vec<NodeId>,
    /// Where in `nodes` those of the next one are, in its order.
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

    /// The ring of the current layout.
    pub(crate) fn current(&self) -> &Ring {
        &self.current
    }

    /// Whether `node` has to fetch `key`: only the next layout has it there.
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

    /// The replicas of the keys at `place`: in the order of the current layout, and after them those that are to come.
    #[inline]
    pub(crate) fn at(&self, place: Place) -> &[NodeId] {
        match &self.change {
            None => self.current.at(place),
            Some(change) => &change.places[place.0].nodes,
        }
    }

    /// Whether `node` is a replica of `key`, by either layout.
    #[inline]
    pub(crate) fn has(&self, key: &Key, node: NodeId) -> bool {
        self.current.has(key, node) || self.change.as_ref().is_some_and(|it| it.next.has(key, node))
    }

    pub(crate) fn replicas(&self, key: &Key) -> &[NodeId] {
        self.at(self.place(key))
    }

    /// Whether what is enough for the keys at one place is enough for those at the other.
    pub(crate) fn are_alike(&self, one: Place, other: Place) -> bool {
        if self.change.is_some() {
            return one == other;
        }
        if self.current.is_full() {
            return true;
        }
        // In any order: within a datacentre none is more than another.
        let (one, other) = (self.at(one), self.at(other));
        one.iter().all(|node| other.contains(node))
    }

    /// All places, with their replicas.
    pub(crate) fn places(&self) -> impl Iterator<Item = (Place, &[NodeId])> {
        let count = self.change.as_ref().map_or(self.current.points().len(), |it| it.places.len());
        (0..count).map(Place).map(|place| (place, self.at(place)))
    }

    /// How many replicas of the keys at `place` count towards `needed`, and how many must. While the layout changes, that is
    /// of the layout where more are missing.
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

    /// No answer yet from replicas at `place`, where `needed` are: other datacentres count as heard, so they are not asked.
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

    /// Against every set of answers: enough for both layouts is what is enough for each.
    #[test]
    fn a_change_needs_the_quorums_of_both_layouts() {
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
                let mut tally = Tally::default();
                (0..replicas.len())
                    .filter(|slot| set & (1 << slot) != 0)
                    .for_each(|it| tally.add(it));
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
