//! The procedures that change machines while the cluster serves requests.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::thread::sleep;

use crate::health;
use crate::operator::{Operator, Stalled};
use crate::plan::{Mistake, Procedure};
use crate::program::Program;
use crate::settings::with_other_setting;
use crate::site::{DATA, GLANCE, HostId, Id, SECOND, Site, listing, option, wait};

/// The time after which operators and nodes know that a machine is lost. A change of the voters before that time may
/// leave no majority.
pub(crate) const ALERT: Duration = Duration::from_secs(3);

pub(super) fn pick_member(operator: &mut Operator) -> (Id, HostId) {
    let members = Vec::from_iter(operator.site.members());
    members[operator.rng.index(members.len())]
}

/// Restarts some nodes, one at a time. The operator may bring their lists up to date.
pub(super) fn restart(operator: &mut Operator) -> Result<(), Stalled> {
    for remaining in (0..operator.rng.within(1..=3)).rev() {
        operator.is_hurried = remaining == 0;
        let (id, host) = pick_member(operator);
        let mut line = operator.site.host(host, |it| it.right_line.clone());
        let edits = operator.coin() || operator.is_prone_to(Mistake::Mistype);
        if line.is_empty() || edits {
            line = operator.site.listing_line(id);
        }
        operator.stop(host);
        start_with_other_peers(operator, id, host)?;
        operator.start(host, &line);
        operator.await_ready(host)?;
    }
    Ok(())
}

/// May start a member with other ids in its list, or with only `--join`. It must then be a full member, or not be ready.
fn start_with_other_peers(operator: &mut Operator, id: Id, host: HostId) -> Result<(), Stalled> {
    let site = operator.site.clone();
    if site.members().len() < 3 {
        return Ok(());
    } else if operator.slips(Mistake::OmitPeers, "the node lists only itself") {
        if site.program == Program::Bully && operator.coin() {
            site.note(format_args!(
                "# db-{host} is upgraded from a release without the file `voters`"
            ));
            site.machine(host).put(&format!("{DATA}/voters"), None);
        }
        site.start(host, &listing(id, [(id, site.address(host))]));
    } else if operator.slips(Mistake::EditList, "the list has other ids") {
        let mut nodes = site.wanted_roster();
        nodes.retain(|&other, _| other == id || operator.rng.below(3) > 0);
        nodes.extend(
            (90..93)
                .filter(|_| operator.rng.below(3) == 0)
                .map(|it| (it, format!("10.0.0.{it}:7001"))),
        );
        site.start(host, &site.line_with(id, nodes));
    } else if operator.slips(Mistake::OmitList, "`--join` replaces the list") {
        site.start(host, &site.joining_line(id, host));
    } else {
        return Ok(());
    }
    operator.await_ready(host)?;
    if health::active_count(&site, id, host) == Some(1) {
        site.ledger()
            .fail("a second cluster serves", format!("db-{host} is ready without its peers"));
    }
    Ok(())
}

/// Makes a machine unreachable for good.
pub(crate) fn lose(site: &Site, host: HostId, hangs: bool) {
    site.note(format_args!("# db-{host} {}", if hangs { "hangs" } else { "fails" }));
    site.host(host, |it| {
        it.is_lost = true;
        match &it.process {
            Some(process) if hangs => process.set_frozen(true),
            _ => it.machine.power_off(),
        }
    });
}

