//! Checks that a rebuild or a layout change copies every entry and every promise of its sources.

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::invariants::Violation;
use crate::layout::Stage;
use crate::node::Replica;
use crate::repair::rebuild::Source;
use crate::version::{Key, OpId, Version};

/// The outstanding page requests, by the node that fetches and its source.
#[derive(Debug, Default)]
pub(super) struct Fetches(BTreeMap<(NodeId, NodeId), Fetch>);

#[derive(Debug)]
struct Fetch {
    op: OpId,
    /// The lives of both nodes when the request was sent, if the source was running.
    lives: Option<[Life; 2]>,
    /// The highest version or ballot of each key that the source owed at that time.
    owed: Vec<(Key, Version)>,
}

/// A boot and a layout stage, during which a node loses no key.
type Life = (u64, Stage);

impl Fetches {
    pub(super) fn observe(
        &mut self,
        node: &Replica,
        running: &[&Replica],
    ) -> Result<(), Violation> {
        for (id, progress) in node.parts.rebuilder.sources().chain(node.parts.layout.sources()) {
            let (pair, op) = ((node.id(), id), progress.outstanding());
            if self.0.get(&pair).map(|it| it.op) == op {
                continue;
            }
            let source = running.iter().find(|it| it.id() == id && it.common.is_whole());
            let source = source.filter(|it| it.layouts().stage() == node.layouts().stage());
            let lives =
                source.map(|it| [node, it].map(|it| (it.common.seed, it.layouts().stage())));
            if let Some((fetch, source)) = self.0.remove(&pair).zip(source)
                && fetch.lives == lives
            {
                check_copied(node, source, progress, &fetch.owed)?;
            }
            if let Some(op) = op {
                let owed = source.map(|it| owed(node, it, progress)).unwrap_or_default();
                self.0.insert(pair, Fetch { op, lives, owed });
            }
        }
        Ok(())
    }
}

/// Returns the keys that `node` has yet to fetch from `source`, each with its highest version or ballot.
fn owed(node: &Replica, source: &Replica, progress: &Source) -> Vec<(Key, Version)> {
    let placement = &node.common.placement;
    let is_owed = |key: &Key| match node.common.is_whole() {
        true => placement.gains(node.id(), key) && placement.current().has(key, source.id()),
        false => source.common.keeps(key),
    };
    let replica = &source.parts.replica;
    let stored = replica.storage().after(None).map(|(key, _)| key);
    let keys = stored.chain(replica.promises().promised(None).cloned());
    let keys = keys.filter(|key| node.common.keeps(key) && is_owed(key) && !progress.has_sent(key));
    keys.map(|key| (key.clone(), replica.highest_ballot(&key))).collect()
}

fn check_copied(
    node: &Replica,
    source: &Replica,
    progress: &Source,
    owed: &[(Key, Version)],
) -> Result<(), Violation> {
    let is_missing = |(key, version): &&(Key, Version)| {
        let is_collected =
            |it: &&Replica| version.counter() <= it.parts.replica.collected().counter;
        progress.has_sent(key)
            && node.parts.replica.highest_ballot(key) < *version
            && ![node, source].iter().any(is_collected)
    };
    let Some((key, version)) = owed.iter().find(is_missing) else { return Ok(()) };
    let what =
        format!("{} has fetched {key} from {}, but lacks {version:?}", node.id(), source.id());
    Err(Violation { guarantee: "fetches are complete", what })
}
