//! Tests of manual recovery, which forms a new cluster from the survivors after the loss of a majority.

use std::collections::BTreeSet;
use std::path::Path;

use cluster::store::{Store, StoreError};
use cluster::threads::Options;
use cluster::{Members, NodeId, PersistCount};
use raft::recovery::{RecoveryError, Survey, Survivor};
use raft::{Change, Config, DiskId, Error, Group, MemberStatus, ReadLevel, Record, Request};

use crate::handles::write_all;
use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::mock_cluster::LONG;
use crate::sessions::{answer, open_among, submission};
use crate::sim_cluster::{config, plain};

/// An in-memory store for use with `ManualCluster`. The second field counts the calls to `close`.
#[derive(Default)]
struct MemoryStore(Vec<Record<u64>>, u32);

impl Store<Record<u64>> for &mut MemoryStore {
    fn append(&mut self, record: Record<u64>) -> Result<(), StoreError> {
        self.0.push(record);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn forget(&mut self, _before: PersistCount) -> Result<(), StoreError> {
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.1 += 1;
        Ok(())
    }
}

fn members() -> Members {
    Members::first(5).expect("five members")
}

fn group(directory: &Path) -> Group<Journal> {
    let builder = Group::builder(Journal::default()).nodes(5);
    let builder = builder.directory(directory).timeout(LONG).options(Options::default());
    builder.start().expect("valid config")
}

fn open(
    directory: &Path,
    id: u32,
) -> Result<Survivor<Journal, impl Store<Record<u64>>>, RecoveryError> {
    Survivor::open(directory.join(n(id).to_string()), n(id), members(), &config())
}

fn survey(directory: &Path, id: u32) -> Survey {
    open(directory, id).map(|it| it.survey()).expect("valid journal")
}

/// Five nodes use write-ahead logs on disk, and three of the logs are deleted.
#[test]
fn manual_recovery_continues_with_two_of_five_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let running = group(path);
    let handle = running.handle();
    write_all(&handle, 1..=50);
    assert!(
        matches!(open(path, 1), Err(RecoveryError::Open(_))),
        "recovery must not open the journal of a running node"
    );
    // Wait for both survivors to catch up, because entries stored only on the lost nodes would be lost.
    for id in [1, 2] {
        while handle.status(n(id)).wait().unwrap().applied
            < handle.status(n(3)).wait().unwrap().applied
        {
            std::thread::yield_now();
        }
    }
    drop(handle);
    running.shutdown();
    for id in 3..=5 {
        std::fs::remove_dir_all(path.join(n(id).to_string())).unwrap();
    }
    let best = [1, 2].map(|id| survey(path, id)).into_iter().max_by_key(|it| it.last).unwrap();
    assert!(best.last.index.get() > 50 && best.configuration.voters().len() == 5);
    assert!(best.votes_here());
    let on_another_disk = Survey { disk: DiskId::new(7), ..best.clone() };
    assert!(!on_another_disk.votes_here());
    let chosen = open(path, best.node.get()).expect("valid journal");
    let next = chosen.go_on_with(&[n(1), n(2)]).expect("two voters are left");
    assert_eq!(next.voters(), &BTreeSet::from([n(1), n(2)]));
    let running = group(path);
    let handle = running.handle();
    let count = handle.write(51).wait().expect("the two serve");
    assert!(count >= 50, "acknowledged writes were lost");
    let held = handle.read_at(ReadLevel::Index, ()).wait().unwrap().len();
    assert!(held > count);
    // The lost nodes have restarted with empty disks, and are not voters until they are added.
    for id in 3..=5 {
        let recognition = handle.status(n(id)).wait().unwrap().recognition;
        assert_ne!(recognition, MemberStatus::Voter);
    }
    let configuration = handle.change(Change::AddVoter(n(3))).wait().expect("node catches up");
    assert_eq!(configuration.voters().len(), 3);
    assert_eq!(handle.status(n(3)).wait().unwrap().recognition, MemberStatus::Voter);
    handle.write(52).wait().expect("still serving");
}

/// An offline copy of one node's directory is enough to restore the cluster elsewhere.
#[test]
fn cluster_is_restored_from_a_copy_of_one_directory() {
    let (before, after) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let running = group(before.path());
    let handle = running.handle();
    write_all(&handle, 1..=50);
    let applied = |id| handle.status(n(id)).wait().unwrap().applied;
    while applied(2) < applied(1).max(applied(3)) {
        std::thread::yield_now();
    }
    drop(handle);
    running.shutdown();
    copy(&before.path().join("n2"), &after.path().join("n2"));
    let copied = open(after.path(), 2).expect("valid journal");
    copied.go_on_with(&[n(2)]).expect("it has a vote");
    let running = group(after.path());
    let handle = running.handle();
    for id in [1, 3] {
        handle.change(Change::AddVoter(n(id))).wait().expect("the node catches up");
    }
    let held = handle.read(()).wait().unwrap().len();
    assert!(held >= 50, "{held} of 50 are there");
    assert_eq!(handle.write(51).wait(), Ok(held));
    assert_eq!(handle.status(n(3)).wait().unwrap().recognition, MemberStatus::Voter);
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (old, new) = (entry.path(), to.join(entry.file_name()));
        match entry.file_type().unwrap().is_dir() {
            true => copy(&old, &new),
            false => drop(std::fs::copy(old, new).unwrap()),
        }
    }
}

