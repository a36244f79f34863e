//! The rules of Raft's log, which a script observes through the register that the log replicates.
//!
//! The scripts use the reported leaders and the number of disk writes only to time their faults. A program fails only
//! if a read is not linearizable, or if a connected majority serves no request.

use std::time::Duration;

use cluster::{Epoch, NodeId};

use super::client::{BACKOFF, Client, DEADLINE, NODES};
use super::registers::rule;
use super::script::{Checked, GRACE, Rule, SAMPLE, Script};

/// The number of writes that a leader receives after it is cut off. It exceeds the number of entries that replace them.
const STRANDED_WRITES: usize = 10;
/// The number of disk writes after which a follower has stored some of the stranded writes, but not necessarily all.
const COPIED_WRITES: usize = 3;
/// The time within which a leader receives a follower's acknowledgement.
const ACKNOWLEDGEMENT: Duration = Duration::from_millis(3);

pub(crate) const RULES: &[Rule] = &[
    rule(
        "Entries that a node removes from its log are also removed from its disk, and do not return after a restart.",
        restart_after_truncation,
    ),
    rule(
        "A leader commits by counting replicas only for entries of its own term. An entry of an earlier term can be \
         on a majority and still be overwritten (figure 8 of the Raft paper).",
        figure_8,
    ),
];

/// Restarts a node whose uncommitted entries were replaced by fewer entries. If the old entries return, its log ends in
/// an old term, and it votes for a node that lacks an acknowledged write.
fn restart_after_truncation(script: &mut Script) -> Checked {
    let mut client = Client::new(script);
    let (former, majority) = strand_writes(&mut client, Client::begin_write)?;
    let server = client.retry(&majority, Client::write)?;
    let majority = client.isolate(third(former, server));
    client.retry(&majority, Client::write)?;
    client.script.crash(former);
    let majority = client.isolate(server);
    client.script.restart(former);
    client.retry(&majority, Client::read).map(drop)
}

/// Lets a re-elected leader copy entries of its earlier term to a follower, and then lets a rival overwrite them. A
/// node that has applied those entries disagrees with the rival from then on.
fn figure_8(script: &mut Script) -> Checked {
    let mut client = Client::new(script);
    let (former, majority) = strand_writes(&mut client, Client::begin_write)?;
    let term = client.script.epoch(former);
    let Some(rival) = await_election(client.script, &majority, term, DEADLINE) else {
        return Ok(());
    };
    client.isolate(rival);
    client.begin_write(rival);
    let term = client.script.epoch(rival);
    if await_election(client.script, &[former], term, DEADLINE).is_none() {
        return Ok(());
    }
    await_copies(client.script, third(former, rival));
    let majority = client.isolate(former);
    let mut server = client.retry(&majority, Client::read)?;
    for successor in [former, rival] {
        server = read_at(&mut client, server, successor)?;
    }
    Ok(())
}

/// Cuts off the leader and sends it writes that it cannot commit. Returns that node and the other nodes.
pub(super) fn strand_writes<'a>(
    client: &mut Client<'a>,
    write: fn(&mut Client<'a>, NodeId),
) -> Checked<(NodeId, Vec<NodeId>)> {
    let server = client.retry(&NODES, Client::write)?;
    // The server may have forwarded the write.
    let leader = client.script.leader(server).filter(|it| NODES.contains(it)).unwrap_or(server);
    client.script.wait(BACKOFF);
    let others = client.isolate(leader);
    (0..STRANDED_WRITES).for_each(|_| write(client, leader));
    Ok((leader, others))
}

/// Returns the first of `nodes` that leads in a term after `term`, as soon as it reports so.
pub(super) fn await_election(
    script: &mut Script,
    nodes: &[NodeId],
    term: Epoch,
    timeout: Duration,
) -> Option<NodeId> {
    let deadline = script.now() + timeout;
    while script.now() < deadline {
        script.wait(SAMPLE);
        for &node in nodes {
            let won = script.epoch(node);
            if won > term && script.leader(node) == Some(node) {
                script.note(format_args!("{node} leads in {won}"));
                return Some(node);
            }
        }
    }
    None
}

/// Waits until `follower` has acknowledged a few entries. A program that needs fewer disk writes gets a grace period.
fn await_copies(script: &mut Script, follower: NodeId) {
    let (enough, deadline) = (script.disk_writes(follower) + COPIED_WRITES, script.now() + GRACE);
    while script.disk_writes(follower) < enough && script.now() < deadline {
        script.wait(SAMPLE);
    }
    script.wait(ACKNOWLEDGEMENT);
}

/// Makes `successor` the only node that can succeed `server`, and then reads. Returns the node that serves the read.
fn read_at(client: &mut Client<'_>, server: NodeId, successor: NodeId) -> Checked<NodeId> {
    if server == successor {
        return Ok(server);
    }
    let lagging = third(server, successor);
    let majority = client.isolate(lagging);
    let writer = client.retry(&majority, Client::read)?;
    client.write_elsewhere(writer);
    client.isolate(server);
    client.retry(&[successor, lagging], Client::read)
}

/// Returns the node that is neither `one` nor `other`.
pub(super) fn third(one: NodeId, other: NodeId) -> NodeId {
    NODES.into_iter().find(|&node| node != one && node != other).expect("there are three nodes")
}
