//! "More or fewer machines": the effect of a node's options on the roster.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use machines::Tree;
use platform::thread::sleep;

use super::{AGE, Outcome, Tester};
use crate::acceptance::{judge, same};
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site};

/// An id that no node has.
const MISTYPED: Id = 30;

/// Returns the roster that the node on `host` has stored. Unlike `status`, it includes nothing from other nodes.
fn stored_roster(site: &Site, host: HostId) -> Outcome<BTreeMap<Id, String>> {
    let Some(Tree::File(text)) = site.machine(host).copy(&format!("{DATA}/roster")) else {
        bail!("db-{host} has stored no roster")
    };
    let mut roster = BTreeMap::new();
    for line in str::from_utf8(&text)?.lines() {
        match Vec::from_iter(line.split(' '))[..] {
            ["node", id, _, address] => _ = roster.insert(id.parse()?, address.to_owned()),
            ["forgotten", id, ..] => _ = roster.remove(&id.parse()?),
            _ => {}
        }
    }
    Ok(roster)
}

fn expect_right_roster(tester: &Tester, host: HostId) -> Outcome {
    let site = &tester.site;
    tester.eventually(|| {
        same(
            format_args!("the roster on db-{host}"),
            stored_roster(site, host)?,
            site.wanted_roster(),
        )
    })
}

/// Returns the arguments for `id`, with a typing error in or beside the entry of `other`.
fn mistyped_line(tester: &mut Tester, id: Id, other: Id) -> String {
    let mut nodes = tester.site.wanted_roster();
    let (kind, nowhere) = (tester.rng.below(3), "10.0.0.90:7001".to_owned());
    match kind {
        0 => nodes.insert(other, nowhere),
        1 => nodes.insert(MISTYPED, nowhere),
        _ => nodes.remove(&other).and_then(|address| nodes.insert(MISTYPED, address)),
    };
    tester.site.line_with(id, nodes)
}

/// Adds a node through a member whose list has a typing error. The new node keeps its first roster for good.
pub(super) fn check_join(tester: &mut Tester) -> Outcome {
    let count = 4 + tester.rng.index(2);
    let (site, members) = (tester.site.clone(), tester.found(count)?);
    let (id, seed) = members[0];
    site.stop(seed);
    sleep(AGE);
    // A member that does not list the leader cannot change the roster.
    let leads = site.metric(members[1].1, "cluster_leader") == Some(1);
    let line = mistyped_line(tester, id, members[1 + usize::from(leads)].0);
    site.start(seed, &line);
    sleep(AGE);
    let (_, host) = tester.join_through(seed);
    expect_right_roster(tester, host).with_context(|| format!("after `{line}`"))
}

/// Restarts a founder or a later member with a typing error, and then with its right list or with only `--join`.
pub(super) fn check_correction(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let joined = tester.join_through(members[0].1);
    tester.await_ready(joined.1)?;
    for (id, host) in [joined, members[0], joined] {
        let mistyped = mistyped_line(tester, id, members[1].0);
        let [listing, joining] = [site.listing_line(id), site.joining_line(id, host)];
        // Only a list can correct an address.
        let has_wrong_address = !mistyped.contains(&site.address(members[1].1));
        let corrected =
            if has_wrong_address || tester.rng.below(2) == 0 { &listing } else { &joining };
        for line in [&mistyped, corrected, &joining] {
            site.start(host, line);
            sleep(2 * SECOND);
        }
        expect_right_roster(tester, host)
            .with_context(|| format!("after `{mistyped}` and `{corrected}`"))?;
    }
    Ok(())
}

/// Changes the port of a node that was added. It must announce the edit, so that no `members move` is needed.
pub(super) fn check_own_address(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (_, host) = tester.join_through(members[0].1);
    tester.await_ready(host)?;
    site.stop(host);
    let (before, line) = (site.address(host), site.host(host, |it| it.line.clone()));
    site.host(host, |it| it.port += 1);
    site.start(host, &line.replace(&before, &site.address(host)));
    site.members().into_values().try_for_each(|host| expect_right_roster(tester, host))?;
    tester.await_ready(host)
}

/// Adds a node while a member is down. That member must learn of it from the new node, even if no other node runs.
pub(super) fn check_missed_join(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (absent, others) = (members[0], &members[1..]);
    site.stop(absent.1);
    let (id, host) = tester.join_through(others[0].1);
    tester.eventually(|| {
        same(
            "the new node's peers",
            site.metric(host, "cluster_net_peers"),
            Some(others.len() as u64),
        )
    })?;
    sleep(super::AGE);
    tester.stop_all(others);
    let start = site.world.elapsed();
    site.start(absent.1, &site.host(absent.1, |it| it.line.clone()));
    sleep(super::AGE);
    same("the peers", site.metric(absent.1, "cluster_net_peers"), Some(1))?;
    tester.expect_log(absent.1, start, &format!("{id}={}", site.address(host)), 1)
}