#[test]
fn manual_recovery_rejects_invalid_input() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    assert!(matches!(open(path, 1), Err(RecoveryError::Open(_))), "no journal exists");
    assert!(!path.join("n1").exists(), "a directory was created");
    let refused = |keep: &[NodeId], store: &mut MemoryStore| {
        let records = store.0.clone();
        let config = plain().with_voters([n(1), n(2), n(3)]);
        let survivor = Survivor::on(&mut *store, records, n(1), members(), &config).unwrap();
        let refusal = survivor.go_on_with(keep).expect_err("invalid input");
        refusal.to_string()
    };
    let empty = refused(&[n(1)], &mut MemoryStore::default());
    assert!(empty.contains("empty"), "{empty}");
    let mut cluster = ManualCluster::seeded(5, plain().with_voters([n(1), n(2), n(3)]), 1);
    cluster.elect(1, &[2, 3]);
    let mut store = MemoryStore(cluster.records(1).to_vec(), 0);
    let before = store.0.len();
    let kept = refused(&[n(2), n(3)], &mut store);
    assert!(kept.contains("n1 is not among the nodes to keep"), "{kept}");
    let voter = refused(&[n(1), n(4)], &mut store);
    assert!(voter.contains("n4 has no vote"), "{voter}");
    assert_eq!(store.0.len(), before, "nothing was done");
}

/// Three of five nodes are presumed lost, and the other two are recovered. The three then return with their disks
/// intact.
#[test]
fn manual_recovery_fences_lost_nodes_that_return() {
    for config in
        [plain(), config(), plain().with_snapshot_every(3).with_keep_behind(0).with_lag_max(0)]
    {
        lost_nodes_return(config);
    }
}

/// Recovers with n1 and n2 as the voters, and elects n1, which has the longer log. All nodes must be down.
fn recover_with_two(cluster: &mut ManualCluster, config: &Config<Journal>) {
    let mut store = MemoryStore(cluster.records(1).to_vec(), 0);
    let records = store.0.clone();
    let survivor = Survivor::on(&mut store, records, n(1), members(), config).unwrap();
    survivor.go_on_with(&[n(1), n(2)]).unwrap();
    assert_eq!(store.1, 1, "recovery must close the store");
    cluster.wires.clear();
    cluster.replace_disk(1, store.0);
    cluster.restart(2);
    cluster.wires.clear();
    cluster.rounds(1, &[1, 2], 2);
    assert!(cluster.is_leader(1));
}

fn lost_nodes_return(config: Config<Journal>) {
    let mut cluster = ManualCluster::checked(5, config.clone(), 1);
    let all = [1, 2, 3, 4, 5];
    cluster.settle(&all);
    cluster.elect(3, &all);
    cluster.replicate(3, 1..=6, &all);
    cluster.replicate(3, [7], &[1, 3]);
    cluster.crash_all(&all);
    let survey = |cluster: &ManualCluster, id: u32| {
        let mut store = MemoryStore(cluster.records(id).to_vec(), 0);
        let records = store.0.clone();
        Survivor::on(&mut store, records, n(id), members(), &config).unwrap().survey()
    };
    assert!(survey(&cluster, 1).last > survey(&cluster, 2).last, "n1 has the longer log");
    recover_with_two(&mut cluster, &config);
    cluster.replicate(1, [8], &[1, 2]);
    assert_eq!(cluster.values(1), [1, 2, 3, 4, 5, 6, 7, 8]);
    // A majority of the old configuration returns, and elects a leader before it contacts the recovered nodes.
    for id in [3, 4, 5] {
        cluster.restart(id);
    }
    cluster.wires.clear();
    cluster.round(4, &[3, 4, 5]);
    let lost_leader = [3, 4, 5].into_iter().find(|&id| cluster.is_leader(id));
    let lost_leader = lost_leader.unwrap_or_else(|| {
        cluster.elect(3, &[4, 5]);
        3
    });
    let term = cluster.node(1).term();
    // That leader steps down as soon as it contacts the recovered nodes.
    cluster.round(lost_leader, &all);
    assert!(!cluster.is_leader(lost_leader), "a later generation deposes it");
    for _ in 0..3 {
        for id in [3, 4, 5] {
            cluster.round(id, &all);
        }
    }
    assert!(cluster.is_leader(1));
    assert_eq!(cluster.node(1).term(), term, "the lost nodes changed the term");
    for id in [3, 4, 5] {
        assert!(cluster.node(id).term() <= term && !cluster.is_leader(id));
    }
    cluster.ask(1, Request::Write(9));
    cluster.settle(&[1, 2]);
    assert_eq!(cluster.values(1), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
}

/// The survivors open new sessions at log indexes where the lost nodes had opened other sessions. The clients of the
/// lost sessions must not be mistaken for the new clients.
#[test]
fn manual_recovery_does_not_reuse_the_ids_of_lost_sessions() {
    let config = plain();
    let mut cluster = ManualCluster::seeded(5, config.clone(), 1);
    let all = [1, 2, 3, 4, 5];
    cluster.elect(3, &all);
    let lost = [3, 4, 5];
    let sessions: Vec<_> = (0..5).map(|_| open_among(&mut cluster, 3, &lost)).collect();
    let end = cluster.commit(3);
    cluster.crash_all(&all);
    recover_with_two(&mut cluster, &config);
    let session = open_among(&mut cluster, 1, &[1, 2]);
    assert!(cluster.commit(1) <= end, "the index of a lost session is reused");
    let mut submit = |session, value| {
        let request = cluster.ask(1, submission(session, 1, 1, value));
        cluster.settle(&[1, 2]);
        answer(&cluster, request)
    };
    assert!(submit(session, 7).is_ok());
    for session in sessions {
        assert_eq!(submit(session, 8), Err(Error::SessionExpired), "{session}");
    }
}
