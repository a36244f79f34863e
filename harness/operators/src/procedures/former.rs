//! Switches on machines that were removed, replaced or declared lost.

use machines::Tree;
use platform::thread::sleep;

use crate::failure::Failure;
use crate::operator::{Operator, has_peers};
use crate::plan::Procedure;
use crate::settings::with_other_setting;
use crate::site::{DATA, HostId, Id, SECOND, Site, WITHOUT, option};
use crate::{health, redis};

/// Starts machines that are no longer members after `procedure`, as if their power had returned. They have their old
/// directories, empty ones, or first the one and then the other.
pub(crate) fn switch_on(operator: &mut Operator, procedure: Procedure) -> Result<(), Failure> {
    let (site, members) = (operator.site.clone(), operator.site.members());
    let is_retired = |host: &HostId| !members.values().any(|it| it == host);
    let mut retired =
        Vec::from_iter(site.hosts(|it| !it.line.is_empty()).into_iter().filter(is_retired));
    // No program can detect a lost majority that reaches no survivor.
    retired.retain(|&host| !site.host(host, |it| it.was_sole_voter) || reaches_member(&site, host));
    operator.rng.shuffle(&mut retired);
    let mut informed = retired.clone();
    informed.retain(|&host| reaches_member(&site, host));
    if informed.len() < 2 || operator.rng.below(8) == 0 {
        // Any other machine cannot serve by itself. Several can, if no member tells them better.
        retired.truncate(1);
    } else {
        retired = informed;
    }
    // An empty node that is its only voter founds a cluster unless it reaches a member.
    let may_ask = retired.iter().all(|&host| {
        let line = site.host(host, |it| it.line.clone());
        has_peers(&line) && (!line.contains("--voters") || reaches_member(&site, host))
    });
    let rounds = match operator.rng.below(4) {
        _ if retired.is_empty() => &[][..],
        // A machine that was removed while it was down is most dangerous with its data.
        1 | 2 if procedure == Procedure::RemoveLost => &[false],
        0 if may_ask => &[true],
        1 | 2 if may_ask => &[false, true],
        _ => &[false],
    };
    for &wipes in rounds {
        operator.has_erred = true;
        let strays = start_all(operator, &retired, wipes);
        sleep(operator.rng.span(SECOND..=6 * SECOND));
        // The libraries' clients would learn the roster from a member, but a Redis client or a load balancer would not.
        for host in strays {
            if site.is_ready(host) {
                let detail = format!("the former member on db-{host} is ready");
                return Err(Failure::new("a second cluster serves", detail));
            }
            redis::write_through_stray(&site, host, &mut operator.rng.clone())?;
        }
        if matches!(procedure, Procedure::Replace | Procedure::Readdress) {
            health::check_steady(&site)
                .map_err(|it| Failure::new("a former member disturbs the cluster", it))?;
        }
    }
    // A node that has met an old copy would take the current one for old.
    let has_met_copy = retired.iter().any(|&host| site.host(host, |it| it.is_copied));
    if rounds == [false] && !has_met_copy || rounds.len() == 2 && operator.coin() {
        add_again(operator, retired[0], rounds.len() == 2);
    }
    Ok(())
}

/// Follows the advice in the log of a forgotten node, and makes it a member again. The repair completes the procedure.
fn add_again(operator: &mut Operator, host: HostId, is_empty: bool) {
    let site = operator.site.clone();
    let id = site.host(host, |it| option(&it.right_line, "--id")?.parse().ok());
    let is_free = |id: &Id| !site.members().contains_key(id);
    // The disk may have moved to another machine.
    let has_directory = site.machine(host).copy(DATA).is_some();
    if let Some(id) = id.filter(is_free).filter(|_| has_directory && reaches_member(&site, host)) {
        sleep(operator.rng.span(SECOND..=10 * SECOND));
        site.state().members.insert(id, host);
        let added = site.run(0, &format!("members add {id}={}", site.address(host)));
        // The node is a former witness, or has founded a cluster with other empty machines that reached no member.
        let must_be_empty = ["empty its directory", "in an empty directory"]
            .iter()
            .any(|it| added.output.contains(it));
        if must_be_empty || is_empty && added.output.contains("`--join` in place of") {
            site.stop(host);
            site.empty(host);
            let line = site.joining_line(id, host);
            site.start(host, &line);
            site.host(host, |it| it.right_line = line);
        }
    }
}

/// Starts the nodes on `hosts`. Returns those that can learn that they must not serve.
fn start_all(operator: &mut Operator, hosts: &[HostId], wipes: bool) -> Vec<HostId> {
    let (site, has_changed_setting) = (operator.site.clone(), operator.rng.below(3) == 0);
    let (mut strays, setting) = (Vec::new(), operator.rng.clone());
    for &host in hosts.iter().filter(|_| wipes) {
        site.host(host, |it| {
            it.is_enabled = false;
            it.process.take().inspect(|it| it.kill());
            it.machine.put(DATA, Some(&Tree::empty()));
        });
    }
    for &host in hosts {
        let directory = if wipes { " with an empty directory" } else { "" };
        site.note(format_args!("# mistake: db-{host} is switched on{directory}"));
        let (process, line) = site.host(host, |it| {
            it.is_lost = false;
            it.machine.power_on();
            (it.process.clone().filter(|it| it.exit().is_none()), it.line.clone())
        });
        if let Some(hung) = process {
            hung.set_frozen(false);
            continue;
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
pub(super) fn reaches_member(site: &Site, host: HostId) -> bool {
    let line = site.host(host, |it| it.line.clone());
    let is_listed =
        |(id, member): (_, HostId)| line.contains(&format!("{id}={}", site.address(member)));
    site.members().into_iter().any(is_listed) && !site.host(host, |it| it.is_outlived)
}
