//! Checks what clients and operators see while nodes are absent.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use machines::{Exit, Process};
use platform::thread::sleep;

use super::steady::SteadyClient;
use super::{Outcome, Tester, row};
use crate::clients::{Application, Connection};
use crate::program::Program;
use crate::site::{HostId, SECOND, Site};

/// The election timeout of `raft` and `dlock`, and three quarters of that of `bully`.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(750);

/// The time within which a node hands over and exits.
const STOP_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    Stop,
    Kill,
    Hang,
}

/// Takes the leader or any node away from under a client, and brings it back.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    if site.members().len() < 3 || site.options.contains("--candidates") {
        return Ok(());
    }
    let (id, host) = if tester.has_leader() && tester.rng.below(4) > 0 {
        tester.leader()?
    } else {
        tester.any_member()
    };
    let absence = [Absence::Stop, Absence::Kill, Absence::Hang][tester.rng.index(3)];
    // Leases and `bully` wait for their timeouts even if the connections close.
    let is_noticed = site.program != Program::Bully && !site.options.contains("--lease-reads");
    let pause_max = match absence {
        Absence::Stop if site.program != Program::Bully => ELECTION_TIMEOUT,
        Absence::Kill if is_noticed => ELECTION_TIMEOUT * 2,
        Absence::Stop | Absence::Kill | Absence::Hang => ELECTION_TIMEOUT * 10,
    };
    let client = SteadyClient::start(tester, pause_max, absence != Absence::Stop);
    sleep(SECOND);
    let burst = (absence == Absence::Stop).then(|| start_burst(tester));
    let (start, process) =
        (site.world.elapsed(), site.host(host, |it| it.process.clone()).context("no process")?);
    let (has_led, elections) =
        (site.metric(host, "cluster_leader") == Some(1), election_counts(&site, host));
    site.note(format_args!("# db-{host}: {absence:?}"));
    match absence {
        Absence::Stop => {
            check_unready(tester, host, &process)?;
            let exit = process.exit();
            ensure!(exit == Some(Exit::Code(0)), "n{id} ends with {exit:?} within {STOP_MAX:?}");
            tester.expect_log(host, start, "INFO stopped", 1)?;
        }
        Absence::Kill => site.host(host, |it| {
            it.is_enabled = false;
            process.kill();
        }),
        Absence::Hang => process.set_frozen(true),
    }
    if absence == Absence::Kill && is_noticed && has_led {
        // No election timer can expire so soon after the last heartbeat.
        sleep(ELECTION_TIMEOUT * 3 / 4);
        ensure!(election_counts(&site, host) != elections, "the others wait for a closed leader");
    }
    if absence != Absence::Stop && !is_noticed && has_led {
        // The others have promised the leader a lease, and cannot know that it has stopped reading.
        sleep(ELECTION_TIMEOUT / 2);
        ensure!(election_counts(&site, host) == elections, "an election begins during a lease");
    }
    sleep(4 * SECOND);
    burst.map(Application::finish).transpose().with_context(|| format!("while n{id} stops"))?;
    client.finish().with_context(|| format!("after {absence:?} of n{id}"))?;
    for (before, after) in elections.into_iter().zip(election_counts(&site, host)) {
        ensure!((after.1 > before.1) == has_led, "{before:?} becomes {}", after.1);
    }
    check_absence(tester, id, host, start, absence)?;
    process.set_frozen(false);
    if absence != Absence::Hang {
        let restarted = site.world.elapsed();
        check_return(tester, host)?;
        let mut log = tester.log(host, restarted);
        log.retain(|line| {
            absence == Absence::Stop && (line.contains("WARN") || line.contains("ERROR"))
        });
        super::same("the warnings after a planned restart", log, [""; 0])?;
    }
    tester.start(&[])
}

/// Sends `SIGTERM` to the node on `host`. It must not be ready while it hands over, so that load balancers avoid it.
fn check_unready(tester: &Tester, host: HostId, process: &Process) -> Outcome {
    let (site, start) = (&tester.site, tester.site.world.elapsed());
    site.host(host, |it| it.is_enabled = false);
    process.terminate();
    while process.wait(SECOND / 200).is_none() && site.world.elapsed() < start + STOP_MAX {
        let is_told = tester.log(host, start).iter().any(|it| it.contains("told to stop"));
        ensure!(!is_told || !site.is_ready(host), "db-{host} is ready while it stops");
    }
    Ok(())
}

/// Keeps several calls in flight from now on, for as long as a node needs to stop. None of them may fail.
fn start_burst(tester: &mut Tester) -> Application {
    let (name, end) = (tester.rng.next(), tester.site.world.elapsed() + SECOND / 2);
    let burst = Application::start(&tester.site, move |site| {
        let connection = Arc::new(Connection::open(site, &site.contacts(0))?);
        super::in_threads(site, 4, move |site, thread| {
            let mut numbers = (0..).take_while(|_| site.world.elapsed() < end);
            numbers.try_for_each(|number: u32| {
                sleep(SECOND / 500);
                connection.touch(site, &format!("burst-{name:x}-{thread}-{}", number % 4), 1)
            })
        })
    });
    sleep(SECOND / 4);
    burst
}

