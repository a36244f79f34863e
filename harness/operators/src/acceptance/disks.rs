//! Checks how a node notices a stalled disk or the loss of its files, and what it reports until it has been replaced.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use machines::{Exit, Process, Tree};
use platform::thread::sleep;

use super::{Outcome, Tester, manager, same};
use crate::clients::{self, Connection};
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND, Site, option};

const STALL: Duration = Duration::from_secs(20);

/// "Deleted files" and "A lost machine"
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    let (machine, journal) = (site.machine(host), format!("{DATA}/journal"));
    let segment = newest_segment(&site, host)?;
    let paths = [segment, format!("{DATA}/passport"), journal];
    let path = &paths[tester.rng.index(paths.len())];
    // A tool that restores files replaces them with copies.
    let copy = machine.copy(path).filter(|_| tester.rng.below(2) == 0);
    site.note(format_args!(
        "# fault: {path} on db-{host} is {}",
        if copy.is_some() { "replaced" } else { "deleted" }
    ));
    let process = site.host(host, |it| {
        it.is_enabled = false;
        it.process.take()
    });
    let process = process.context("no process")?;
    machine.put(path, copy.as_ref());
    let (exit, output) = (process.wait(5 * SECOND), process.output());
    process.kill();
    ensure!(
        matches!(exit, Some(Exit::Code(1..))) && output.contains(path),
        "n{id} ends with {exit:?}: {output}"
    );
    site.empty(host);
    if site.program != Program::Bully {
        check_wait(tester, id, host)?;
    }
    if site.host(host, |it| it.process.is_none()) {
        rejoin(&site, id, host);
    }
    tester.start(&[])?;
    clients::audit(&site).map_err(anyhow::Error::msg)
}

/// Starts the empty node `id` with `--join`. It keeps its priorities, which its peers have too.
pub(super) fn rejoin(site: &Site, id: Id, host: HostId) {
    let (old, new) = (site.host(host, |it| it.line.clone()), site.joining_line(id, host));
    match [&old, &new].map(|line| option(line, "--priorities")) {
        [Some(kept), Some(drawn)] => site.start(host, &new.replace(drawn, kept)),
        _ => site.start(host, &new),
    }
}

/// Returns the path of the segment to which the node on `host` appends.
fn newest_segment(site: &Site, host: HostId) -> Outcome<String> {
    let journal = format!("{DATA}/journal");
    let Some(Tree::Directory(files)) = site.machine(host).copy(&journal) else {
        bail!("{journal} is missing")
    };
    let is_segment =
        |name: &&str| name.strip_prefix("segment-").is_some_and(|it| it.parse::<u64>().is_ok());
    let segment = files.keys().filter_map(|it| it.to_str()).rfind(is_segment);
    Ok(format!("{journal}/{}", segment.context("no segment")?))
}

/// "A damaged log": takes a node down, and deletes its newest segment or its whole log. It must not serve as if it had
/// lost nothing.
pub(super) fn check_damage(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    if tester.rng.below(2) == 0 {
        // A node cannot miss a segment that it has begun in its last half second.
        sleep(SECOND);
        site.note(format_args!("# fault: db-{host} crashes"));
        site.host(host, |it| it.process.as_ref().map(Process::kill));
    }
    site.stop(host);
    let (segment, is_whole) = (newest_segment(&site, host)?, tester.rng.below(3) == 0);
    let path = if is_whole { format!("{DATA}/journal") } else { segment };
    site.note(format_args!("# fault: {path} on db-{host} is deleted"));
    site.machine(host).put(&path, None);
    let (start, line) = (site.world.elapsed(), site.host(host, |it| it.line.clone()));
    let process = site.start_once(host, &line);
    let exit = process.wait(5 * SECOND);
    process.kill();
    match is_whole {
        true => tester.expect_log(host, start, "there is no journal: starting empty", 1)?,
        false => ensure!(
            matches!(exit, Some(Exit::Code(1..))) && process.output().contains("lost disk"),
            "without its newest segment, n{id} ends with {exit:?}: {}",
            process.output()
        ),
    }
    site.empty(host);
    rejoin(&site, id, host);
    tester.start(&[])?;
    clients::audit(&site).map_err(anyhow::Error::msg)
}

/// Starts the empty node `id` so that it must wait: in `quorum` for another node, and otherwise for a command.
fn check_wait(tester: &mut Tester, id: Id, host: HostId) -> Outcome {
    let (site, start) = (tester.site.clone(), tester.site.world.elapsed());
    let other = site
        .members()
        .into_iter()
        .find(|it| it.0 != id)
        .filter(|_| site.program == Program::Quorum);
    other.inspect(|it| _ = site.stop(it.1));
    site.start(host, &site.listing_line(id));
    sleep(5 * SECOND);
    let metrics = tester.metrics(host)?;
    let found = ["cluster_disk_replaced", "cluster_ready"].map(|it| metrics.get(it));
    same("the replaced disk and the readiness", found, [Some(1), Some(0)])?;
    tester.expect_log(host, start, "disk was replaced: excluded from quorums", 1)?;
    match other {
        Some((other, its_host)) => {
            let is_named =
                |line: &String| line.contains("WARN") && line.contains(&format!("n{other}"));
            ensure!(
                tester.log(host, start).iter().any(is_named),
                "n{id} does not log that it waits for n{other}"
            );
            tester.start(&[its_host])?;
        }
        None => {
            let command = if site.program == Program::Raft { "members renew" } else { "readmit" };
            tester.expect(&format!("{command} {id}"), 0, &[])?;
            tester.start(&[])?;
        }
    }
    tester.expect_log(host, start, "counts in quorums again", 1)
}

/// Stalls the disk of the leader or of any node. The node must fail its probes, and the others must serve without it.
pub(super) fn check_stall(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    // A leader of `bully` writes nothing.
    if site.members().len() < 3 || site.program == Program::Bully {
        return Ok(());
    }
    let (id, host) = if tester.has_leader() { tester.leader()? } else { tester.any_member() };
    site.note(format_args!("# fault: db-{host} has a stalled disk for {STALL:?}"));
    site.machine(host).stall_disk(STALL);
    let end = site.world.elapsed() + STALL;
    tester.apply(move |site, mut rng| {
        let connection = Connection::open(site, &site.contacts(0))?;
        let mut write = || connection.touch(site, &format!("stall-{:x}", rng.next()), 1);
        while site.world.elapsed() < end - STALL / 4 {
            // Calls may fail until the other nodes have taken over.
            drop(write());
            sleep(SECOND / 4);
        }
        (0..4).try_for_each(|_| write())
    })?;
    let others = site.members().into_values().filter(|&it| it != host);
    let leaders: u64 = others.filter_map(|it| site.metric(it, "cluster_leader")).sum();
    same("the other leaders", leaders, u64::from(tester.has_leader()))?;
    ensure!(!site.is_ready(host), "n{id} is ready although its disk hangs");
    ensure!(!manager::pings(&site, host), "n{id} pings its watchdog although its disk hangs");
    sleep(end.saturating_sub(site.world.elapsed()));
    tester.start(&[])
}