/// Moves all nodes at once, after most of them have joined. The new addresses must count beside `--join`.
pub(super) fn check_move_of_all(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    members[1..].iter().try_for_each(|&member| tester.replace(member))?;
    tester.stop_all(&members);
    members.iter().for_each(|it| site.host(it.1, |it| it.port += 1));
    for &(id, host) in members.iter().rev() {
        site.start(host, &format!("{} --join {}", site.listing_line(id), site.contacts(0)));
        sleep(AGE);
    }
    members.iter().try_for_each(|it| expect_right_roster(tester, it.1))?;
    tester.await_health()
}

/// Moves a running node instead of the lost one, before and after the replacement has started.
pub(super) fn check_mistyped_move(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let [(lost, host), (running, there), ..] = members[..] else { bail!("too few members") };
    let refuse = |cause: &str| {
        let (command, cause) =
            (format!("members move {running}=db-99:7001"), format!("n{lost} {cause}"));
        tester.expect(&command, site.program.negative_code(), &[&cause, "check the id"])?;
        same("the roster", crate::health::roster(&site, there), site.wanted_roster())
    };
    tester.kill(host);
    refuse("is not")?;
    // With `--nodes`, such a replacement counts only after its renewal.
    if site.program.has_log() {
        site.empty(host);
        tester.start_listed(&[(lost, host)]);
        tester.eventually(|| {
            same("the gauge", site.metric(host, "cluster_disk_replaced"), Some(1))
        })?;
        refuse("has a new disk")?;
    }
    Ok(())
}

/// Removes the leader while a typing error separates the other two nodes, and again after the correction.
pub(super) fn check_successors(tester: &mut Tester) -> Outcome {
    let (site, mut others) = (tester.site.clone(), tester.found(3)?);
    let (leader, _) = tester.leader()?;
    others.retain(|it| it.0 != leader);
    let [(id, host), (peer, _), ..] = others[..] else { bail!("too few members") };
    let mut commands = vec![format!("members forget {leader}")];
    match site.program {
        Program::Raft => commands.extend(
            [format!("remove {leader}"), format!("demote {leader}"), format!("voters {id},{peer}")]
                .map(|it| format!("members {it}")),
        ),
        _ => commands.push(format!("remove {leader}")),
    }
    for entry in
        [(peer, "10.0.0.90:7001".to_owned()), (MISTYPED, site.wanted_roster()[&peer].clone())]
    {
        let mut nodes = site.wanted_roster();
        nodes.remove(&peer);
        nodes.extend([entry]);
        site.start(host, &site.line_with(id, nodes));
        tester.await_ready(host)?;
        let texts =
            ["are not connected", &format!("n{id}"), &format!("n{peer}"), "check `--nodes`"];
        for command in &commands {
            tester.expect(command, site.program.negative_code(), &texts)?;
        }
        // The pause outlasts the command's wait for a reply, but not the leader's wait for an acknowledgement.
        let paused = site.host(others[tester.rng.index(2)].1, |it| it.process.clone());
        let paused = paused.context("the node does not run")?;
        paused.set_frozen(true);
        let command = site.begin(0, &commands[0]);
        sleep(SECOND + SECOND / 10);
        paused.set_frozen(false);
        judge(&commands[0], site.finish(&command), site.program.negative_code(), &texts)
            .context("during a pause")?;
        same("the leader", tester.leader()?.0, leader)?;
    }
    tester.start_listed(&[(id, host)]);
    tester.await_ready(host)?;
    let command = &commands[tester.rng.index(commands.len())];
    tester.expect(command, 0, &[])?;
    tester.eventually(|| {
        let leads = |it: &&(Id, HostId)| site.metric(it.1, "cluster_leader") == Some(1);
        others.iter().find(leads).map(drop).context("the leader has no successor")
    })
}

/// Forgets a voter after another one has become a spare. The spare keeps the configuration that removed it.
pub(super) fn check_spare(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(4)?);
    let [(spare, host), (voter, _), ..] = members[..] else { bail!("too few members") };
    let remove = if site.program == Program::Raft { "members remove" } else { "remove" };
    tester.expect(&format!("{remove} {spare}"), 0, &[])?;
    sleep(AGE);
    tester.expect(&format!("members forget {voter}"), 0, &[])?;
    tester.eventually(|| {
        same("the spare's roster", stored_roster(&site, host)?.len(), members.len() - 1)
    })?;
    sleep(AGE);
    ["cluster_needs_attention", "cluster_unlisted_nodes"]
        .into_iter()
        .try_for_each(|name| same(name, site.metric(host, name), Some(0)))
}
