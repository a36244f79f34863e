//! Checks that the faults of the threaded runtime take effect. A fault without one would make every test with it pass.

use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::threads::Threads;
use cluster::{Cluster, DiskFault, Fault, LinkFault, Node, Rng};
use raft::Handle;

use super::clients;
use super::history::History;
use super::list::AnyList;
use crate::site::SECOND;

/// Injects one fault into all nodes of a healthy cluster. It must delay or prevent a write until it is repaired.
pub(super) fn check<S: AnyList, N: Node>(
    history: &Arc<History>,
    handle: &Handle<S>,
    cluster: &mut Threads<N>,
    rng: &mut Rng,
) -> anyhow::Result<()> {
    let members = cluster.members().to_vec();
    let each = |fault: &dyn Fn(_) -> Fault| Vec::from_iter(members.iter().copied().map(fault));
    let disks = |disk| each(&|node| Fault::Disk { node, disk });
    let (slow, healthy) = (SECOND / 5, DiskFault::default());
    let apart = Fault::Partition { groups: members.iter().map(|&it| vec![it]).collect() };
    let lossy = Fault::Links(LinkFault { loss_ppm: 1_000_000, ..LinkFault::default() });
    let kind = rng.below(if members.len() > 1 { 7 } else { 4 });
    let (faults, repairs) = match kind {
        0 => (disks(DiskFault { slow, ..healthy }), disks(healthy)),
        1 => (disks(DiskFault { stalled: true, ..healthy }), disks(healthy)),
        2 => (each(&|node| Fault::Pause { node }), each(&|node| Fault::Resume { node })),
        3 => (disks(DiskFault { full: true, ..healthy }), disks(healthy)),
        4 => (vec![apart], vec![Fault::Heal]),
        5 => (vec![Fault::Cut { from: members.clone(), to: members.clone() }], vec![Fault::Heal]),
        _ => (vec![lossy], vec![Fault::Links(LinkFault::default())]),
    };
    // Journals support no disk faults.
    if faults.iter().any(|fault| cluster.inject(fault).is_err()) {
        return Ok(());
    }
    history.note(format_args!("faults: {faults:?}"));
    let start = platform::now();
    let written = clients::write(
        history,
        0,
        &handle.with_timeout(if kind == 0 { 5 * SECOND } else { SECOND }),
    );
    let elapsed = platform::since(start);
    let refused = Vec::from_iter(members.iter().filter(|&&it| cluster.refusal(it).is_some()));
    ensure!(
        written.is_ok() == (kind == 0) && (elapsed >= slow || kind == 3),
        "a write returns {written:?} after {elapsed:?}"
    );
    ensure!(refused.is_empty() == (kind != 3), "{refused:?} have stopped for their disks");
    repairs.iter().try_for_each(|repair| cluster.inject(repair))?;
    members.iter().try_for_each(|&node| cluster.restart(node))?;
    clients::write(history, 0, handle).context("after the repair").map(drop)
}
