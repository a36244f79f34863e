//! Changes the nodes by editing `--nodes` on all machines, which was the only way in releases without rosters.

use platform::thread::sleep;

use super::machines::{ALERT, add, change_layout, new_member, pick_member, remove_vote};
use crate::operator::{Operator, Stalled};
use crate::plan::Mistake;
use crate::program::Program;
use crate::site::{DATA, HostId, Site};

/// Adds a machine, removes one, or does both.
pub(super) fn relist(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, (id, host)) = (operator.site.clone(), pick_member(operator));
    let has_roster = |host| site.machine(host).copy(&format!("{DATA}/roster")).is_some();
    // A second edit needs an election in between, and electors have none without a candidate.
    let has_electors = site.options.contains("--candidates");
    let is_edited = !site.hosts(|it| !it.earlier_lines.is_empty()).is_empty();
    if site.members().into_values().any(has_roster) || has_electors && is_edited {
        return add(operator);
    }
    if !site.can_spare(id) || operator.coin() {
        lengthen(operator)?;
        if operator.has_erred
            || has_electors
            || !operator.is_prone_to(Mistake::SwitchOn) && operator.coin()
        {
            return Ok(());
        }
    }
    if !site.can_spare(id) {
        return Ok(());
    }
    site.state().members.remove(&id);
    // The node keeps its vote if the next step is skipped.
    site.state().unlisted_voters.extend(site.program.has_log().then_some(id));
    remove_vote(operator, id)?;
    change_layout(operator)?;
    operator.stop(host);
    restart_with_lists(operator, None)
}

fn lengthen(operator: &mut Operator) -> Result<(), Stalled> {
    let (id, host) = new_member(operator);
    restart_with_lists(operator, Some(host))?;
    match operator.site.program {
        Program::Raft => operator.command(0, &format!("members add {id}")).map(drop),
        Program::Dlock => operator.command(0, &format!("readmit {id}")).map(drop),
        Program::Bully | Program::Quorum => change_layout(operator),
    }?;
    operator.await_ready(host)
}

/// Writes the list of the members into the configuration of each of them, and returns the new command lines.
fn distribute_lists(site: &Site) -> Vec<(HostId, String)> {
    let lines = site.members().into_iter().map(|(id, host)| (host, site.listing_line(id)));
    let lines = Vec::from_iter(lines);
    for (host, line) in &lines {
        site.host(*host, |it| {
            let old = std::mem::replace(&mut it.right_line, line.clone());
            it.earlier_lines.extend((!old.is_empty()).then_some(old));
        });
    }
    lines
}

/// Restarts the members one at a time, and starts the `new` machine. `bully` nodes refuse peers with another list, so they
/// all stop first.
fn restart_with_lists(operator: &mut Operator, new: Option<HostId>) -> Result<(), Stalled> {
    let mut lines = distribute_lists(&operator.site);
    if operator.site.program != Program::Bully {
        return lines.iter().try_for_each(|(host, line)| {
            operator.stop(*host);
            operator.start(*host, line);
            if new == Some(*host) { Ok(()) } else { operator.await_ready(*host) }
        });
    }
    operator.rng.shuffle(&mut lines);
    lines.iter().for_each(|(host, _)| operator.stop(*host));
    lines.iter().for_each(|(host, line)| operator.start(*host, line));
    lines.iter().try_for_each(|(host, _)| operator.await_ready(*host))?;
    // The nodes record the list once they have had a leader.
    sleep(ALERT);
    Ok(())
}
