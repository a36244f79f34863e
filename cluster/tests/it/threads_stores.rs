//! Tests the threaded runtime with stores. Each batch is synced once, gated effects wait for the sync, and a failed
//! sync stops the node.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use cluster::store::{Opened, Store, StoreError};
use cluster::threads::{Options, Refusal, Threads};
use cluster::{
    Cluster, Damage, DiskFault, Fault, Members, NoAnswer, NodeState, PersistCount, RequestId,
};

use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};
use crate::support::{inject, reboot};
use crate::threads_calls::{LONG, count, gauge, outcome_of, try_append};

/// A mock store whose syncs can be blocked.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    durable: Vec<u64>,
    appended: Vec<u64>,
    forgotten: Vec<u64>,
    /// The numbers of started and completed syncs.
    begun: u32,
    ended: u32,
    held: bool,
    fails: bool,
    closed: u32,
}

impl Disk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().expect("the lock is not poisoned")
    }

    /// Blocks or unblocks syncs.
    pub(crate) fn hold(&self, held: bool) {
        self.state().held = held;
        self.0.1.notify_all();
    }

    /// Returns `true` if a sync is in progress.
    pub(crate) fn is_held_up(&self) -> bool {
        let state = self.state();
        state.begun > state.ended
    }
}

impl Store<u64> for Disk {
    fn append(&mut self, record: u64) -> Result<(), StoreError> {
        self.state().appended.push(record);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        let mut state = self.state();
        state.begun += 1;
        let free = self.0.1.wait_while(state, |state| state.held);
        let mut state = free.expect("the lock is not poisoned");
        state.ended += 1;
        if state.fails {
            return Err(StoreError::Failed { because: "it smokes".to_owned() });
        }
        let batch = std::mem::take(&mut state.appended);
        state.durable.extend(batch);
        Ok(())
    }

    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError> {
        self.state().forgotten.push(before.0);
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.state().closed += 1;
        Ok(())
    }
}

fn start_on<S: Store<u64> + 'static>(
    nodes: usize,
    open: impl Fn(cluster::NodeId) -> Opened<S, u64> + Send + Sync + 'static,
) -> Threads<Scribe> {
    let members = Members::first(nodes).expect("a valid cluster");
    Threads::start_on(Config::default(), members, Options::default(), open).expect("valid")
}

/// Starts a cluster, and returns it together with the disk of the first node.
fn start(nodes: usize) -> (Disk, Threads<Scribe>) {
    let disk = Disk::default();
    let first = disk.clone();
    let open = move |node| {
        let disk = if node == n(1) { first.clone() } else { Disk::default() };
        disk.state().appended.clear();
        let records = disk.state().durable.clone();
        Ok((disk, records))
    };
    let cluster = start_on(nodes, open);
    (disk, cluster)
}

fn append(cluster: &mut Threads<Scribe>, value: u64) -> RequestId {
    cluster.submit(n(1), Ask::Append(value))
}

#[test]
fn batch_is_synced_once_after_messages_that_need_no_sync_are_sent() {
    let (disk, mut cluster) = start(2);
    disk.hold(true);
    let first = append(&mut cluster, 0);
    eventually("a sync has begun", || disk.state().begun == 1);
    // Only the ungated message arrives. The response and the other message wait for the sync.
    eventually("the ungated message arrives", || gauge(&cluster, 2, "heard") == 1);
    let ids: Vec<_> = (1..=100).map(|value| append(&mut cluster, value)).collect();
    assert!(cluster.poll(cluster.now()).is_none());
    assert_eq!(disk.state().appended, [0], "the rest is still in the inbox");
    disk.hold(false);
    assert_eq!(outcome_of(&mut cluster, first), Ok(Answer::Done));
    for id in ids {
        assert_eq!(outcome_of(&mut cluster, id), Ok(Answer::Done));
    }
    assert_eq!(disk.state().ended, 2, "one for the first, one for the hundred");
    assert_eq!(disk.state().durable, (0..=100).collect::<Vec<_>>());
    eventually("all messages arrive", || gauge(&cluster, 2, "heard") == 202);
    cluster.shutdown();
}

