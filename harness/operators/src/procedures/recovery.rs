//! "A lost majority"

use platform::thread::sleep;

use super::former::reaches_member;
use super::machines::{
    ALERT, add, add_machine, lose, new_member, pick_member, remove_machine, remove_vote,
};
use super::restarts::until_serving;
use super::roles::add_as;
use crate::clients::{Clients, TTL};
use crate::health;
use crate::operator::{Operator, Stalled};
use crate::plan::Mistake;
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site, option};

pub(super) fn recover(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    // A wrong choice needs two survivors. It takes three for a majority that lacks the longest log.
    let wants_several = operator.is_prone_to(Mistake::WrongMachine) || operator.rng.below(3) == 0;
    let needed = wants_several.then(|| 2 + operator.rng.index(2));
    (operator.site.members().len()..2 * needed.unwrap_or(0)).try_for_each(|_| add(operator))?;
    let site = operator.site.clone();
    let mut survivors = Vec::from_iter(site.members());
    let witness =
        (site.program == Program::Raft && operator.rng.below(5) == 0).then(|| new_member(operator));
    if let Some(witness) = witness {
        add_as(&mut Operator::new(&site, operator.rng.fork(2), None), witness, "witness")?;
        // The recovery is refused if the witness is ahead, which the operator does not check.
        operator.has_erred = true;
    }
    let all = site.member_ids();
    operator.rng.shuffle(&mut survivors);
    let count = needed.unwrap_or_else(|| 1 + operator.rng.index(survivors.len() / 2));
    let lost = survivors.split_off(count);
    let learners = match site.program == Program::Raft && operator.rng.below(4) == 0 {
        // The only voter is lost, so it needs no peer to serve when it returns.
        true if witness.is_none() && operator.coin() => {
            site.host(lost[0].1, |it| it.was_sole_voter = true);
            [&survivors, &lost[1..]].concat()
        }
        true => vec![survivors[operator.rng.index(count)]],
        false => Vec::new(),
    };
    for (learner, _) in &learners {
        site.run(0, &format!("members demote {learner}"));
    }
    let lags = survivors.len() > 1 && operator.rng.below(3) > 0;
    if lags {
        // The others must keep a majority, so that the clients write meanwhile.
        let laggards = 1 + operator.rng.index(count - 1);
        survivors[..laggards].iter().for_each(|it| _ = site.stop(it.1));
        sleep(3 * SECOND);
    }
    // Every running node has received the earlier writes after this time.
    let begun = site.world.elapsed();
    sleep(2 * SECOND);
    if witness.is_some() && operator.coin() {
        survivors.iter().for_each(|it| _ = site.stop(it.1));
        sleep(3 * SECOND);
    }
    survivors.extend(witness);
    for &(id, host) in &lost {
        lose(&site, host, false);
        site.state().members.remove(&id);
    }
    site.ledger().roll_back(begun);
    let may_return = operator.is_prone_to(Mistake::SwitchOn) && witness.is_none();
    if may_return && operator.coin() {
        remove_lineage(operator, &survivors, &lost);
    }
    let mut is_first = true;
    let recovered = until_serving(operator, clients, |operator, clients| {
        clients.stop();
        survivors.iter().for_each(|&(_, host)| operator.stop(host));
        if !is_first {
            stop_unknown_rivals(operator);
        }
        let command = |id| format!("recover --data {DATA} --id {id} --nodes {all}");
        let last = |&(id, host): &(Id, HostId)| last_entry(&site, host, &command(id));
        let reads_refusals = !is_first && operator.coin();
        let rank = |it: &(Id, HostId)| (reads_refusals && is_advised(&site, it.0), last(it));
        let replicas = survivors.iter().copied().filter(|&it| Some(it) != witness);
        let (id, host) = replicas.max_by_key(rank).expect("a survivor");
        if !std::mem::take(&mut is_first) {
            // The first attempt may have excluded the other survivors.
            survivors.retain(|it| it.0 == id);
            site.state().members.retain(|&other, _| other == id);
        }
        let mut runs = vec![(id, host, site.member_ids())];
        if let Some(&(other, there)) = survivors.iter().find(|it| it.0 != id)
            && operator.slips(Mistake::WrongMachine, &format!("the recovery runs on db-{there}"))
        {
            runs.push((other, there, site.member_ids()));
            match operator.rng.below(4) {
                0 => drop(runs.remove(0)),
                // Declaring the only current survivor lost would drop its writes by intent.
                1 if !lags => runs.iter_mut().for_each(|it| it.2 = it.0.to_string()),
                2 => runs = survivors.iter().map(|it| (it.0, it.1, site.member_ids())).collect(),
                _ => operator.rng.shuffle(&mut runs),
            }
        }
        let is_wrong = runs.iter().any(|it| it.0 != id && last(&(it.0, it.1)) < last(&(id, host)));
        for (id, host, kept) in runs {
            operator.command(host, &format!("{} --survivors {kept}", command(id)))?;
            sleep(crate::faults::short_or_long(&mut operator.rng));
        }
        sleep(TTL);
        let has_old_manual = operator.rng.below(4) == 0;
        // The old manual's short list has no address at which a survivor could find that a caller is empty.
        let early = match has_old_manual {
            true => Vec::new(),
            false => start_empty_replacements(operator, &lost),
        };
        for &(id, host) in &survivors {
            let mut line = site.host(host, |it| it.right_line.clone());
            if has_old_manual {
                site.typed(host, format_args!("rm -f {DATA}/roster"));
                site.machine(host).put(&format!("{DATA}/roster"), None);
                line = site.listing_line(id);
            }
            operator.start(host, &line);
        }
        let served = survivors.iter().try_for_each(|&(_, host)| operator.await_ready(host));
        let refusal = site.host(host, |it| it.refusal.clone()).unwrap_or_default();
        if !early.is_empty() && refusal.contains("still serving") {
            site.ledger().fail("empty nodes displace a recovery", refusal);
        }
        for host in early {
            site.stop(host);
            lose(&site, host, false);
        }
        served?;
        if is_wrong && survivors.iter().all(|it| site.is_ready(it.1)) {
            site.ledger()
                .fail("a wrong recovery is accepted", "all survivors are ready".to_owned());
        }
        for (learner, _) in learners.iter().filter(|it| survivors.contains(it)) {
            operator.command(0, &format!("members add {learner}"))?;
        }
        Ok(())
    });
    if let Some((id, _)) = witness {
        // The repair forgets the witness.
        site.state().members.remove(&id);
    }
    if may_return && recovered.is_ok() && operator.coin() {
        join_with_old_directory(&site, lost[0]);
    }
    site.state().free_ids = lost.iter().map(|it| it.0).filter(|_| operator.coin()).collect();
    let added = (site.members().len()..3).try_for_each(|_| add(operator));
    site.state().free_ids.clear();
    recovered.and(added)
}

