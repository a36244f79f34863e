//! "A lost majority"

use platform::thread::sleep;

use super::machines::{add, lose};
use super::restarts::until_serving;
use crate::clients::{Clients, TTL};
use crate::operator::{Operator, Stalled};
use crate::plan::Mistake;
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site};

pub(super) fn recover(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    // It takes three survivors for a majority that lacks the longest log.
    let is_large = operator.is_prone_to(Mistake::WrongMachine) && operator.coin();
    if is_large {
        (operator.site.members().len()..6).try_for_each(|_| add(operator))?;
    }
    let (site, all) = (operator.site.clone(), operator.site.member_ids());
    let mut survivors = Vec::from_iter(site.members());
    operator.rng.shuffle(&mut survivors);
    let count = if is_large { 3 } else { 1 + operator.rng.index(survivors.len() / 2) };
    let lost = survivors.split_off(count);
    let learner =
        (site.program == Program::Raft && operator.rng.below(4) == 0).then(|| survivors[0].0);
    if let Some(learner) = learner {
        site.run(0, &format!("members demote {learner}"));
    }
    let lags = survivors.len() > 1 && operator.coin();
    if lags {
        // The others must keep a majority, so that the clients write meanwhile.
        let laggards = 1 + operator.rng.index(count - 1);
        survivors[..laggards].iter().for_each(|it| _ = site.stop(it.1));
        sleep(3 * SECOND);
    }
    // Every running node has received the earlier writes after this time.
    let begun = site.world.elapsed();
    sleep(2 * SECOND);
    for (id, host) in lost {
        lose(&site, host, false);
        site.state().members.remove(&id);
    }
    site.ledger().roll_back(begun);
    let mut is_first = true;
    let recovered = until_serving(operator, clients, |operator, clients| {
        clients.stop();
        survivors.iter().for_each(|&(_, host)| operator.stop(host));
        let command = |id| format!("recover --data {DATA} --id {id} --nodes {all}");
        let last = |&(id, host): &(Id, HostId)| last_entry(&site, host, &command(id));
        let (id, host) = survivors.iter().copied().max_by_key(last).expect("a survivor");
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
        for (id, host, kept) in runs {
            operator.command(host, &format!("{} --survivors {kept}", command(id)))?;
            sleep(crate::faults::short_or_long(&mut operator.rng));
        }
        sleep(TTL);
        let has_old_manual = operator.rng.below(4) == 0;
        for &(id, host) in &survivors {
            let mut line = site.host(host, |it| it.right_line.clone());
            if has_old_manual {
                site.typed(host, format_args!("rm -f {DATA}/roster"));
                site.machine(host).put(&format!("{DATA}/roster"), None);
                line = site.listing_line(id);
            }
            operator.start(host, &line);
        }
        await_survivors(operator, &survivors, command)?;
        if let Some(learner) = learner.filter(|learner| survivors.iter().any(|it| it.0 == *learner))
        {
            operator.command(0, &format!("members add {learner}"))?;
        }
        Ok(())
    });
    recovered.and((site.members().len()..3).try_for_each(|_| add(operator)))
}

/// Waits until the survivors are ready. If one asks for another recovery, the operator may follow that advice, which
/// must then help.
fn await_survivors(
    operator: &mut Operator,
    survivors: &[(Id, HostId)],
    command: impl Fn(Id) -> String,
) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let wait =
        |operator: &mut Operator| survivors.iter().try_for_each(|it| operator.await_ready(it.1));
    let is_named = |id: Id| {
        let advice = format!("`recover --survivors` on n{id} only");
        !site.hosts(|it| it.refusal.as_ref().is_some_and(|it| it.contains(&advice))).is_empty()
    };
    let named = || survivors.iter().copied().find(|it| is_named(it.0));
    let mut result = wait(operator);
    if result.is_ok() || named().is_none() || operator.coin() {
        return result;
    }
    // If the named machine's clock is behind, only its second recovery has the highest term.
    for (id, host) in std::iter::from_fn(named).take(2) {
        survivors.iter().for_each(|it| operator.stop(it.1));
        operator.command(host, &format!("{} --survivors {}", command(id), site.member_ids()))?;
        for &(_, host) in survivors {
            operator.start(host, &site.host(host, |it| it.right_line.clone()));
        }
        result = wait(operator);
    }
    result.inspect_err(|problem| site.ledger().fail("a remedy does not help", problem.clone()))
}

/// Inspects a survivor, and returns the term and the index of its last entry.
fn last_entry(site: &Site, host: HostId, command: &str) -> Vec<u64> {
    let output = site.run(host, command).output;
    let position =
        output.split_once("ends at ").and_then(|it| it.1.lines().next()).unwrap_or_default();
    position
        .split(|letter: char| !letter.is_ascii_digit())
        .filter_map(|it| it.parse().ok())
        .collect()
}