#[test]
fn store_is_closed_on_shutdown_but_not_on_a_crash() {
    let (disk, mut cluster) = start(1);
    inject(&mut cluster, Fault::Crash { node: n(1) });
    assert_eq!(cluster.state(n(1)), NodeState::Down);
    assert_eq!(disk.state().closed, 0);
    inject(&mut cluster, Fault::Restart { node: n(1) });
    assert_eq!(count(&cluster), 0);
    cluster.shutdown();
    assert_eq!(disk.state().closed, 1);
}

/// Any worker can run any node, and a hung disk occupies a worker, so the pool needs a thread for each node.
#[test]
fn hung_disks_do_not_block_other_nodes() {
    for free in 1..=3 {
        let disks: [Disk; 3] = Default::default();
        let own = disks.clone();
        let open =
            move |node: cluster::NodeId| Ok((own[node.get() as usize - 1].clone(), Vec::new()));
        let mut cluster = start_on(3, open);
        let hung = (1..=3).filter(|&node| node != free);
        for node in hung.clone() {
            let disk = &disks[node as usize - 1];
            disk.hold(true);
            cluster.submit(n(node), Ask::Append(0));
            eventually("its sync has begun", || disk.state().begun == 1);
        }
        let client = cluster.caller();
        for _ in 0..100 {
            assert_eq!(client.call(n(free), Ask::Count, LONG).wait(), Ok(Answer::Count(0)));
        }
        let soon = Ask::RingIn(Some(Duration::from_millis(5)));
        assert_eq!(client.call(n(free), soon, LONG).wait(), Ok(Answer::Done));
        eventually("the timer fires", || gauge(&cluster, free, "rings") == 1);
        hung.for_each(|node| disks[node as usize - 1].hold(false));
    }
}

#[test]
fn failed_sync_stops_the_node_and_drops_the_messages_waiting_for_it() {
    let (disk, mut cluster) = start(2);
    assert_eq!(try_append(&mut cluster, 1), Ok(Answer::Done));
    eventually("both messages arrive", || gauge(&cluster, 2, "heard") == 2);
    assert_eq!(cluster.refusal(n(1)), None);
    disk.state().fails = true;
    assert_eq!(try_append(&mut cluster, 2), Err(NoAnswer::Lost));
    assert_eq!(cluster.state(n(1)), NodeState::Down);
    let because = "it smokes".to_owned();
    assert_eq!(cluster.refusal(n(1)), Some(Refusal::Failed(StoreError::Failed { because })));
    assert_eq!(disk.state().ended, 2, "it is not tried again");
    disk.state().fails = false;
    inject(&mut cluster, Fault::Restart { node: n(1) });
    assert_eq!((count(&cluster), cluster.refusal(n(1))), (1, None));
    assert_eq!(try_append(&mut cluster, 3), Ok(Answer::Done));
    eventually("all messages except Safe(2) arrive", || gauge(&cluster, 2, "heard") == 5);
    cluster.shutdown();
}

#[test]
fn request_to_discard_old_records_reaches_the_store_and_triggers_a_sync() {
    let (disk, mut cluster) = start(1);
    for value in 1..=3 {
        assert_eq!(try_append(&mut cluster, value), Ok(Answer::Done));
    }
    let synced = disk.state().ended;
    let id = cluster.submit(n(1), Ask::Forget(2));
    assert_eq!(outcome_of(&mut cluster, id), Ok(Answer::Done));
    assert_eq!(disk.state().forgotten, [2]);
    // A journal deletes files during a sync, so the host must sync even if nothing more is written.
    eventually("it is synced once more", || disk.state().ended == synced + 1);
    cluster.shutdown();
}

