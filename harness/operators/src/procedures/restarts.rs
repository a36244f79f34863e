//! The procedures that stop the whole cluster.

use machines::{Exit, Tree};
use platform::thread::sleep;

use super::machines::{change_layout, change_machine, move_member, new_member, pick_member};
use crate::clients::{self, Clients, TTL};
use crate::faults::short_or_long;
use crate::operator::{EARLIER_CLUSTER, Operator, Stalled, has_peers};
use crate::plan::{Mistake, Rarity};
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site};

const BACKUP: &str = "/maps.backup";

/// "Start the nodes"
pub(crate) fn found(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let mut members = Vec::from_iter(site.members());
    operator.rng.shuffle(&mut members);
    let founder = (site.rarity == Some(Rarity::SoleFounder)).then(|| pick_member(operator).0);
    site.state().founder = founder;
    for &(id, host) in &members {
        operator.start(host, &site.listing_line(id));
        let pause_max = if operator.is_hasty { SECOND / 50 } else { SECOND / 2 };
        sleep(operator.rng.span(SECOND / 1000..=pause_max));
    }
    if founder.is_some() {
        operator.command(0, &format!("members voters {}", site.member_ids()))?;
    }
    members.into_iter().try_for_each(|(_, host)| operator.await_ready(host))
}

/// Like [`found`], but a further node starts with `--join` among the founders.
pub(crate) fn found_and_add(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let mut lines =
        Vec::from_iter(site.members().into_iter().map(|(id, host)| (host, site.listing_line(id))));
    let (id, host) = new_member(operator);
    lines.push((host, site.joining_line(id, host)));
    operator.rng.shuffle(&mut lines);
    for (host, line) in &lines {
        operator.start(*host, line);
        sleep(short_or_long(&mut operator.rng) / 4);
    }
    lines.iter().try_for_each(|it| operator.await_ready(it.0))?;
    change_layout(operator)
}

/// Returns the arguments of `run` that list all members, and have `--join` too, as in `docs/kubernetes.yaml`.
fn seeded_line(site: &Site, id: Id, host: HostId) -> String {
    let seeds = format!("--join {} --advertise {}", site.contacts(0), site.address(host));
    format!("{} {seeds}", site.listing_line(id))
}

/// Starts the nodes of a restored cluster with `--join` too.
fn start_with_seeds(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    for (id, host) in site.members() {
        operator.start(host, &seeded_line(&site, id, host));
    }
    site.members().into_values().try_for_each(|host| operator.await_ready(host))
}

/// "Change an address", for most nodes at once. They may return from addresses to which they have moved one at a time.
pub(super) fn readdress_all(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    let (site, changes_machines) = (operator.site.clone(), operator.is_prone_to(Mistake::SwitchOn));
    let returns = operator.coin() && !changes_machines;
    for member in site.members().into_iter().filter(|_| returns) {
        move_member(operator, member, false)?;
        sleep(SECOND);
    }
    clients.stop();
    site.members().into_values().for_each(|host| _ = site.stop(host));
    // The old machines are most dangerous as a majority of their list. They can still reach the node that stays.
    let staying = changes_machines.then(|| pick_member(operator).0);
    for (id, host) in site.members().into_iter().filter(|it| Some(it.0) != staying) {
        if changes_machines {
            change_machine(operator, (id, host))?;
        } else {
            site.host(host, |it| it.port = if returns { it.port - 1 } else { it.port + 1 });
        }
    }
    let keeps_seeds = site.program != Program::Bully && operator.coin();
    let mut members = Vec::from_iter(site.members());
    operator.rng.shuffle(&mut members);
    for (id, host) in members {
        let line = if keeps_seeds { seeded_line(&site, id, host) } else { site.listing_line(id) };
        operator.start(host, &line);
        sleep(short_or_long(&mut operator.rng));
    }
    clients.start();
    site.members().into_values().try_for_each(|host| operator.await_ready(host))
}

/// Stops all nodes, and moves their directories away.
fn clear(operator: &mut Operator, clients: &mut Clients) {
    let site = operator.site.clone();
    clients.stop();
    site.state().unlisted_voters.clear();
    site.state().hosts.iter_mut().for_each(|host| host.is_outlived = true);
    for host in site.members().into_values() {
        site.host(host, |it| it.is_outlived = false);
        let old = site.machine(host).copy(DATA).map(|it| (EARLIER_CLUSTER, it));
        site.host(host, |it| (it.copies, it.set_aside) = (Vec::from_iter(old), None));
        // An enabled node restarts in the empty directory. Without peers, it cannot tell that from its first start.
        match site.host(host, |it| has_peers(&it.line)) {
            true => operator.stop(host),
            false => _ = site.stop(host),
        }
        operator.empty(host);
    }
}

