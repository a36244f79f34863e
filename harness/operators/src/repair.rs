//! Makes the cluster healthy after a mistake or a fault, with the steps that the manual and the error messages name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use platform::thread::sleep;

use crate::failure::Failure;
use crate::operator::with_journal_of;
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site, option, own_entry};
use crate::{datacentres, health};

const ROUNDS: usize = 8;

/// The phrases with which a node asks for an empty directory.
const EMPTY_IT: [&str; 3] = ["empty it", "move it away", "as after a lost disk"];
/// The other phrases that name a remedy. The repair corrects all command lines and directories anyway.
const REMEDIES: &[&str] = &[
    "add it to one",
    "at most half the lease",
    "check the addresses to join",
    "check the disk",
    "check the id and",
    "check the name",
    "choose another id",
    "correct the options",
    "create it before the first start",
    "does not match the key",
    "enlarge the disk",
    "expected a distinct address for each node",
    "expected a name and nodes",
    "expected a non-empty subset of the nodes",
    "expected each node in one datacentre",
    "expected each node once",
    "expected nodes of the cluster",
    "expected only the members",
    "its number of nodes",
    "put it back",
    "raise the limit on",
    "run that command again",
    "run the restore again",
    "start only that node",
    "start with the previous quorums",
    "start with the previous replication",
    "stop the process that uses it",
];

/// Checks that every message with which a node has exited names a remedy.
pub(crate) fn check_refusals(site: &Site) -> Result<(), Failure> {
    let has_remedy = |words: &&String| EMPTY_IT.iter().chain(REMEDIES).any(|it| words.contains(it));
    match site.state().refusals.iter().find(|words| !has_remedy(words)) {
        Some(words) => Err(Failure::new("a refusal names no remedy", words)),
        None => Ok(()),
    }
}

/// Gives each node its own directory back, or only its journal if the node asks for that.
pub(crate) fn put_directories_back(site: &Site) {
    for host in site.hosts(|it| it.set_aside.is_some()) {
        let (own, refusal) = site.host(host, |it| (it.set_aside.take(), it.refusal.clone()));
        site.stop(host);
        let asks_for_journal = refusal.is_some_and(|it| it.contains("put the right journal back"));
        let mended = own
            .as_ref()
            .filter(|_| asks_for_journal)
            .and_then(|it| with_journal_of(site, host, it));
        let part = if mended.is_some() { "journal" } else { "directory" };
        site.note(format_args!("# the right {part} is put back on db-{host}"));
        site.machine(host).put(DATA, mended.or(own).as_ref());
    }
}

pub(crate) fn repair(site: &Arc<Site>, rng: &mut Rng) -> Result<(), Failure> {
    // A node that works in the wrong directory may stay there.
    if rng.below(2) == 0
        || !site.hosts(|it| it.set_aside.is_some()).into_iter().all(|it| site.is_ready(it))
    {
        put_directories_back(site);
    }
    site.state().hosts.iter_mut().for_each(|host| host.set_aside = None);
    finish_zone_change(site);
    for round in 0.. {
        let strays = Vec::from_iter(site.hosts(|it| it.is_enabled && !it.is_lost));
        let members = site.members();
        let health = health::check(site);
        if health.is_ok() {
            correct_own_addresses(site);
        }
        let are_lines_right =
            members.values().all(|&host| site.host(host, |it| it.line == it.right_line));
        let problem = match health {
            Ok(()) if are_lines_right && strays.len() == members.len() => break,
            Ok(()) => "a command line is wrong, or a removed node runs".to_owned(),
            Err(problem) => problem,
        };
        if round == ROUNDS {
            return Err(Failure::new("the cluster does not become healthy", problem));
        }
        site.note(format_args!("# repair: {problem}"));
        if round == ROUNDS / 2 {
            adopt_listed_ports(site);
            correct_own_addresses(site);
            restart_moved(site);
            restart_removed(site);
            restart_missing_spares(site);
        }
        members.iter().for_each(|(&id, &host)| forget_mistyped_voter(site, id, host));
        members.iter().for_each(|(&id, &host)| repair_process(site, id, host));
        sleep(3 * SECOND);
        repair_members(site, round == ROUNDS / 2)?;
        sleep(2 * SECOND);
    }
    Ok(())
}