/// Stops the nodes that a recovered node has taken for rivals because it lacks their addresses, as its refusal advises.
fn stop_unknown_rivals(operator: &mut Operator) {
    let (site, refusals) = (operator.site.clone(), operator.site.state().refusals.clone());
    let named = refusals
        .iter()
        .filter_map(|it| it.split_once("unknown address of")?.1.split("expected").next());
    let named = String::from_iter(named);
    let is_named = |id: &str| named.contains(&format!(" n{id},"));
    for host in site.hosts(|it| it.is_enabled && option(&it.line, "--id").is_some_and(is_named)) {
        operator.stop(host);
    }
}

/// Leaves the directories as after a loss in the cluster's first second, or before the upgrade to lineages.
fn remove_lineage(operator: &mut Operator, survivors: &[(Id, HostId)], lost: &[(Id, HostId)]) {
    let site = operator.site.clone();
    let all = [survivors, lost].concat();
    let is_other = |host: &HostId| all.iter().all(|it| it.1 != *host);
    // A running spare would remember the files.
    if site.hosts(|it| it.is_enabled && !it.is_lost).iter().any(is_other) {
        return;
    }
    survivors.iter().for_each(|it| _ = site.stop(it.1));
    for host in site.hosts(|_| true).into_iter().filter(is_other) {
        site.host(host, |it| it.is_outlived = true);
    }
    let (nodes, files) = match operator.coin() {
        true => (&all[..], &["origin", "identity"][..]),
        false => (survivors, &["origin"][..]),
    };
    for &(_, host) in nodes {
        site.note(format_args!("# db-{host} has not stored the files {files:?} yet"));
        files.iter().for_each(|it| site.machine(host).put(&format!("{DATA}/{it}"), None));
    }
}