/// Returns the counters that every election raises, summed over the members other than the one on `absent`.
fn election_counts(site: &Site, absent: HostId) -> Vec<(&'static str, u64)> {
    let names: &[_] = match site.program {
        Program::Bully => {
            &["cluster_campaigns", "cluster_grants", "cluster_reigns", "cluster_epoch"]
        }
        Program::Raft | Program::Dlock => {
            &["cluster_campaigns", "cluster_leaderships", "cluster_term"]
        }
        Program::Quorum => &[],
    };
    let others = Vec::from_iter(
        site.members().into_values().filter(|&it| it != absent).filter_map(|it| site.metrics(it)),
    );
    names.iter().map(|&name| (name, others.iter().filter_map(|it| it.get(name)).sum())).collect()
}

/// Starts the node on `host` again. It must not be ready before it has applied the entries that it has missed.
fn check_return(tester: &Tester, host: HostId) -> Outcome {
    let site = &tester.site;
    let missed =
        site.members().into_values().filter_map(|it| site.metric(it, "cluster_committed")).min();
    site.start(host, &site.host(host, |it| it.line.clone()));
    let deadline = site.world.elapsed() + 10 * SECOND;
    while !site.is_ready(host) {
        ensure!(site.world.elapsed() < deadline, "db-{host} does not become ready");
        sleep(SECOND / 200);
    }
    let applied = site.metric(host, "cluster_applied");
    ensure!(applied >= missed, "db-{host} is ready at the index {applied:?}, before {missed:?}");
    Ok(())
}

/// Checks what the other nodes report about the absent node `id`.
fn check_absence(
    tester: &Tester,
    id: u32,
    absent: HostId,
    start: Duration,
    absence: Absence,
) -> Outcome {
    let site = &tester.site;
    let table = tester.expect("status --timeout 1s", 0, &[])?;
    let said = row(&table, &format!("n{id}"))?.join(" ");
    ensure!(
        absence == Absence::Hang || said.contains("refused"),
        "`status` describes a stopped node as {said:?}"
    );
    for host in site.members().into_values().filter(|&it| it != absent) {
        if absence != Absence::Hang {
            tester.expect_log(host, start, &format!("connection lost node=n{id} "), 2)?;
            super::same(
                "the peers",
                site.metric(host, "cluster_net_peers"),
                Some(site.members().len() as u64 - 2),
            )?;
        }
        if site.program == Program::Quorum {
            super::same("the suspected nodes", site.metric(host, "cluster_suspected"), Some(1))?;
        }
        ensure!(site.is_ready(host), "db-{host} is not ready without n{id}");
    }
    Ok(())
}

/// Stops all nodes but one. Commands must fail without effect, and name the cause.
pub(super) fn check_outage(tester: &mut Tester) -> Outcome {
    let (site, (_, survivor)) = (tester.site.clone(), tester.any_member());
    let stopped = Vec::from_iter(site.members().into_iter().filter(|it| it.1 != survivor));
    if stopped.len() < 2 {
        return Ok(());
    }
    stopped.iter().for_each(|it| _ = site.stop(it.1));
    sleep(4 * SECOND);
    let (command, code, cause) = match site.program {
        Program::Bully => ("leader", 1, "know no leader"),
        Program::Raft => ("transfer", 69, "know no leader"),
        Program::Dlock => ("locks", 69, "know no leader"),
        Program::Quorum => ("put sky blue", 69, "replicas"),
    };
    let output = tester.expect(&format!("{command} --timeout 2s"), code, &[cause])?;
    for (id, _) in stopped.iter().filter(|_| site.program != Program::Quorum) {
        let reason = output.split_once(&format!("n{id}: ")).and_then(|it| it.1.split(", n").next());
        ensure!(
            reason.is_some_and(|it| it.contains("refused")),
            "`{command}` does not explain n{id}: {output}"
        );
    }
    // A change that this node stored would spread when the others return.
    let change = format!("members move {}=db-99:7001 --timeout 2s", stopped[0].0);
    tester.expect(&change, 69, &["nothing was done"])?;
    super::same("the roster", crate::health::roster(&site, survivor), site.wanted_roster())?;
    if site.program == Program::Dlock {
        super::locks::expect_by_url(&site, "locks --timeout 2s", code, &[])?;
    }
    if site.options.contains("--redis") {
        tester.apply(move |site, _| super::redis::check_outage(site, survivor))?;
    }
    let metrics = tester.metrics(survivor)?;
    for (name, expected) in [("up", 1), ("ready", 0), ("leader", 0), ("net_peers", 0)] {
        super::same(name, metrics.get(&format!("cluster_{name}")), Some(expected))?;
    }
    tester.start(&Vec::from_iter(stopped.iter().map(|it| it.1)))
}
