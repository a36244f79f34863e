//! Checks the handling of connections that are no clients, and of other clusters.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use cluster::net::Limits;
use platform::thread::sleep;

use super::{Outcome, Tester, judge, same};
use crate::clients::Application;
use crate::site::{SECOND, wait};
use crate::socket::Socket;

/// The first bytes of a load balancer's check, a Redis client, a TLS client, an SSH client, a node of a future protocol
/// and three damaged frames. Each has the reason for which a node without TLS refuses it.
const GREETINGS: [(&[u8], &str); 8] = [
    (b"GET / HTTP/1.1\r\nHost: maps\r\n\r\n", "foreign"),
    (b"*2\r\n$4\r\nPING\r\n$5\r\nhello\r\n", "foreign"),
    (b"\x16\x03\x01\x00\x10\x01\x00\x00\x0c\x03\x03aaaaaaaaaa", "foreign"),
    (b"SSH-2.0-OpenSSH_9.2p1 Debian\r\n", "foreign"),
    (b"\xc7\x5e\x63\x01\x00\x00\x00\x00checksum", "version"),
    (b"\xc7\x5e\x04\xff\x00\x00\x00\x00checksum", "garbled"),
    (b"\xc7\x5e\x04\x01\x00\x00\x00\x01checksum", "too_long"),
    (b"\xc7\x5e\x04\x01\x00\x00\x00\x00checksum", "garbled"),
];

/// Connects like a port scanner. The node must close and count each connection, and warn without flooding its log.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let address = SocketAddr::new(site.machine(host).ip(), site.host(host, |it| it.port));
    let counts = |tester: &Tester| {
        let samples =
            tester.metrics(host)?.0.into_iter().filter(|it| it.name.contains("_refused_"));
        let (silent, others): (Vec<_>, _) = samples.partition(|it| it.name.ends_with("silent"));
        anyhow::Ok([silent, others].map(|all| all.iter().map(|it| it.value).sum::<u64>()))
    };
    // The connections of an earlier test may still be on their way.
    sleep(SECOND);
    let ([silent, others], start) = (counts(tester)?, site.world.elapsed());
    let (listeners, talkers) = (tester.rng.within(1..=3), tester.rng.within(4..=12));
    site.note(format_args!("# {} strangers connect to db-{host}", listeners + talkers));
    let greetings =
        Vec::from_iter((0..talkers).map(|_| GREETINGS[tester.rng.index(GREETINGS.len())]));
    let (before, own) = (tester.metrics(host)?, greetings.clone());
    tester.apply(move |_, _| {
        let (begun, timeout) = (platform::now(), Limits::default().greeting_timeout);
        let connect = |_| Socket::connect(address, begun + SECOND);
        let waiting = (0..listeners).map(connect).collect::<Result<Vec<_>, _>>()?;
        for (greeting, _) in own {
            let mut socket = Socket::connect(address, platform::now() + SECOND)?;
            socket.send(greeting, platform::now() + SECOND)?;
            await_end(socket, platform::now() + SECOND).context("another protocol")?;
        }
        for socket in waiting {
            await_end(socket, begun + timeout + SECOND).context("a silent connection")?;
            ensure!(platform::since(begun) >= timeout, "a handshake times out early");
        }
        Ok(())
    })?;
    same("the refusals", counts(tester)?, [silent + listeners, others + talkers])?;
    let (after, reasons) =
        (tester.metrics(host)?, BTreeSet::from_iter(greetings.iter().map(|it| it.1)));
    for &reason in reasons.iter().filter(|_| !site.has_tls) {
        let name = format!("cluster_net_refused_{reason}");
        let sent = greetings.iter().filter(|it| it.1 == reason).count() as u64;
        same(&name, after.get(&name), Some(before.get(&name).unwrap_or(0) + sent))?;
    }
    let warnings = tester.log(host, start);
    // A node warns once for each reason, including that for the silent connections.
    let max = if site.has_tls { 4 } else { reasons.len() + 1 };
    ensure!((1..=max).contains(&warnings.len()), "db-{host} logs {warnings:?}");
    Ok(())
}

