//! The invariants of membership changes (§6; chapter 4 of the thesis).

use std::sync::Arc;

use cluster::NodeId;

use crate::invariants::Violation;
use crate::membership::configuration::Configuration;
use crate::node::Raft;
use crate::{Entry, LogIndex, Payload, StateMachine};

use super::violated;

/// Consecutive configurations in a log have overlapping majorities. They differ by at most one voter, or one of them is
/// a joint configuration that leads to or from the other. The first configuration in a log may also be the initial
/// configuration with the voters' disk ids added.
pub const OVERLAPPING_MAJORITIES: &str = "overlapping majorities";
/// A node uses the latest configuration in its log, whether committed or not. If the log contains no configuration, the
/// node uses the configuration of its snapshot (§4.1 of the thesis).
pub const LATEST_CONFIGURATION: &str = "the latest configuration of the log";
/// A leader appends a configuration only after both the previous configuration and an entry of its own term are
/// committed (§4.1 of the thesis, and the correction of 2015).
pub const ONE_CHANGE_AT_A_TIME: &str = "one change at a time";

/// The configurations in a node's log, including those covered by its snapshot.
pub(super) struct Configured(Vec<Placed>);

struct Placed {
    index: LogIndex,
    configuration: Arc<Configuration>,
    /// Whether this is the initial configuration with the voters' disk ids added.
    founds: bool,
}

impl Configured {
    /// Returns the configurations of an empty log.
    pub(super) fn first<S: StateMachine>(node: &Raft<S>) -> Self {
        let configuration = Arc::clone(&node.identities.first);
        Self(vec![Placed { index: LogIndex::ZERO, configuration, founds: false }])
    }

    /// Rebuilds the list from `log`, which starts at the first entry.
    pub(super) fn reset<C>(&mut self, log: &[Arc<Entry<C>>]) {
        self.0.truncate(1);
        for entry in log {
            self.push(entry);
        }
    }

    /// Records that `entry` was appended. If `entry` is an invalid successor of the previous configuration, returns
    /// that previous configuration.
    pub(super) fn push<C>(&mut self, entry: &Entry<C>) -> Option<Arc<Configuration>> {
        let Payload::Configuration(configuration) = &entry.payload else { return None };
        let before = self.0.last().map(|before| Arc::clone(&before.configuration));
        // A node that booted with a later member list learns the initial voters only from the first entry.
        let founds = self.founds(configuration) || entry.index.prev() == LogIndex::ZERO;
        self.0.push(Placed {
            index: entry.index,
            configuration: Arc::clone(configuration),
            founds,
        });
        before.filter(|before| !founds && !configuration.may_follow(before))
    }

    /// Returns `true` if `configuration` is the initial configuration with the voters' disk ids added.
    fn founds(&self, configuration: &Configuration) -> bool {
        self.0.first().is_some_and(|first| configuration.founds(&first.configuration))
    }

    /// Checks the membership invariants for the node that owns this log.
    pub(super) fn check<S: StateMachine>(
        &self,
        id: NodeId,
        node: &Raft<S>,
    ) -> Result<(), Violation> {
        let Some(Placed { index, configuration, founds }) = self.0.last() else { return Ok(()) };
        let (at, used) = (node.configured_at(), node.configuration());
        // Compare pointers first, because this runs after every step and the two are usually the same allocation.
        let same = std::ptr::eq(used, &**configuration)
            || used == &**configuration
            || *index == LogIndex::ZERO && self.founds(used);
        if at != *index || !same {
            let what =
                format!("{id} uses {used} of {at}, its log holds {configuration} at {index}");
            return violated(LATEST_CONFIGURATION, what);
        }
        let own = node.leads_from().is_some_and(|first| *index >= first);
        let [.., Placed { index: before, .. }, _] = self.0.as_slice() else { return Ok(()) };
        if *before == LogIndex::ZERO && *founds {
            return Ok(());
        }
        let known = node.leads_from().max(Some(*before));
        if own && known > Some(node.commit_index()) {
            let commit = node.commit_index();
            let what = format!(
                "{id} leads from {known:?}, has committed {commit}, and goes from {before} to {index}"
            );
            return violated(ONE_CHANGE_AT_A_TIME, what);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskId, Term};

    #[test]
    fn change_of_two_voters_is_reported_unless_it_names_the_founders_disks() {
        let of = |voters: &[u32]| Configuration::of(voters.iter().copied().map(NodeId::new));
        let named = |voters| of(voters).named(|_| DiskId::new(7));
        for (next, is_valid) in [
            (of(&[1, 2, 3, 4]), true),
            (named(&[1, 2, 3]), true),
            (of(&[1, 2, 4]), false),
            (named(&[1, 2, 4]), false),
        ] {
            let configuration = Arc::new(of(&[1, 2, 3]));
            let first = Placed { index: LogIndex::ZERO, configuration, founds: false };
            let payload = Payload::<()>::Configuration(Arc::new(next.clone()));
            let entry = Entry { term: Term::new(1), index: LogIndex::new(2), payload };
            assert_eq!(Configured(vec![first]).push(&entry).is_none(), is_valid, "{next}");
        }
    }
}