/// Gives the new zones to the nodes that the procedure has not reached. `layout` fails until all nodes agree.
pub(crate) fn finish_zone_change(site: &Site) {
    let members = site.members();
    let has_rack = site.state().has_rack;
    for host in site.hosts(|it| !it.is_lost) {
        let (old, is_enabled) = site.host(host, |it| (it.right_line.clone(), it.is_enabled));
        let line = datacentres::with_racks(&old, has_rack);
        // The caller restarts only the members, but spares and nodes that are leaving must agree too.
        if line != old && is_enabled && !members.values().any(|it| *it == host) {
            site.start(host, &line);
        }
        site.host(host, |it| it.right_line = line);
    }
}

/// Corrects the options of the members that warn that the roster gives them another port, and that no command can reach.
fn adopt_listed_ports(site: &Site) {
    let log = site.world.log_since(Duration::ZERO);
    for (id, host) in site.members() {
        let given = site.address(host);
        let (name, _) = given.rsplit_once(':').expect("an address has a port");
        let warning = format!("node=n{id} given={given} listed={name}:");
        let port = |line: &String| line.split_once(&warning)?.1.trim().parse().ok();
        if let Some(port) = log.iter().rev().find_map(port)
            && health::roster(site, host).is_empty()
        {
            site.host(host, |it| it.port = port);
            let listed = site.address(host);
            site.host(host, |it| it.right_line = it.right_line.replace(&given, &listed));
        }
    }
}

/// Corrects the command lines that still have a member's own former address, as the member's warning or refusal advises.
/// A colleague has moved it during its first start, or during another move.
fn correct_own_addresses(site: &Site) {
    for (id, host) in site.members() {
        let address = site.address(host);
        site.host(host, |it| {
            if let Some((_, own)) = own_entry(&it.right_line).filter(|own| own.0 == id) {
                it.right_line = it.right_line.replace(&own, &address);
            }
        });
    }
}

/// Stops the nodes that were moved while they ran, as their logs advise. The repair starts them again.
fn restart_moved(site: &Site) {
    let moved = std::mem::take(&mut site.state().moved);
    site.members()
        .into_iter()
        .filter(|it| moved.contains(&it.0))
        .for_each(|(_, host)| _ = site.stop(host));
}

/// Starts the nodes that were stopped before their removal had completed, if the others cannot serve without them. A
/// rebuild of `quorum` needs every listed node.
fn restart_removed(site: &Site) {
    let members = site.members();
    let listed = rosters(site, members.values().copied());
    let is_listed =
        |host| listed.iter().any(|it| !members.contains_key(&it.0) && it.1 == site.address(host));
    for host in site.hosts(|it| !it.is_enabled && !it.is_lost && !it.right_line.is_empty()) {
        if is_listed(host) && (site.program == Program::Quorum || !health::serves(site)) {
            site.start(host, &site.host(host, |it| it.right_line.clone()));
        }
    }
}

/// Starts the missing spares in empty directories, if a refusal advises that. The voters may serve meanwhile. A former
/// member is such a spare if an old command line has listed it again.
fn restart_missing_spares(site: &Site) {
    let members = site.members();
    let listed = rosters(site, members.values().copied());
    for host in site.hosts(|it| it.is_lost || !it.is_enabled) {
        let address = site.address(host);
        if let Some(id) = listed.iter().find(|it| it.1 == address).map(|it| it.0)
            && !members.contains_key(&id)
            && site.state().transcript.iter().any(|it| it.1.contains("spare can start empty"))
        {
            site.host(host, |it| it.is_lost = false);
            site.machine(host).power_on();
            site.stop(host);
            site.empty(host);
            let mut nodes = site.wanted_roster();
            nodes.insert(id, address);
            site.start(host, &site.line_with(id, nodes));
        }
    }
}