/// "A lost machine"
pub(super) fn replace(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    // `quorum` tolerates the loss of two disks only if each key has five replicas.
    let may_lose_two = site.program != Program::Quorum || site.options.contains("--replication 5");
    let wants_two = may_lose_two && operator.is_prone_to(Mistake::EditList);
    (site.members().len()..5).filter(|_| wants_two).try_for_each(|_| add(operator))?;
    let mut lost = Vec::from_iter(site.members());
    if lost.len() < 3 {
        // One of two nodes is no minority.
        return add(operator);
    }
    operator.rng.shuffle(&mut lost);
    // Two of four nodes would be a lost majority.
    let leaving = usize::from(operator.is_prone_to(Mistake::Overlap(Procedure::Remove)));
    let tolerates_two = may_lose_two && lost.len() - leaving >= 5;
    lost.truncate(if tolerates_two && (wants_two || operator.coin()) { 2 } else { 1 });
    for (id, host) in &mut lost {
        if operator.rng.below(3) == 0 {
            site.note(format_args!("# db-{host} loses its disk"));
            site.stop(*host);
            site.empty(*host);
        } else {
            lose(&site, *host, operator.coin());
            *host = site.new_host();
            site.state().members.insert(*id, *host);
        }
    }
    let has_failed_machine = lost.iter().any(|it| site.host(it.1, |it| it.line.is_empty()));
    if has_failed_machine || !operator.is_hasty {
        sleep(ALERT);
    }
    start_with_short_list(operator, &lost);
    for &(id, host) in &lost {
        if site.host(host, |it| it.line.is_empty()) {
            operator.command(0, &format!("members move {id}={}", site.address(host)))?;
        }
        if operator.slips(Mistake::OmitPeers, "the replacement lists only itself") {
            let wildcard = format!("0.0.0.0:{}", site.host(host, |it| it.port));
            let address = if operator.coin() { site.address(host) } else { wildcard };
            site.start(host, &listing(id, [(id, address)]));
            site.host(host, |it| it.right_line.clear());
            if operator.await_ready(host).is_ok() {
                site.ledger().fail("a second cluster serves", format!("db-{host} is ready alone"));
            }
        }
        let is_intact = |other: &HostId| lost.iter().all(|it| it.1 != *other);
        let intact = site.members().into_values().find(is_intact);
        let may_list = site.program != Program::Bully || lists_are_current(&site, is_intact);
        let intact = intact.filter(|_| may_list && operator.rng.below(3) == 0);
        let mut nodes = intact.map(|it| health::roster(&site, it)).unwrap_or_default();
        if nodes.is_empty() {
            operator.start(host, &site.joining_line(id, host));
            continue;
        }
        // The list also has the nodes that are still being removed.
        nodes.extend(site.wanted_roster());
        operator.start(host, &site.line_with(id, nodes));
        renew(operator, id)?;
    }
    lost.into_iter().try_for_each(|(_, host)| operator.await_ready(host))
}

/// Returns `true` if each member that `is_intact` lists exactly the members, which `bully` compares with a new list.
fn lists_are_current(site: &Site, is_intact: impl Fn(&HostId) -> bool) -> bool {
    site.members().into_values().filter(is_intact).all(|host| {
        let line = site.host(host, |it| it.line.clone());
        let entries = option(&line, "--nodes").unwrap_or_default().split(',');
        Vec::from_iter(entries.filter_map(|it| Some(it.split_once('=')?.0))).join(",")
            == site.member_ids()
    })
}

/// Lets `id` vote with its new disk, if the program needs a command for that.
pub(crate) fn renew(operator: &mut Operator, id: Id) -> Result<(), Stalled> {
    match operator.site.program {
        Program::Raft => {
            let verb = ["renew", "renew", "add", "promote"][operator.rng.clone().fork(0).index(4)];
            operator.command(0, &format!("members {verb} {id}")).map(drop)
        }
        Program::Dlock => operator.command(0, &format!("readmit {id}")).map(drop),
        Program::Bully | Program::Quorum => Ok(()),
    }
}

/// May start `replacements` with the options of a smaller cluster, in which they are a majority. They must not serve.
fn start_with_short_list(operator: &mut Operator, replacements: &[(Id, HostId)]) {
    if replacements.len() < 2
        || !operator.slips(Mistake::EditList, "the replacements list only one other node")
    {
        return;
    }
    let site = operator.site.clone();
    let intact = site.members().into_iter().find(|it| !replacements.contains(it));
    let nodes = replacements.iter().copied().chain(intact);
    let nodes = BTreeMap::from_iter(nodes.map(|(id, host)| (id, site.address(host))));
    let setting = operator.coin().then(|| operator.rng.fork(0));
    for &(id, host) in replacements {
        let line = site.line_with(id, nodes.clone());
        let other = setting.clone().map(|mut rng| with_other_setting(&site, &line, &mut rng).0);
        site.start(host, &other.unwrap_or(line));
        site.host(host, |it| it.right_line.clear());
    }
    sleep(2 * ALERT);
    for &(id, host) in replacements {
        if site.is_ready(host) && health::active_count(&site, id, host) == Some(nodes.len()) {
            site.ledger().fail("a second cluster serves", format!("db-{host} has founded it"));
        }
    }
}

/// Provides a machine for a further member. It may have the address of a former member.
pub(super) fn new_member(operator: &mut Operator) -> (Id, HostId) {
    let site = operator.site.clone();
    let retired = site.retired_host().filter(|_| operator.coin());
    let host = retired.inspect(|&host| site.reinstall(host)).unwrap_or_else(|| site.new_host());
    let state = &mut *site.state();
    let id = state.free_ids.pop().unwrap_or(state.last_id + 1);
    state.last_id = state.last_id.max(id);
    state.members.insert(id, host);
    (id, host)
}