/// Lets the clients use the cluster after `attempt`. If it does not serve them, repeats the attempt without a mistake.
pub(super) fn until_serving(
    operator: &mut Operator,
    clients: &mut Clients,
    mut attempt: impl FnMut(&mut Operator, &mut Clients) -> Result<(), Stalled>,
) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let result = attempt(operator, clients);
    clients.start();
    if result.is_ok() && !operator.has_erred
        || (0..5).any(|_| clients::probe(&site).inspect_err(|_| sleep(SECOND)).is_ok())
    {
        return result;
    }
    site.note("# the cluster does not serve, so the operator starts over");
    crate::repair::put_directories_back(&site);
    let repeated = attempt(&mut Operator::new(&site, operator.rng.fork(0), None), clients);
    clients.start();
    repeated.and(result)
}

pub(super) fn recreate(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    clients.stop();
    let last = operator.site.ledger().start_over();
    let recreated = until_serving(operator, clients, |operator, clients| {
        clear(operator, clients);
        // A second attempt also deletes the writes that the first attempt's cluster has accepted.
        operator.site.ledger().start_over();
        found(operator)
    });
    // Empty nodes that meet a directory of the earlier cluster take themselves for replacements.
    if !operator.has_erred {
        operator.site.ledger().discard(last);
    }
    recreated
}

/// "Back up a cluster" and "Restore a cluster"
pub(super) fn restore(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    let (site, begun) = (operator.site.clone(), operator.site.world.elapsed());
    site.machine(0).put(BACKUP, None);
    // An interrupted command may have completed the file.
    let saved = operator.preparing().essential(0, &format!("backup {BACKUP}"));
    let Some(file) = site.machine(0).copy(BACKUP) else { return saved.map(drop) };
    verify(operator, &file);
    sleep(SECOND);
    clients.stop();
    site.ledger().roll_back(begun);
    if site.program == Program::Quorum {
        until_serving(operator, &mut Clients::none(&site), |operator, clients| {
            clear(operator, clients);
            found(operator)
        })
        .ok();
        let attempt = |_| {
            // A node that has not started may keep some of the keys unavailable.
            let restored = operator.essential(0, &format!("restore {BACKUP}"));
            restored.inspect_err(|_| drop(crate::repair::repair(&site, &mut operator.rng)))
        };
        let restored = (0..3).map(attempt).find(Result::is_ok);
        clients.start();
        return restored.map(drop).ok_or_else(|| "the restore keeps failing".to_owned());
    }
    until_serving(operator, clients, |operator, clients| {
        clear(operator, clients);
        sleep(TTL);
        let mut members = Vec::from_iter(site.members());
        operator.rng.shuffle(&mut members);
        let (id, host) = members[0];
        site.machine(host).put(BACKUP, Some(&file));
        let printed = operator.command(
            host,
            &format!("restore --data {DATA} --id {id} --voters {} {BACKUP}", site.member_ids()),
        )?;
        let lineage = printed.trim().rsplit_once("--lineage ").map(|it| it.1);
        if !operator.has_erred {
            let hint = |it: &(_, _)| printed.contains(&format!("--id {} --lineage", it.0));
            let hinted = Vec::from_iter(members.iter().copied().filter(hint));
            site.ledger().compare(
                "the nodes for which `restore` prints a command",
                &hinted[..],
                &members[1..],
            );
        }
        // Nodes in empty directories cannot know that the operator meant to restore a backup. They are safe only if they
        // need the unfinished node to found a cluster.
        let blocks_founding = site.rarity != Some(Rarity::SoleFounder)
            && site.machine(host).copy(&format!("{DATA}/lineage")).is_some();
        if lineage.is_none() && !blocks_founding {
            return Err("the restore has not finished".to_owned());
        }
        for &(id, host) in &members[1..] {
            if let Some(lineage) = lineage {
                let command = format!("restore --data {DATA} --id {id} --lineage {lineage}");
                site.host(host, |it| it.restore.clone_from(&command));
                operator.command(host, &command)?;
            }
        }
        if operator.coin() { found(operator) } else { start_with_seeds(operator) }
    })
}

/// Checks that `verify` accepts a backup, and rejects a copy with one wrong bit or without its end.
fn verify(operator: &mut Operator, file: &Tree) {
    let (site, (_, host)) = (operator.site.clone(), pick_member(operator));
    let Tree::File(mut bytes) = file.clone() else { return };
    let at = operator.rng.index(bytes.len());
    match operator.coin() {
        true => bytes[at] ^= 1,
        false => bytes.truncate(at),
    }
    for (copy, is_intact) in [(&Tree::File(bytes), false), (file, true)] {
        site.machine(host).put(BACKUP, Some(copy));
        let start = site.world.elapsed();
        if let Exit::Code(code) = site.run(host, &format!("verify {BACKUP}")).exit
            && (code == 0 || !site.world.had_trouble_since(start))
        {
            site.ledger().compare("the success of `verify`", code == 0, is_intact);
        }
    }
}