/// Opens more silent connections than a node keeps. The node must close the oldest ones at once, and still admit a client.
pub(super) fn check_crowd(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let address = SocketAddr::new(site.machine(host).ip(), site.host(host, |it| it.port));
    let (surplus, code) = (tester.rng.index(8) + 1, tester.status_code());
    site.note(format_args!("# a crowd of strangers connects to db-{host}"));
    // The connection of a former member counts as a stranger until its refusal has timed out.
    sleep(Limits::default().greeting_timeout + SECOND);
    let refusals = || site.metric(host, "cluster_net_refused_full").unwrap_or(0);
    let (before, is_complete) = (refusals(), Arc::new(AtomicBool::new(false)));
    let completes = Arc::clone(&is_complete);
    let crowd = Application::start(&site, move |_| {
        let connect = |_| Socket::connect(address, platform::now() + SECOND);
        let count = Limits::default().strangers_max + surplus;
        let mut crowd = (0..count).map(connect).collect::<Result<Vec<_>, _>>()?;
        await_end(crowd.remove(0), platform::now() + SECOND / 4)
            .context("the oldest connection")?;
        let newest = crowd.last_mut().context("no connection")?;
        let kept = newest.receive(&mut Vec::new(), platform::now() + SECOND / 4);
        same("the newest connection", kept.map_err(|it| it.kind()), Err(ErrorKind::TimedOut))?;
        completes.store(true, Ordering::Relaxed);
        sleep(2 * SECOND);
        Ok(())
    });
    let mut glances = (0..40).inspect(|_| sleep(SECOND / 10));
    // An incomplete crowd has failed, and reports why.
    if glances.any(|_| is_complete.load(Ordering::Relaxed)) {
        same("the evicted connections", refusals() - before, surplus as u64)?;
        let status = site.spawn_client("status --timeout 1s", &site.address(host));
        judge("status", wait(&status), code, &[])?;
    }
    crowd.finish()
}

fn await_end(mut socket: Socket, deadline: std::time::Instant) -> Outcome {
    let mut attempts = std::iter::repeat_with(|| socket.receive(&mut Vec::new(), deadline));
    let end = attempts.find_map(Result::err).map(|it| it.kind());
    ensure!(end != Some(ErrorKind::TimedOut), "the node keeps the connection open");
    Ok(())
}

/// Gives a client the address of another cluster with the same name, in addition to those of the members.
pub(super) fn check_namesake(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let (host, members) = (site.new_host(), site.wanted_roster());
    let (address, code) = (site.address(host), tester.status_code());
    site.note(format_args!("# db-{host} runs another cluster with the same name"));
    let namesake = site.spawn_node(&site.machine(host), &format!("--id 98 --nodes 98={address}"));
    tester.eventually(|| same("the other cluster's readiness", site.is_ready(host), true))?;
    // A cluster receives its lineage within a second.
    sleep(2 * SECOND);
    let status = |contacts: String| wait(&site.spawn_client("status", &contacts));
    let table = judge("status", status(format!("{address},{}", site.contacts(0))), code, &[])?;
    ensure!(!table.contains("n98"), "`status` prints {table:?}");
    let entries = Vec::from_iter(members.iter().map(|(id, at)| format!("{id}={at}"))).join(",");
    judge("status", status(format!("98={address},{entries}")), code, &["different clusters"])?;
    let tie = format!("{address},{}", site.address(tester.any_member().1));
    judge("status", status(tie), 77, &["different clusters"])?;
    site.note("# the members reply half a second after the other cluster");
    let processes =
        site.members().into_values().map(|host| site.host(host, |it| it.process.clone()));
    let processes = Vec::from_iter(processes.flatten());
    processes.iter().for_each(|it| it.set_frozen(true));
    let clients = [format!("{address},{}", site.contacts(0)), format!("98={address},{entries}")]
        .map(|contacts| site.spawn_client("status", &contacts));
    sleep(SECOND / 2);
    processes.iter().for_each(|it| it.set_frozen(false));
    let [by_seeds, by_ids] = clients.map(|it| wait(&it).output);
    ensure!(!by_seeds.contains("n98"), "`status` prints {by_seeds:?}");
    ensure!(by_ids.contains("different clusters"), "`status` prints {by_ids:?}");
    namesake.kill();
    Ok(())
}
