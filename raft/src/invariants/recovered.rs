//! Checks that a node can recover its state from disk, regardless of how often its log was compacted.

use std::fmt::Debug;
use std::hash::Hasher;
use std::sync::Arc;

use cluster::Digest;

use super::{Violation, violated};
use crate::{LogIndex, Raft, Service, StateMachine};

/// A node that boots from its own records has the same state as before, except for volatile state.
pub const RECOVERY: &str = "recovery from the disk";

/// Checks that `recovered`, which was booted from all records that `node` has written, has lost no persistent state.
/// `same` compares the state machines after both have applied the same entries.
///
/// # Errors
/// Returns the first difference found.
pub fn recovers<S: StateMachine>(
    node: &Raft<S>,
    mut recovered: Raft<S>,
    same: impl FnOnce(&S, &S) -> bool,
) -> Result<(), Violation> {
    let covered = recovered.snapshot_index().max(node.base().index);
    recovered.commit = node.replica.applied;
    recovered.apply();
    // Ignore the boot id, which changes on every boot.
    let mut papers = recovered.identities.metadata.clone();
    papers.own.life = node.identities.metadata.own.life;
    let configuration = |node: &Raft<S>, upto: LogIndex| {
        let effective = node.log.history().at(upto);
        (effective.index, Arc::clone(&effective.configuration))
    };
    let entries = |node: &Raft<S>| {
        let entries = node.entries(covered.next(), usize::MAX);
        (node.last(), Digest::of(&entries.collect::<Vec<_>>()))
    };
    let sessions = |node: &Raft<S>| {
        let mut digest = Digest::new();
        node.replica.sessions.fingerprint(&mut digest);
        (node.replica.sessions.count(), digest.finish())
    };
    let last = node.last_index();
    expect(node, "papers", &node.identities.metadata, &papers)?;
    expect(node, "term", node.term, recovered.term)?;
    expect(node, "vote", node.vote, recovered.vote)?;
    expect(node, "log", entries(node), entries(&recovered))?;
    // The initial configuration is irrelevant once the log contains a later configuration.
    let covered = if covered > LogIndex::ZERO { covered } else { last };
    for upto in [covered, last] {
        let [lives, comes_up] = [node, &recovered].map(|node| configuration(node, upto));
        expect(node, "configuration", lives, comes_up)?;
    }
    expect(node, "applied index", node.replica.applied, recovered.replica.applied)?;
    expect(node, "sessions", sessions(node), sessions(&recovered))?;
    if !same(&node.replica.machine, &recovered.replica.machine) {
        let what = format!(
            "{} would recover a different state machine at {}",
            node.id, node.replica.applied
        );
        return violated(RECOVERY, what);
    }
    Ok(())
}

/// Like [`recovers`], for a service whose state machine is in memory.
///
/// # Errors
/// Returns the first difference found.
pub fn service_recovers<S: StateMachine>(
    node: &Service<S>,
    recovered: Service<S>,
    same: impl FnOnce(&S, &S) -> bool,
) -> Result<(), Violation> {
    recovers(node.raft(), recovered.into_raft(), same)
}

fn expect<S: StateMachine, T: PartialEq + Debug>(
    node: &Raft<S>,
    name: &str,
    lives: T,
    recovered: T,
) -> Result<(), Violation> {
    if lives == recovered {
        return Ok(());
    }
    let what = format!("{} has the {name} {lives:?}, but would recover {recovered:?}", node.id);
    violated(RECOVERY, what)
}
