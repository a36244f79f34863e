//! Tests of the paper's safety rules (§5.4, figure 8). See `paper.rs` for the conventions.

use raft::Config;

use crate::journal::Journal;
use crate::manual_cluster::ManualCluster;
use crate::messages::{ack, append, at, request_vote};
use crate::sim_cluster::plain;

/// "The voter denies its vote if its own log is more up-to-date than that of the candidate" (§5.4.1). A log is more
/// up-to-date if its last term is later, or if the last terms are equal and it is longer.
pub(crate) fn up_to_date(config: Config<Journal>) {
    for (last, granted) in [
        (at(1, 9), false),
        (at(2, 1), false),
        (at(2, 2), true),
        (at(2, 3), true),
        (at(3, 1), true),
        (at(0, 0), false),
    ] {
        let mut cluster = ManualCluster::new(3, config.clone());
        cluster.inject(2, 1, append(2, at(0, 0), &[(1, 1), (2, 2)], 0));
        cluster.inject(3, 1, request_vote(3, last));
        assert_eq!(cluster.last_vote(), (3, granted), "{last:?}");
    }
}

#[test]
fn section_5_4_1_vote_requires_an_up_to_date_log() {
    up_to_date(plain());
}

/// Figure 8. S1 leads in term 2 and partially replicates index 2. S5 leads in term 3 with a different entry at that
/// index. S1 leads again in term 4 and replicates its old entry to a majority. S5 could still overwrite that entry, so
/// it must not be committed before an entry of term 4 is.
pub(crate) fn figure_8(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(5, config);
    // Every node has index 1, from term 1.
    for id in 1..=5 {
        let from = if id == 2 { 3 } else { 2 };
        cluster.inject(from, id, append(1, at(0, 0), &[(1, 1)], 0));
    }
    cluster.wires.clear();
    // (a) S1 leads in term 2. Its no-op reaches only S2.
    cluster.tick(1);
    deliver_only_to(&mut cluster, &[3, 4]);
    deliver_only_to(&mut cluster, &[1]);
    assert!(cluster.is_leader(1));
    deliver_only_to(&mut cluster, &[2]);
    cluster.wires.clear();
    // (b) S5 wins term 3 with the votes of S3 and S4, and replicates nothing.
    cluster.crash(1, 0);
    cluster.tick(5);
    cluster.wires.clear();
    cluster.tick(5);
    cluster.deliver_all(|wire| [3, 4].contains(&wire.to));
    deliver_only_to(&mut cluster, &[5]);
    assert!(cluster.is_leader(5));
    assert_eq!(cluster.term(5), 3);
    cluster.wires.clear();
    // (c) S5 crashes. S1 wins term 4 with the votes of S2 and S3. Only the append up to index 2 arrives, so S3 gets the
    // old entry and no follower gets the new no-op.
    cluster.crash(5, 0);
    cluster.restart(1);
    while cluster.term(1) < 4 {
        cluster.wires.clear();
        cluster.tick(1);
    }
    cluster.deliver_all(|wire| [2, 3].contains(&wire.to));
    deliver_only_to(&mut cluster, &[1]);
    assert!(cluster.is_leader(1));
    cluster.wires.clear();
    cluster.inject(1, 3, append(4, at(1, 1), &[(2, 0)], 0));
    deliver_only_to(&mut cluster, &[1]);
    cluster.inject(2, 1, ack(4, 2));
    cluster.wires.clear();
    assert_eq!(cluster.commit(1), 0, "an entry of term 2 is held by a majority in term 4");
    // (d) S5 can therefore win term 5 and overwrite the entry.
    cluster.crash(1, 0);
    cluster.restart(5);
    while cluster.term(5) < 5 {
        cluster.wires.clear();
        cluster.tick(5);
    }
    cluster.settle(&[2, 3, 4, 5]);
    assert!(cluster.is_leader(5));
    assert_eq!(cluster.log(3), cluster.log(5));
    cluster.assert_safe();
}

/// Delivers the pending messages to `nodes`, and drops the others. The replies stay pending.
fn deliver_only_to(cluster: &mut ManualCluster, nodes: &[u32]) {
    cluster.wires.retain(|wire| nodes.contains(&wire.to));
    cluster.deliver_all(|wire| nodes.contains(&wire.to));
}

#[test]
fn figure_8_entry_of_an_old_term_is_not_committed_by_counting_replicas() {
    figure_8(plain());
}

/// Figure 8(e): committing an entry of the leader's own term also commits all earlier entries.
#[test]
fn section_5_4_2_first_commit_of_a_term_commits_earlier_entries() {
    let mut cluster = ManualCluster::led(3, plain());
    cluster.replicate(1, [10], &[1]);
    cluster.reboot(1);
    cluster.elect(1, &[2]);
    assert_eq!(cluster.commit(1), 3);
    assert_eq!(cluster.log(2), [(1, 0), (1, 10), (2, 0)]);
}
