//! The procedures of `docs/operations.md` and `docs/backups.md`.

mod damage;
mod excision;
mod machines;
mod recovery;
mod restarts;
mod roles;
mod routine;

use platform::thread::sleep;

pub(crate) use self::machines::ALERT;
pub(crate) use self::restarts::found;
use crate::clients::Clients;
use crate::operator::{Operator, Stalled, has_peers};
use crate::plan::{Mistake, Procedure};
use crate::program::Program;
use crate::settings::with_other_setting;
use crate::site::{DATA, HostId, SECOND, Site, WITHOUT};

/// Performs a procedure during which the cluster keeps serving.
pub(crate) fn perform_online(operator: &mut Operator, procedure: Procedure) -> Result<(), Stalled> {
    match procedure {
        Procedure::Restart => machines::restart(operator),
        Procedure::Replace => machines::replace(operator),
        Procedure::Add => machines::add(operator),
        Procedure::Remove => machines::remove(operator),
        Procedure::Swap => machines::swap(operator),
        Procedure::Readdress => machines::readdress(operator),
        Procedure::Rebalance => roles::rebalance(operator),
        Procedure::Damage => damage::replace_damaged(operator),
        Procedure::Routine => routine::perform(operator),
        Procedure::Excise | Procedure::Restore | Procedure::Recover | Procedure::Recreate => {
            unreachable!("these stop the cluster")
        }
    }
}

pub(crate) fn perform(
    operator: &mut Operator,
    procedure: Procedure,
    clients: &mut Clients,
) -> Result<(), Stalled> {
    match procedure {
        Procedure::Restart if operator.is_prone_to(Mistake::RecoverNeedlessly) => {
            recovery::recover_needlessly(operator)
        }
        // The ids in the list of `bully` are its initial voters, which may have left.
        Procedure::Readdress
            if operator.is_careful() && operator.site.program != Program::Bully =>
        {
            match operator.rng.clone().fork(0).below(2) {
                0 => restarts::readdress_all(operator, clients),
                _ => machines::readdress(operator),
            }
        }
        Procedure::Restore => restarts::restore(operator, clients),
        Procedure::Recover => recovery::recover(operator, clients),
        Procedure::Recreate => restarts::recreate(operator, clients),
        Procedure::Excise => excision::excise(operator, clients),
        _ => perform_online(operator, procedure),
    }
}

/// Starts machines that are no longer members, as if their power had returned. Returns those that can learn that they
/// must not serve.
pub(crate) fn switch_on(operator: &mut Operator) -> Vec<HostId> {
    let (site, members) = (operator.site.clone(), operator.site.members());
    let is_retired = |host: &HostId| !members.values().any(|it| it == host);
    let mut retired =
        Vec::from_iter(site.hosts(|it| !it.line.is_empty()).into_iter().filter(is_retired));
    operator.rng.shuffle(&mut retired);
    if !retired.iter().all(|&host| reaches_member(&site, host)) || operator.rng.below(4) == 0 {
        // A single machine cannot serve by itself. Several can, if no member tells them better.
        retired.truncate(1);
    }
    let may_ask = |&host: &HostId| site.host(host, |it| has_peers(&it.line));
    let wipes = operator.rng.below(3) == 0 && retired.iter().all(may_ask);
    let has_changed_setting = operator.rng.below(3) == 0;
    let (mut strays, setting) = (Vec::new(), operator.rng.clone());
    for host in retired {
        operator.has_erred = true;
        site.note(format_args!(
            "# mistake: db-{host} is switched on{}",
            if wipes { " with an empty directory" } else { "" }
        ));
        let (process, line) = site.host(host, |it| {
            it.is_lost = false;
            it.machine.power_on();
            (it.process.clone().filter(|it| it.exit().is_none()), it.line.clone())
        });
        if let Some(hung) = process {
            hung.set_frozen(false);
            continue;
        }
        if wipes {
            site.machine(host).put(DATA, Some(&::machines::Tree::empty()));
        }
        // An empty node with `--join` becomes a member again.
        let is_stray = if wipes { !line.contains("--join") } else { reaches_member(&site, host) };
        strays.extend(is_stray.then_some(host));
        match has_changed_setting && !line.contains(WITHOUT) {
            true => site.start(host, &with_other_setting(&site, &line, &mut setting.clone()).0),
            false => site.start(host, &line),
        }
        sleep(operator.rng.span(SECOND / 100..=SECOND / 2));
    }
    strays
}

/// Returns `true` if the command line on `host` has the current address of a member of the same cluster.
fn reaches_member(site: &Site, host: HostId) -> bool {
    let line = site.host(host, |it| it.line.clone());
    let is_listed =
        |(id, member): (_, HostId)| line.contains(&format!("{id}={}", site.address(member)));
    site.members().into_iter().any(is_listed) && !site.host(host, |it| it.is_outlived)
}