/// Forgets the node on `host` while it still runs, if it has joined under another id than `id` and the majority needs it.
fn forget_mistyped_voter(site: &Site, id: Id, host: HostId) {
    let line = site.host(host, |it| it.line.clone());
    let lost = site.hosts(|it| it.is_lost).len() as u64;
    if let Some(wrong) = option(&line, "--id").filter(|it| *it != id.to_string())
        && line.contains("--join")
        && site.metric(host, "cluster_voters").is_some_and(|it| (2..=2 * lost + 2).contains(&it))
    {
        site.run(0, &format!("members forget {wrong}"));
    }
}

/// Makes the node `id` run on `host` with the right command line, and follows the advice of its last words.
fn repair_process(site: &Site, id: Id, host: HostId) {
    let (is_right, refusal) =
        site.host(host, |it| (it.is_enabled && it.line == it.right_line, it.refusal.take()));
    let has_listen =
        site.host(host, |it| it.line.starts_with(&format!("{} --listen", it.right_line)));
    let advises = |phrase| {
        (is_right || has_listen) && refusal.as_ref().is_some_and(|words| words.contains(phrase))
    };
    let must_empty = match advises("check the disk") || advises("a retry may succeed") {
        true => site.host(host, |it| it.has_bad_sector),
        false => EMPTY_IT.into_iter().any(advises),
    };
    let (line, port) = site.host(host, |it| (it.right_line.clone(), it.port));
    let restore = site.host(host, |it| it.restore.clone());
    if advises("run the restore again") && !restore.is_empty() {
        site.stop(host);
        site.run(host, &restore);
        return site.start(host, &line);
    }
    if advises("listen on another address") {
        // The node has stored a mistyped address. The next round removes the option again.
        return site.start(host, &format!("{line} --listen 0.0.0.0:{port}"));
    }
    if advises("these ids among the nodes")
        && let Some(earlier) =
            site.host(host, |it| it.earlier_lines.iter().rfind(|it| **it != line).cloned())
    {
        // The updated list of `bully` has a node that joined while this node was down.
        site.start(host, &earlier);
        return site.host(host, |it| it.right_line = earlier);
    }
    // An empty node needs enough of the current members in each `--datacentre`.
    let is_outdated = advises("correct the options") && advises("the nodes of")
        || advises("check the addresses to join") && !line.contains("--nodes")
        || advises("in place of its list") && !site.is_common_list(&line);
    let line = if must_empty || is_outdated || line.is_empty() {
        site.joining_line(id, host)
    } else {
        line
    };
    if must_empty {
        site.stop(host);
        site.empty(host);
    }
    if must_empty || is_outdated || !is_right {
        site.start(host, &line);
        site.host(host, |it| it.right_line = line);
    }
}

/// Returns the nodes and the addresses that `hosts` list.
fn rosters(site: &Site, hosts: impl Iterator<Item = HostId>) -> BTreeSet<(Id, String)> {
    hosts.flat_map(|host| health::roster(site, host)).collect()
}

/// Checks that no address in `listed` stems from the command line of another node.
fn check_announced(site: &Site, listed: &BTreeSet<(Id, String)>) -> Result<(), Failure> {
    let wanted = site.wanted_roster();
    // `status` also contacts a node that has a wrong command line, and shows the further ids that this node lists.
    let are_lines_right = site.hosts(|it| it.is_enabled && it.line != it.right_line).is_empty();
    let is_foreign = |it: &&(Id, String)| {
        wanted.get(&it.0).map_or(are_lines_right, |address| *address != it.1)
            && !site.state().announced.contains(*it)
    };
    let Some((id, address)) = listed.iter().find(is_foreign) else { return Ok(()) };
    let detail =
        format!("n{id} is listed at {address}, which neither that node nor a command has given");
    Err(Failure::new("a typing error has an effect beyond its command line", detail))
}

