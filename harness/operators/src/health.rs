//! Compares the cluster with the one that the operator wants, using only commands and health routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::clients;
use crate::procedures::ALERT;
use crate::program::Program;
use crate::site::{GLANCE, HostId, Id, SECOND, Site, wait};

/// Parses a name such as `n3`.
fn parse_node(name: &str) -> Option<Id> {
    name.strip_prefix('n')?.parse().ok()
}

/// Runs a command that changes nothing through the node on `host`, and returns the rows of its table by node.
fn table(site: &Site, host: HostId, command: &str) -> BTreeMap<Id, String> {
    let output =
        wait(&site.spawn_client(&format!("{command} --timeout 1s"), &site.address(host))).output;
    let row = |line: &str| {
        let (node, rest) = line.split_once(' ')?;
        Some((parse_node(node)?, rest.trim().to_owned()))
    };
    output.lines().filter_map(row).collect()
}

/// Returns the nodes and the addresses that the node on `host` lists. The result is empty if that node is down.
pub(crate) fn roster(site: &Site, host: HostId) -> BTreeMap<Id, String> {
    let address = |row: String| row.split(' ').next().unwrap_or_default().to_owned();
    table(site, host, "status").into_iter().map(|(id, row)| (id, address(row))).collect()
}

/// Returns the number of nodes that vote or hold data, according to the node `id` on `host`.
pub(crate) fn active_count(site: &Site, id: Id, host: HostId) -> Option<usize> {
    match site.program {
        Program::Raft | Program::Dlock => site.metric(host, "cluster_voters").map(|it| it as usize),
        Program::Bully => {
            // The row has a message instead if the node is down or does not know the voters.
            let row = table(site, host, "voters").remove(&id)?;
            row.split(", ").map(parse_node).collect::<Option<Vec<_>>>().map(|it| it.len())
        }
        Program::Quorum => {
            let count = holders(site, host).len();
            (site.metric(host, "cluster_layout_changes")? == 0).then_some(count)
        }
    }
}

/// Returns the nodes that hold data of `quorum`, according to the node on `host`.
fn holders(site: &Site, host: HostId) -> Vec<Id> {
    let holds = |(_, row): &(Id, String)| row.split_whitespace().nth(1) != Some("0");
    table(site, host, "layout").into_iter().filter(holds).map(|it| it.0).collect()
}

/// Checks that the members do not keep replacing their connections, as they do if two processes use one id.
pub(crate) fn check_steady(site: &Site) -> Result<(), String> {
    let count = || {
        site.members()
            .into_values()
            .filter_map(|it| site.metric(it, "cluster_net_refused_replaced"))
            .sum::<u64>()
    };
    let before = count();
    platform::thread::sleep(4 * SECOND);
    match count().saturating_sub(before) {
        replaced if replaced as usize > site.members().len() => {
            Err(format!("{replaced} connections were replaced"))
        }
        _ => Ok(()),
    }
}

/// Returns `true` if `status` succeeds, once the nodes have had time to notice a missing majority.
pub(crate) fn serves(site: &Site) -> bool {
    platform::thread::sleep(ALERT);
    wait(&site.spawn_client("status --timeout 1s", &site.contacts(0))).is_success()
}

/// A node with a waiting candidate is not ready until its election ends, and the applications keep campaigning.
fn is_ready_between_elections(site: &Site, host: HostId) -> bool {
    let deadline = site.world.elapsed() + SECOND;
    while !site.is_ready(host) {
        if !site.options.contains("--candidates") || site.world.elapsed() > deadline {
            return false;
        }
        platform::thread::sleep(GLANCE);
    }
    true
}

/// Returns the first difference from the wanted cluster.
pub(crate) fn check(site: &Arc<Site>) -> Result<(), String> {
    check_members(site)?;
    clients::probe(site).map_err(|error| format!("a client cannot write: {error}"))
}

/// Like [`check`], but writes nothing.
pub(crate) fn check_members(site: &Site) -> Result<(), String> {
    let (members, wanted) = (site.members(), site.wanted_roster());
    for &host in members.values() {
        if !is_ready_between_elections(site, host) {
            return Err(format!("the node on db-{host} is not ready"));
        }
    }
    for (&id, &host) in &members {
        let listed = roster(site, host);
        if listed != wanted {
            return Err(format!("n{id} lists {listed:?}"));
        }
        let active = active_count(site, id, host);
        if active != Some(members.len()) {
            return Err(format!(
                "n{id} lists {} nodes, but counts {active:?} that vote or hold data",
                members.len()
            ));
        }
    }
    // Without a roster, nothing keeps the lists from omitting an active node.
    let host = members.values().copied().next().unwrap_or_default();
    let has_unlisted = match site.program {
        Program::Quorum => !holders(site, host).iter().eq(members.keys()),
        _ => site.metric(host, "cluster_unlisted_nodes").is_some_and(|it| it > 0),
    };
    if has_unlisted { Err("an unlisted node votes or holds data".to_owned()) } else { Ok(()) }
}