/// Starts a lost machine with `--join`, but without emptying its directory. It must exit.
fn join_with_old_directory(site: &Site, (id, host): (Id, HostId)) {
    site.note(format_args!("# mistake: the directory on db-{host} is not emptied"));
    let (machine, line) = (site.machine(host), site.joining_line(id, host));
    machine.power_on();
    let node = site.start_once(host, &line);
    if node.wait(2 * ALERT).is_none() {
        site.ledger().fail("a lost node joins with its data", format!("n{id} on db-{host}"));
    }
    node.kill();
    machine.power_off();
}

/// May start the `lost` machines with empty directories and their old lists, and returns them.
fn start_empty_replacements(operator: &mut Operator, lost: &[(Id, HostId)]) -> Vec<HostId> {
    let site = operator.site.clone();
    let hosts = Vec::from_iter(lost.iter().map(|it| it.1));
    // Nodes that list no survivor would found a cluster. Nodes with `--join` would become members.
    if site.rarity.is_some()
        || !hosts.iter().all(|&host| reaches_member(&site, host))
        || hosts.iter().any(|&host| site.host(host, |it| it.line.contains("--join")))
        || !operator.slips(Mistake::WrongDirectory, "empty replacements start before the survivors")
    {
        return Vec::new();
    }
    for &host in &hosts {
        site.host(host, |it| it.is_lost = false);
        site.machine(host).power_on();
        site.empty(host);
        site.start(host, &site.host(host, |it| it.line.clone()));
    }
    sleep(2 * SECOND);
    hosts
}

/// Recovers from a stopped member, and declares some nodes lost. They keep serving, and may have been replaced since.
pub(super) fn recover_needlessly(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, (id, host)) = (operator.site.clone(), pick_member(operator));
    let (old, mut all) = (site.members(), site.member_ids());
    if old.len() < 3 {
        return add(operator);
    }
    // With a stopped spare, the serving nodes are no majority of the listed ones.
    let has_spare = old.len() == 3 && operator.rng.below(3) == 0;
    if has_spare {
        let (spare, there) = add_machine(operator)?;
        remove_vote(operator, spare)?;
        site.stop(there);
        all = site.member_ids();
    }
    site.stop(host);
    sleep(ALERT);
    let added = if has_spare { 0 } else { operator.rng.index(old.len()) };
    let (replaces, knows_them) = (operator.coin(), operator.coin());
    let mut others = old.into_iter().filter(|it| it.0 != id);
    let changed = (0..added).try_for_each(|_| {
        let (new, _) = add_machine(operator)?;
        all.extend(knows_them.then(|| format!(",{new}")));
        others.next().filter(|_| replaces).map_or(Ok(()), |it| remove_machine(operator, it))
    });
    if changed.is_ok()
        && operator.slips(Mistake::RecoverNeedlessly, "the other nodes are taken for lost")
    {
        let kept = others.skip(1).filter(|_| operator.coin()).map(|it| it.0).chain([id]);
        let kept = Vec::from_iter(kept.map(|it| it.to_string())).join(",");
        let command = format!("recover --data {DATA} --id {id} --nodes {all} --survivors {kept}");
        if operator.rng.below(3) == 0 {
            site.note("# the operator notices the mistake, and interrupts the command");
            operator.interrupted(host, &command);
        } else {
            site.run(host, &command);
        }
    }
    operator.start(host, &site.host(host, |it| it.right_line.clone()));
    if operator.await_ready(host).is_ok() && health::active_count(&site, id, host) == Some(1) {
        site.ledger()
            .fail("a second cluster serves", format!("db-{host} has displaced its cluster"));
    }
    changed
}

/// Returns `true` if the last words of a member ask for a recovery on `id`.
fn is_advised(site: &Site, id: Id) -> bool {
    let advice = format!("`recover --survivors {id}` on n{id}");
    let refusal = |host| site.host(host, |it| it.refusal.clone());
    site.members().into_values().filter_map(refusal).any(|it| it.contains(&advice))
}

/// Inspects a survivor, and returns the term and the index of its last entry.
pub(super) fn last_entry(site: &Site, host: HostId, command: &str) -> Vec<u64> {
    let output = site.run(host, command).output;
    let position =
        output.split_once("ends at ").and_then(|it| it.1.lines().next()).unwrap_or_default();
    position
        .split(|letter: char| !letter.is_ascii_digit())
        .filter_map(|it| it.parse().ok())
        .collect()
}
