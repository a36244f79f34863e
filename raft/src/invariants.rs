//! Checks of the safety properties of figure 3, to be run after every simulated step.
//!
//! A [`Monitor`] has a global view of all nodes and remembers their earlier states. It checks only the changes since
//! the last observation, so frequent observations are cheap.

mod configurations;
mod recovered;
mod steps;
mod witnesses;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::NodeId;

use self::configurations::Configured;
pub use self::configurations::{
    LATEST_CONFIGURATION, ONE_CHANGE_AT_A_TIME, OVERLAPPING_MAJORITIES,
};
pub use self::recovered::{RECOVERY, recovers, service_recovers};
#[doc(hidden)]
pub use self::steps::StepMonitor;
pub use self::witnesses::{BOUNDED_WITNESSES, WITNESSES_APART};
use self::witnesses::{agree, agrees_more};
use crate::{Entry, LogIndex, Raft, StateMachine, Term};

/// A violation of a safety property.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{guarantee}: {what}")]
pub struct Violation {
    /// The name of the violated property.
    pub guarantee: &'static str,
    /// A description of the state that violates the property.
    pub what: String,
}

/// "At most one leader can be elected in a given term." No node follows another one in that term.
pub const ELECTION_SAFETY: &str = "election safety";
/// "A leader never overwrites or deletes entries in its log; it only appends new entries."
pub const LEADER_APPEND_ONLY: &str = "leader append-only";
/// "If two logs contain an entry with the same index and term, then the logs are identical in all
/// entries up through the given index."
pub const LOG_MATCHING: &str = "log matching";
/// "If a log entry is committed in a given term, then that entry will be present in the logs of the
/// leaders for all higher-numbered terms."
pub const LEADER_COMPLETENESS: &str = "leader completeness";
/// "If a server has applied a log entry at a given index to its state machine, no other server will ever apply a
/// different log entry for the same index." The check uses the commit index, because an entry is committed before it is
/// applied.
pub const STATE_MACHINE_SAFETY: &str = "state-machine safety";
/// While a node runs, its term, commit index and applied index never decrease. The node applies only committed entries,
/// its commit index lies within its log, and it never truncates a committed entry.
pub const NO_WAY_BACK: &str = "no way back";
/// A node compacts only committed entries, and its log continues from the compacted prefix (§7). The sessions in a
/// snapshot contain no output that the client has already received.
pub const SNAPSHOTS_OF_COMMITTED: &str = "snapshots of what is committed";
/// While a node runs, it votes for at most one candidate per term.
pub const ONE_VOTE: &str = "one vote a term";

/// Checks a cluster for violations of the properties of figure 3.
///
/// A node may crash and restart between two observations. Its term, vote and commit index may then revert to the state
/// on its disk, which is not a violation. The consequences of losing a promised vote or an acknowledged entry are
/// reported as violations.
pub struct Monitor<S: StateMachine> {
    leaders: BTreeMap<Term, NodeId>,
    /// The last observed state of each node. A value is `None` while that node is being checked against the others.
    nodes: BTreeMap<NodeId, Option<Box<Seen<S::Command>>>>,
    /// For each log index, every entry that was ever observed at that index.
    entries: Vec<Vec<Known<S::Command>>>,
    /// The committed log, with an upper bound on the term in which each entry was committed.
    committed: Vec<(Arc<Entry<S::Command>>, Term)>,
}

/// An observed entry and the term of its predecessor.
struct Known<C> {
    entry: Arc<Entry<C>>,
    before: Term,
}

/// The state of a node at its last observation.
struct Seen<C> {
    life: u64,
    truncations: u64,
    term: Term,
    vote: Option<NodeId>,
    leads: bool,
    commit: LogIndex,
    applied: LogIndex,
    /// The number of entries that the node has compacted.
    base: usize,
    /// The node's log, with the compacted prefix filled in from the committed log.
    log: Vec<Arc<Entry<C>>>,
    /// The configurations in `log`.
    configured: Configured,
}

