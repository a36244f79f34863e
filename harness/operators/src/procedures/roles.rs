//! The procedures that change the roles, weights or zones of nodes.

use platform::thread::sleep;

use super::machines::{add, add_machine, change_layout, new_member, pick_member, remove_machine};
use crate::operator::{Operator, Stalled};
use crate::program::Program;
use crate::site::{HostId, Id, SECOND};
use crate::{faults, repair};

pub(super) fn rebalance(operator: &mut Operator) -> Result<(), Stalled> {
    let ((id, _), variant) = (pick_member(operator), operator.rng.below(4));
    match (operator.site.program, variant) {
        (Program::Raft, 0) => {
            operator.command(0, &format!("members demote {id}"))?;
            operator.command(0, &format!("members promote {id}"))?
        }
        (Program::Raft, 1) => operator.command(0, &format!("transfer --to {id}"))?,
        (Program::Raft, 2) => return try_role(operator, "learner"),
        (Program::Raft, _) => return try_role(operator, "witness"),
        (Program::Dlock, _) => {
            operator.command(0, &format!("remove {id}"))?;
            operator.command(0, &format!("readmit {id}"))?
        }
        (Program::Quorum, 1 | 2) if operator.site.has_datacentres() => {
            return change_zones(operator);
        }
        (Program::Quorum, 0 | 1) => return abort_layout(operator),
        (Program::Quorum, _) => {
            let weight = 100 + operator.rng.below(200);
            operator.command(0, &format!("layout {}={weight}", operator.site.member_ids()))?
        }
        // The command fails unless the node leads.
        (Program::Bully, _) => operator.site.run(0, &format!("resign {id}")).output,
    };
    Ok(())
}

/// Starts a new `raft` node, and adds it as a learner or a witness.
pub(super) fn add_as(
    operator: &mut Operator,
    (id, host): (Id, HostId),
    role: &str,
) -> Result<(), Stalled> {
    let site = operator.site.clone();
    operator.start(host, &site.listing_line(id));
    operator.command(0, &format!("members add-{role} {id}={}", site.address(host)))?;
    operator.await_ready(host)
}

/// Adds a `raft` node in `role`, restarts any node, and removes the new node again.
fn try_role(operator: &mut Operator, role: &str) -> Result<(), Stalled> {
    let (site, member @ (id, _)) = (operator.site.clone(), new_member(operator));
    let mut serve = || {
        add_as(operator, member, role)?;
        let (_, other) = pick_member(operator);
        let line = site.host(other, |it| it.right_line.clone());
        if line.is_empty() {
            // A colleague has not started that node yet.
            return Ok(());
        }
        operator.stop(other);
        sleep(operator.rng.span(SECOND..=3 * SECOND));
        operator.start(other, &site.host(other, |it| it.right_line.clone()));
        operator.await_ready(other)
    };
    serve().inspect_err(|_| _ = site.state().members.remove(&id))?;
    remove_machine(operator, member)
}

/// Moves nodes to other zones. A datacentre first gets a further node, so that data can move.
fn change_zones(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    add(operator)?;
    site.state().has_rack ^= true;
    for id in site.members().into_keys() {
        // A colleague may have moved or removed the node.
        let Some(&host) = site.members().get(&id) else { continue };
        let line = site.listing_line(id);
        operator.stop(host);
        operator.start(host, &line);
        operator.await_ready(host)?;
    }
    repair::finish_zone_change(&site);
    change_layout(operator)
}

/// "Abort a layout change". The change may complete first, and the new node may crash during it.
fn abort_layout(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, member @ (_, host)) = (operator.site.clone(), add_machine(operator)?);
    let change = site.begin(0, &format!("layout {}", site.member_ids()));
    if let Some(node) = site.host(host, |it| it.process.clone()).filter(|_| operator.coin()) {
        sleep(faults::short_or_long(&mut operator.rng) / 8);
        site.note(format_args!("# db-{host} crashes"));
        node.kill();
    }
    change.wait(faults::short_or_long(&mut operator.rng));
    change.kill();
    // The command fails unless a change is in progress.
    site.run(0, "layout --abort");
    operator.await_ready(host)?;
    remove_machine(operator, member)
}