/// Founds a cluster of one node, and tries to list that node. The applications do not know its address.
fn list_foreign(operator: &mut Operator) {
    let site = operator.site.clone();
    let (host, replaces) = (site.new_host(), operator.rng.below(3) == 0);
    let id = if replaces { pick_member(operator).0 } else { site.state().last_id + 1 };
    let address = site.address(host);
    let start = |line: String| {
        site.typed(host, format_args!("{} run {line} &", site.program));
        site.spawn_node(&site.machine(host), &line)
    };
    let (begun, alone) = (site.world.elapsed(), start(listing(id, [(id, address.clone())])));
    if alone.wait(5 * SECOND).is_some() {
        // The replication factor of `quorum` requires further nodes.
        if site.program != Program::Quorum && !site.world.had_trouble_since(begun) {
            site.ledger().fail("a single node does not start", alone.output());
        }
    } else if operator.coin() {
        site.run(0, &format!("members {} {id}={address}", if replaces { "move" } else { "add" }));
    } else {
        alone.terminate();
        wait(&alone);
        site.finish(&start(site.joining_line(id, host)));
    }
    let lists_it = |member| health::roster(&site, member).get(&id) == Some(&address);
    if site.members().into_values().any(lists_it) {
        site.ledger().fail("a node of another cluster is listed", format!("n{id} on db-{host}"));
    }
    site.note(format_args!("# db-{host} is discarded"));
    alone.kill();
}

/// "Add a machine"
pub(super) fn add_machine(operator: &mut Operator) -> Result<(Id, HostId), Stalled> {
    if operator.slips(Mistake::FoundApart, "a further machine first runs by itself") {
        list_foreign(operator);
    }
    let (site, (id, host)) = (operator.site.clone(), new_member(operator));
    if operator.slips(Mistake::ListFirst, "the new node first starts with a longer list") {
        let is_own_voter = site.program == Program::Raft && operator.coin();
        let line = match is_own_voter {
            true => format!("{} --voters {id}", listing(id, site.wanted_roster())),
            false => site.listing_line(id),
        };
        site.start(host, &line);
        sleep(operator.rng.span(Duration::ZERO..=ALERT));
        if site.metric(host, "cluster_leader") == Some(1) {
            site.ledger()
                .fail("a second cluster serves", format!("db-{host} leads before it is added"));
        }
        operator.start(host, &site.joining_line(id, host));
        let is_ready = operator.await_ready(host);
        if operator.may_stall {
            return is_ready.map(|()| (id, host));
        }
        // The node may receive the new configuration just after the reply that it has joined.
        sleep(GLANCE);
        let is_member = is_ready.is_ok()
            && (site.program == Program::Quorum
                || health::active_count(&site, id, host) == Some(site.members().len()));
        if !is_member {
            site.ledger().fail("a corrected node does not join", format!("n{id} on db-{host}"));
        }
    } else if site.program == Program::Bully || operator.rng.below(3) > 0 {
        operator.start(host, &site.joining_line(id, host));
    } else {
        operator.start(host, &site.listing_line(id));
        operator.command(0, &format!("members add {id}={}", site.address(host)))?;
    }
    operator.await_ready(host).map(|()| (id, host))
}

/// Adds a machine that neither votes nor holds data. It is no member for the operator.
pub(crate) fn add_spare(operator: &mut Operator) -> Result<(Id, HostId), Stalled> {
    let (id, host) = add_machine(operator)?;
    remove_vote(operator, id)?;
    operator.site.state().members.remove(&id);
    Ok((id, host))
}

/// Takes the vote of `id` away, but keeps it listed.
pub(super) fn remove_vote(operator: &mut Operator, id: Id) -> Result<(), Stalled> {
    match operator.site.program {
        Program::Raft => operator.command(0, &format!("members remove {id}")).map(drop),
        Program::Dlock => operator.command(0, &format!("remove {id}")).map(drop),
        Program::Bully | Program::Quorum => Ok(()),
    }
}

pub(super) fn change_layout(operator: &mut Operator) -> Result<(), Stalled> {
    if operator.site.program == Program::Quorum {
        operator.command(0, &format!("layout {}", operator.site.member_ids()))?;
    }
    Ok(())
}

pub(super) fn add(operator: &mut Operator) -> Result<(), Stalled> {
    add_machine(operator)?;
    change_layout(operator)
}