/// An append has the same seven effects as with an in-memory disk, but here the gated effects come last.
#[test]
fn crash_can_be_injected_between_any_two_outputs_of_a_node() {
    for effects in 0..=7 {
        let (disk, mut cluster) = start(3);
        inject(&mut cluster, Fault::CrashAfter { node: n(1), effects });
        let answered = try_append(&mut cluster, 7);
        assert_eq!(answered.is_ok(), effects == 7, "{effects} effects");
        assert_eq!(cluster.state(n(1)), NodeState::Down);
        let heard = gauge(&cluster, 2, "heard") + gauge(&cluster, 3, "heard");
        let due = [0, 0, 1, 2, 2, 3, 4, 4][effects as usize];
        assert_eq!(heard, due, "{effects} effects");
        let durable = disk.state().durable.len();
        assert_eq!(durable, usize::from(effects > 4), "{effects} effects");
        inject(&mut cluster, Fault::Restart { node: n(1) });
        assert_eq!(count(&cluster), durable as u64, "{effects} effects");
        cluster.shutdown();
    }
}

#[test]
fn disk_faults_are_unsupported_with_real_stores() {
    let (_, mut cluster) = start(1);
    let node = n(1);
    for (fault, reason) in [
        (Fault::PowerLoss, "real disks cannot lose power; crash the nodes instead"),
        (Fault::Disk { node, disk: DiskFault::default() }, "disk faults require in-memory disks"),
        (
            Fault::Rot { node, at_ppm: 0, damage: Damage::Lost },
            "corrupting records requires in-memory disks",
        ),
        (Fault::Wipe { node }, "wiping a disk requires in-memory disks"),
    ] {
        assert_eq!(cluster.inject(&fault).expect_err("refused").reason, reason);
    }
    assert_eq!(count(&cluster), 0, "the node is still up");
    cluster.shutdown();
}

#[cfg(feature = "journal")]
mod journals {
    use cluster::store::{OpenError, journals_in};
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn acknowledged_writes_survive_a_cluster_restart() {
        let directory = TempDir::new().expect("a directory");
        for life in 0..4 {
            let mut cluster = start_on(1, journals_in(directory.path()));
            assert_eq!(count(&cluster), 2 * life);
            assert_eq!(try_append(&mut cluster, 2 * life), Ok(Answer::Done));
            reboot(&mut cluster, 1);
            assert_eq!(try_append(&mut cluster, 2 * life + 1), Ok(Answer::Done));
            // Drop the cluster without calling `shutdown`.
        }
    }

    #[test]
    fn corrupt_journal_keeps_the_node_down_and_reports_the_offset() {
        let directory = TempDir::new().expect("a directory");
        for value in 0..2 {
            let mut cluster = start_on(1, journals_in(directory.path()));
            assert_eq!(try_append(&mut cluster, 0x0123_4567_89AB + value), Ok(Answer::Done));
        }
        let segment = directory.path().join("n1/segment-00000000000000000001");
        let mut bytes = std::fs::read(&segment).expect("the log");
        // Corrupt the first batch. The later batches prove that it was durable.
        bytes[250] ^= 1;
        std::fs::write(&segment, bytes).expect("a file");
        let mut cluster = start_on(1, journals_in(directory.path()));
        assert_eq!(cluster.state(n(1)), NodeState::Down);
        match cluster.refusal(n(1)) {
            Some(Refusal::Closed(OpenError::Corrupt { place, .. })) => {
                assert!(place.starts_with(&segment.display().to_string()), "{place}");
                assert!(place.contains(" at byte "), "{place}");
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(try_append(&mut cluster, 1), Err(NoAnswer::Unreachable));
        cluster.shutdown();
    }
}

#[test]
fn unopenable_stores_are_fatal_only_without_a_majority() {
    for (nodes, broken, is_fatal) in [(3, 1, false), (3, 2, true), (4, 2, true), (5, 2, false)] {
        let cluster = start_on(nodes, move |node| match node.get() <= broken {
            true => Err(cluster::store::OpenError::Failed { because: "broken".to_owned() }),
            false => Ok((Disk::default(), Vec::new())),
        });
        assert_eq!(cluster.fatal_refusal().is_some(), is_fatal, "{broken} of {nodes}");
        assert_eq!([1, 3].map(|id| cluster.restart(n(id)).is_ok()), [false, true]);
        let obstacles = [1, 3].map(|id| cluster.port().obstacle(n(id)));
        assert_eq!(obstacles, [Some("cannot open the store: broken".to_owned()), None]);
    }
}