impl<S: StateMachine> Monitor<S> {
    /// Creates a monitor that has not observed any node.
    pub fn new() -> Self {
        Self {
            leaders: BTreeMap::new(),
            nodes: BTreeMap::new(),
            entries: Vec::new(),
            committed: Vec::new(),
        }
    }

    /// Checks `nodes`, which should be all running nodes. A node may be omitted from any observation.
    ///
    /// # Errors
    /// Returns the first violation found. The results of later observations are meaningless.
    pub fn observe<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = (NodeId, &'a Raft<S>)>,
    ) -> Result<(), Violation> {
        nodes.into_iter().try_for_each(|(id, node)| self.observe_node(id, node))
    }

    /// Checks a single node. This is sufficient after a step that involved only this node.
    ///
    /// # Errors
    /// The same as for [`observe`](Monitor::observe).
    pub fn observe_node(&mut self, id: NodeId, node: &Raft<S>) -> Result<(), Violation> {
        let known = self.nodes.entry(id).or_default().take();
        let known = known.filter(|seen| seen.life == node.reads.life);
        let mut seen = known.unwrap_or_else(|| Box::new(Seen::nothing(node)));
        let result = self.compare(id, node, &mut seen);
        self.nodes.insert(id, Some(seen));
        result
    }

    /// Returns the committed entries observed so far.
    pub fn committed(&self) -> impl ExactSizeIterator<Item = &Arc<Entry<S::Command>>> {
        self.committed.iter().map(|(entry, _)| entry)
    }