/// "Remove a machine"
pub(super) fn remove_machine(
    operator: &mut Operator,
    (id, host): (Id, HostId),
) -> Result<(), Stalled> {
    if !operator.site.can_spare(id) {
        return Ok(());
    }
    operator.site.state().members.remove(&id);
    change_layout(operator)?;
    operator.command(0, &format!("members forget {id}"))?;
    operator.stop(host);
    Ok(())
}

pub(super) fn remove(operator: &mut Operator) -> Result<(), Stalled> {
    let newest = operator.site.members().pop_last().filter(|_| operator.coin());
    let member = newest.unwrap_or_else(|| pick_member(operator));
    remove_machine(operator, member)
}

/// "Remove a machine", after it has failed. It knows nothing of its removal if it returns.
pub(super) fn remove_lost(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, (id, host)) = (operator.site.clone(), pick_member(operator));
    for _ in 0..2 {
        if !site.can_spare(id) {
            add(operator)?;
        }
    }
    if !site.can_spare(id) {
        return Ok(());
    }
    // The machine may take writes with it that another node has yet to receive.
    let (_, other) = pick_member(operator);
    let lags = other != host && operator.rng.below(3) > 0;
    if lags {
        site.stop(other);
        sleep(operator.rng.span(SECOND..=2 * ALERT));
    }
    lose(&site, host, operator.coin());
    site.state().members.remove(&id);
    if lags {
        site.start(other, &site.host(other, |it| it.right_line.clone()));
    }
    sleep(ALERT);
    change_layout(operator)?;
    operator.command(0, &format!("members forget {id}")).map(drop)
}

pub(super) fn swap(operator: &mut Operator) -> Result<(), Stalled> {
    let mut old = Vec::from_iter(operator.site.members());
    operator.rng.shuffle(&mut old);
    // Former members are most dangerous as a majority of their list.
    let wants_majority = operator.is_prone_to(Mistake::SwitchOn) && old.len() <= 3;
    old.truncate(if wants_majority { 2 } else { operator.rng.within(1..=2) as usize });
    old.iter().try_for_each(|_| add_machine(operator).map(drop))?;
    old.iter().try_for_each(|&member| remove_machine(operator, member))?;
    // A machine stays if its datacentre needs it.
    if old.iter().any(|(id, _)| operator.site.members().contains_key(id)) {
        change_layout(operator)?;
    }
    Ok(())
}

/// "Change an address", to another port or to another machine.
pub(super) fn readdress(operator: &mut Operator) -> Result<(), Stalled> {
    let member = pick_member(operator);
    let changes_machine = operator.coin() || operator.is_prone_to(Mistake::SwitchOn);
    move_member(operator, member, changes_machine)
}

/// Puts the data of a stopped member on a new machine. A machine that will be switched on again keeps its directory.
pub(super) fn change_machine(
    operator: &Operator,
    (id, old): (Id, HostId),
) -> Result<HostId, Stalled> {
    let site = &operator.site;
    let disk = site.machine(old).copy(DATA).ok_or("a colleague has already taken the disk")?;
    let new = site.new_host();
    site.machine(new).put(DATA, Some(&disk));
    if operator.is_prone_to(Mistake::SwitchOn) {
        site.note(format_args!("# the directory of db-{old} is copied to db-{new}"));
        site.host(old, |it| it.is_copied = true);
    } else {
        site.note(format_args!("# the disk of db-{old} moves to db-{new}"));
        site.machine(old).put(DATA, None);
    }
    let moved = site.host(old, |it| (std::mem::take(&mut it.copies), it.right_line.clone()));
    site.host(new, |it| (it.copies, it.right_line) = moved);
    site.state().members.entry(id).and_modify(|host| *host = new);
    Ok(new)
}

/// Moves a member to a new machine, or to the next port.
pub(super) fn move_member(
    operator: &mut Operator,
    (id, old): (Id, HostId),
    changes_machine: bool,
) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let (before, line) = (site.address(old), site.host(old, |it| it.right_line.clone()));
    let host = if changes_machine && !line.is_empty() {
        // Copying a running node's directory and starting both is a second mistake.
        site.stop(old);
        change_machine(operator, (id, old))?
    } else {
        operator.stop(old);
        site.host(old, |it| it.port += 1);
        old
    };
    // A colleague may not have started the node yet.
    let line = if line.is_empty() {
        site.joining_line(id, host)
    } else {
        line.replace(&before, &site.address(host))
    };
    let moved = operator.command(0, &format!("members move {id}={}", site.address(host)));
    if moved.is_err() {
        site.host(host, |it| it.right_line.clone_from(&line));
    }
    moved?;
    operator.start(host, &line);
    operator.await_ready(host)
}