/// Accepts the ids of the current procedure that no machine has ever had. A node drops such an id only if it reaches a
/// peer when it starts, which a fault may prevent. The repair must then forget the id.
pub(crate) fn allow_invented_ids(site: &Site) {
    let state = &mut *site.state();
    state.announced.extend(state.given.iter().filter(|it| it.0 > state.last_id).cloned());
}

/// Checks that a wrong command line has not changed the addresses that the other nodes use.
pub(crate) fn check_confined(site: &Site) -> Result<(), Failure> {
    let is_right = |host: &HostId| site.host(*host, |it| it.line == it.right_line);
    check_announced(site, &rosters(site, site.members().into_values().filter(is_right)))
}

/// Starts and lists the removed nodes that `refusal` names, because they still hold data.
fn relist_holders(site: &Site, refusal: &str) {
    let members = site.members();
    let named = Vec::from_iter(refusal.split(|it: char| !it.is_alphanumeric()));
    for host in site.hosts(|it| !it.is_lost) {
        let line = site.host(host, |it| it.right_line.clone());
        let id = option(&line, "--id").and_then(|it| it.parse::<Id>().ok());
        if let Some(id) =
            id.filter(|id| !members.contains_key(id) && named.contains(&&*format!("n{id}")))
        {
            site.start(host, &line);
            site.run(0, &format!("members add {id}={}", site.address(host)));
        }
    }
}

/// Removes the obstacles to a change of the layout that has not completed in several rounds.
fn unblock_layout(site: &Site, listed: &BTreeSet<(Id, String)>) {
    // The change may wait for a new node, which waits for a lost spare. That spare cannot be forgotten meanwhile.
    if !site.hosts(|it| it.is_lost).is_empty() {
        site.run(0, "layout --abort");
    }
    // A member warns about a leaving node that its list omits too early.
    let warnings = site.world.log_since(Duration::ZERO);
    for (id, address) in listed.iter().filter(|it| !site.members().contains_key(&it.0)) {
        if warnings.iter().any(|it| it.contains(&format!("n{id} is no peer of"))) {
            site.run(0, &format!("members add {id}={address}"));
        }
    }
}

/// Brings the roster and the voters or the layout to the wanted state, and then stops all other nodes.
fn repair_members(site: &Site, is_stuck: bool) -> Result<(), Failure> {
    let (members, wanted) = (site.members(), site.wanted_roster());
    let listed = rosters(site, members.values().copied());
    check_announced(site, &listed)?;
    let run = |command: String| site.run(0, &format!("members {command}")).is_success();
    for (id, address) in &wanted {
        if listed.iter().any(|it| it.0 == *id && it.1 != *address) {
            run(format!("move {id}={address}"));
        }
    }
    for (id, address) in &wanted {
        run(format!("add {id}={address}"));
    }
    if site.program == Program::Quorum {
        let changed = site.run(0, &format!("layout {}", site.member_ids()));
        if changed.output.contains("add them to the list") {
            relist_holders(site, &changed.output);
        }
        if is_stuck && !changed.is_success() {
            unblock_layout(site, &listed);
        }
    }
    // The nodes log a warning that names a voter without an address.
    let voters = site.state().unlisted_voters.clone();
    voters
        .iter()
        .filter(|id| !wanted.contains_key(id))
        .for_each(|id| _ = run(format!("forget {id}")));
    let mut others =
        Vec::from_iter(listed.iter().map(|it| it.0).filter(|id| !wanted.contains_key(id)));
    others.dedup();
    if others.into_iter().filter(|id| !run(format!("forget {id}"))).count() == 0 {
        let strays = site.hosts(|it| it.is_enabled && !it.is_lost).into_iter();
        strays
            .filter(|host| !members.values().any(|it| it == host))
            .for_each(|host| _ = site.stop(host));
    }
    Ok(())
}