    /// Returns every observed leader, ordered by term.
    pub fn leaders(&self) -> impl ExactSizeIterator<Item = (Term, NodeId)> + '_ {
        self.leaders.iter().map(|(&term, &leader)| (term, leader))
    }

    fn compare(
        &mut self,
        id: NodeId,
        node: &Raft<S>,
        seen: &mut Seen<S::Command>,
    ) -> Result<(), Violation> {
        no_way_back(id, node, seen)?;
        self.compare_log(id, node, seen)?;
        let new_leader = node.is_leader() && !(seen.leads && seen.term == node.term());
        (seen.term, seen.vote, seen.leads) = (node.term(), node.vote(), node.is_leader());
        seen.applied = node.applied_index();
        if new_leader {
            self.welcome(id, seen)?;
        }
        if let Some((followed, &elected)) = node.leader.zip(self.leaders.get(&seen.term))
            && followed != elected
        {
            let what = format!("{id} follows {followed} in {}, which {elected} leads", seen.term);
            return violated(ELECTION_SAFETY, what);
        }
        self.compare_commit(id, node, seen)?;
        seen.configured.check(id, node)?;
        witnesses::check(id, node)
    }

    /// Checks and records the changes to the node's log.
    fn compare_log(
        &mut self,
        id: NodeId,
        node: &Raft<S>,
        seen: &mut Seen<S::Command>,
    ) -> Result<(), Violation> {
        self.compare_base(id, node, seen)?;
        if node.log.truncations() != seen.truncations {
            seen.truncations = node.log.truncations();
            let log = node.entries(LogIndex::new(1), usize::MAX);
            let kept = seen.log[seen.base..].iter().zip(log);
            let same = seen.base + kept.take_while(|(a, b)| agree(a, b)).count();
            if same < seen.log.len() && seen.leads && node.is_leader() && seen.term == node.term() {
                let what = format!("{id} dropped {:?} while it led", seen.log[same].position());
                return violated(LEADER_APPEND_ONLY, what);
            }
            if same < seen.commit.since(LogIndex::ZERO) {
                let what =
                    format!("{id} dropped the committed entry {:?}", seen.log[same].position());
                return violated(NO_WAY_BACK, what);
            }
            seen.log.truncate(same);
            seen.configured.reset(&seen.log);
        }
        let first_new = LogIndex::ZERO.plus(seen.log.len()).next();
        for entry in node.entries(first_new, usize::MAX) {
            let before = seen.log.last().map_or(Term::ZERO, |last| last.term);
            seen.log.push(self.match_entry(id, entry, before)?);
            witnesses::check_entry(id, node, entry)?;
            if let Some(before) = seen.configured.push(entry) {
                let what =
                    format!("{id} holds {entry:?}, and the configuration before is {before}");
                return violated(OVERLAPPING_MAJORITIES, what);
            }
        }
        Ok(())
    }

    /// Checks the entries that the node has compacted, after taking or installing a snapshot.
    ///
    /// The node may have committed some of these entries in the step in which it crashed, so the monitor never saw the
    /// commit. Those entries are inferred by log matching.
    fn compare_base(
        &mut self,
        id: NodeId,
        node: &Raft<S>,
        seen: &mut Seen<S::Command>,
    ) -> Result<(), Violation> {
        let base = node.base();
        let upto = base.index.since(LogIndex::ZERO);
        if upto == seen.base {
            return Ok(());
        }
        node.replica.sessions.check().or_else(|what| {
            violated(SNAPSHOTS_OF_COMMITTED, format!("a session of {id} {what}"))
        })?;
        let covers = node.snapshot_index();
        if upto < seen.base || covers < base.index {
            let what = format!("the log of {id} begins at {base:?}, its snapshot ends at {covers}");
            return violated(SNAPSHOTS_OF_COMMITTED, what);
        }
        if self.committed.len() < upto {
            self.learn_committed(upto, base.term, node.term());
        }
        match self.committed.get(upto - 1) {
            Some((entry, _)) if entry.position() == base => {}
            found => {
                let found = found.map(|(entry, _)| entry.position());
                let what =
                    format!("{id} compacted up to {base:?}, but the committed log has {found:?}");
                return violated(SNAPSHOTS_OF_COMMITTED, what);
            }
        }
        let covered = self.committed[seen.base..upto].iter().map(|(entry, _)| Arc::clone(entry));
        let end = upto.min(seen.log.len());
        seen.log.splice(seen.base..end, covered);
        seen.base = upto;
        seen.configured.reset(&seen.log);
        Ok(())
    }

    /// Records that the log up to index `upto`, whose entry has the term `last`, was committed no later than `term`.
    /// Does nothing if that contradicts the observed entries.
    fn learn_committed(&mut self, upto: usize, last: Term, term: Term) {
        let mut before = last;
        let mut chain = Vec::new();
        for place in (self.committed.len()..upto).rev() {
            let mut here = self.entries.get(place).into_iter().flatten();
            let Some(known) = here.find(|known| known.entry.term == before) else { return };
            chain.push((Arc::clone(&known.entry), term));
            before = known.before;
        }
        if self.committed.last().is_none_or(|(entry, _)| entry.term == before) {
            self.committed.extend(chain.into_iter().rev());
        }
    }

    /// Checks log matching by induction: entries with the same index and term must be equal, and so must the terms of
    /// their predecessors. Returns the monitor's shared copy of the entry.
    fn match_entry(
        &mut self,
        id: NodeId,
        entry: &Entry<S::Command>,
        before: Term,
    ) -> Result<Arc<Entry<S::Command>>, Violation> {
        let place = entry.index.prev().since(LogIndex::ZERO);
        if self.entries.len() <= place {
            self.entries.resize_with(place + 1, Vec::new);
        }
        let here = &mut self.entries[place];
        let Some(known) = here.iter_mut().find(|known| known.entry.term == entry.term) else {
            let entry = Arc::new(entry.clone());
            here.push(Known { entry: Arc::clone(&entry), before });
            return Ok(entry);
        };
        if agrees_more(&known.entry, entry) {
            known.entry = Arc::new(entry.clone());
        }
        if !agree(&known.entry, entry) {
            let what = format!("{id} holds {entry:?}, another node held {:?}", known.entry);
            return violated(LOG_MATCHING, what);
        }
        if known.before != before {
            let position = entry.position();
            let what =
                format!("{id} holds {position:?} after {before}, another after {}", known.before);
            return violated(LOG_MATCHING, what);
        }
        Ok(Arc::clone(&known.entry))
    }

    /// Checks election safety and leader completeness for a new leader.
    fn welcome(&mut self, id: NodeId, seen: &Seen<S::Command>) -> Result<(), Violation> {
        let first = *self.leaders.entry(seen.term).or_insert(id);
        if first != id {
            return violated(ELECTION_SAFETY, format!("{first} and {id} lead in {}", seen.term));
        }
        self.committed.iter().try_for_each(|(entry, term)| complete(id, seen, entry, *term))
    }

    fn compare_commit(
        &mut self,
        id: NodeId,
        node: &Raft<S>,
        seen: &mut Seen<S::Command>,
    ) -> Result<(), Violation> {
        let from = seen.commit.since(LogIndex::ZERO);
        let upto = node.commit_index().since(LogIndex::ZERO);
        for (place, entry) in (from..upto).map(|place| (place, &seen.log[place])) {
            match self.committed.get_mut(place) {
                Some((first, _)) if agrees_more(first, entry) => *first = Arc::clone(entry),
                Some((first, _)) if same(first, entry) => {}
                Some((first, _)) => {
                    let what = format!("{id} commits {entry:?}, another node committed {first:?}");
                    return violated(STATE_MACHINE_SAFETY, what);
                }
                None => {
                    let term = node.term();
                    self.committed.push((Arc::clone(entry), term));
                    let others = self.nodes.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?)));
                    for (other, leader) in others.filter(|(_, other)| other.leads) {
                        complete(other, leader, entry, term)?;
                    }
                }
            }
        }
        seen.commit = node.commit_index();
        Ok(())
    }
}

