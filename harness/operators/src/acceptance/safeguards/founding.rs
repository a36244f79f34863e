//! Checks that empty nodes do not found a cluster beside nodes with data.

use anyhow::ensure;
use platform::thread::sleep;

use super::{Outcome, REFUSAL_TIMEOUT, Tester};
use crate::health;
use crate::program::Program;
use crate::settings::with_other_setting;
use crate::site::{HostId, Id, SECOND, listing};

/// Starts all nodes but one in empty directories and with another setting. They must not serve, and that one must stay up.
pub(super) fn check_empty_peers(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (id, host) = members[0];
    tester.stop_all(&members);
    let intact = site.start_once(host, &site.listing_line(id));
    sleep(SECOND);
    for &(id, host) in &members[1..] {
        site.empty(host);
        let line = site.listing_line(id);
        site.start(host, &with_other_setting(&site, &line, &mut tester.rng.clone()).0);
    }
    let exit = intact.wait(REFUSAL_TIMEOUT);
    let serving = members[1..].iter().find(|it| site.is_ready(it.1));
    intact.kill();
    ensure!(exit.is_none(), "n{id} exits: {}", intact.output());
    ensure!(serving.is_none(), "the empty node {serving:?} is ready");
    Ok(())
}

/// Gives all nodes `--join` beside their lists, as `docs/kubernetes.yaml` does. Empty nodes must then not found a cluster.
pub(super) fn check_seeds(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let start = |&(id, host): &(Id, HostId)| {
        let seeds = format!("--join {} --advertise {}", site.contacts(0), site.address(host));
        site.start(host, &format!("{} {seeds}", site.listing_line(id)));
    };
    tester.stop_all(&members);
    members.iter().for_each(start);
    tester.await_health()?;
    tester.stop_all(&members);
    members[1..].iter().for_each(|it| site.empty(it.1));
    members.iter().for_each(start);
    sleep(REFUSAL_TIMEOUT);
    let serving = members[1..].iter().find(|it| site.is_ready(it.1));
    ensure!(serving.is_none(), "the empty node {serving:?} is ready");
    Ok(())
}

/// Empties the only node in `raft run --voters`, and starts it shortly before or after the others.
pub(super) fn check_sole_founder(tester: &mut Tester) -> Outcome {
    let (site, mut members) = (tester.site.clone(), tester.provide(3));
    tester.rng.shuffle(&mut members);
    let (id, host) = members[0];
    site.state().founder = Some(id);
    tester.start_listed(&members);
    tester.expect(&format!("members voters {}", site.member_ids()), 0, &[])?;
    tester.await_health()?;
    tester.stop_all(&members);
    site.empty(host);
    let start = site.world.elapsed();
    tester.start_listed(&members[..1]);
    sleep(tester.rng.span(SECOND / 100..=SECOND / 2));
    tester.start_listed(&members[1..]);
    tester.eventually(|| tester.expect_log(host, start, "the cluster exists already", 1))?;
    // The finding must outlast a restart at which no other node replies.
    tester.stop_all(&members);
    tester.start_listed(&members[..1]);
    sleep(REFUSAL_TIMEOUT);
    ensure!(!site.is_ready(host), "n{id} serves by itself");
    tester.start_listed(&members[1..]);
    tester.expect(&format!("members renew {id}"), 0, &[])?;
    tester.await_health()
}

/// Stops a replacement before it has received data, and starts it with options that make it a cluster by itself.
pub(super) fn check_second_start(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (id, host) = members[0];
    let (alone, listed) = (listing(id, [(id, site.address(host))]), site.listing_line(id));
    tester.stop_all(&members);
    site.empty(host);
    let variant = match site.program {
        Program::Raft => tester.rng.below(3),
        Program::Bully => 1,
        _ => tester.rng.below(2),
    };
    if variant == 0 {
        let node = site.start_once(host, &alone);
        node.wait(SECOND * 3 / 4);
        node.kill();
        site.finish_node(&node);
        return tester.expect_refusal(host, &listed, &["has never served", "empty it"]);
    }
    // With one peer, the node takes the lineage, but there is no leader.
    let first = &members[..1 + tester.rng.index(1 + usize::from(site.program.has_log()))];
    tester.start_listed(first);
    sleep(2 * SECOND);
    tester.stop_all(first);
    tester.start_listed(&members[1..]);
    tester.await_ready(members[1].1)?;
    if variant == 1 {
        return tester.expect_refusal(host, &alone, &["lists only itself"]);
    }
    let start = site.world.elapsed();
    site.start(host, &format!("{listed} --voters {id}"));
    tester.eventually(|| tester.expect_log(host, start, "the cluster exists already", 1))
}

/// Stops the nodes of a new cluster as soon as they are ready, and starts one of them once with only itself in its list.
pub(super) fn check_early_stop(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.provide(3));
    tester.start_listed(&members);
    tester.eventually(|| health::check_members(&site).map_err(anyhow::Error::msg))?;
    tester.stop_all(&members);
    tester.start_listed(&members[1..]);
    let (id, host) = members[0];
    let node = site.start_once(host, &listing(id, [(id, site.address(host))]));
    node.wait(2 * SECOND);
    node.kill();
    site.finish_node(&node);
    tester.start_listed(&members[..1]);
    tester.await_health()
}