impl<S: StateMachine> Default for Monitor<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<C> Seen<C> {
    fn nothing<S: StateMachine>(node: &Raft<S>) -> Self {
        Self {
            life: node.reads.life,
            truncations: 0,
            term: Term::ZERO,
            vote: None,
            leads: false,
            commit: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            base: 0,
            log: Vec::new(),
            configured: Configured::first(node),
        }
    }
}

/// Checks the `NO_WAY_BACK` and `ONE_VOTE` properties against the previous observation of a running node.
fn no_way_back<S: StateMachine>(
    id: NodeId,
    node: &Raft<S>,
    seen: &Seen<S::Command>,
) -> Result<(), Violation> {
    let (term, commit, applied) = (node.term(), node.commit_index(), node.applied_index());
    if term < seen.term || commit < seen.commit || applied < seen.applied {
        let what = format!(
            "{id} went from {}, commit {}, applied {} to {term}, commit {commit}, applied {applied}",
            seen.term, seen.commit, seen.applied
        );
        return violated(NO_WAY_BACK, what);
    }
    if applied > commit || commit > node.last_index() {
        let last = node.last_index();
        let what = format!("{id} has applied {applied}, committed {commit}, and holds {last}");
        return violated(NO_WAY_BACK, what);
    }
    if term == seen.term && seen.vote.is_some() && node.vote() != seen.vote {
        let what = format!("{id} votes for {:?} and {:?} in {term}", seen.vote, node.vote());
        return violated(ONE_VOTE, what);
    }
    Ok(())
}

/// Checks that `leader` has `entry` if the leader's term is later than the term in which the entry was committed.
fn complete<C: Eq + std::fmt::Debug>(
    id: NodeId,
    leader: &Seen<C>,
    entry: &Arc<Entry<C>>,
    committed_in: Term,
) -> Result<(), Violation> {
    if leader.term <= committed_in {
        return Ok(());
    }
    let held = leader.log.get(entry.index.prev().since(LogIndex::ZERO));
    if held.is_some_and(|held| same(held, entry)) {
        return Ok(());
    }
    let what = format!("{id} leads in {} without {entry:?}, which was committed", leader.term);
    violated(LEADER_COMPLETENESS, what)
}

fn same<C: Eq>(a: &Arc<Entry<C>>, b: &Arc<Entry<C>>) -> bool {
    Arc::ptr_eq(a, b) || agree(a, b)
}

fn violated<T>(guarantee: &'static str, what: String) -> Result<T, Violation> {
    Err(Violation { guarantee, what })
}
