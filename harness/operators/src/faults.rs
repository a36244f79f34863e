//! Faults that strike while the operator works. Each fault ends by itself.

use std::time::Duration;

use cluster::Rng;
use machines::{Machine, Process, Trouble, World};
use platform::thread::sleep;

use crate::site::{HostId, SECOND, Site};

/// The time within which a node must obey `SIGTERM`.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Injects a few faults, one after another. Meanwhile, some system calls may fail on all machines.
pub(crate) fn strike(site: &Site, mut rng: Rng) {
    let mut own = rng.clone().fork(0);
    let trouble = Trouble::ALL.get(own.index(2 * Trouble::ALL.len()));
    if let Some(&trouble) = trouble {
        let odds = 1 << own.below(7);
        site.note(format_args!("# fault: one in {odds} calls fails on all machines: {trouble:?}"));
        site.world.begin_trouble(trouble, odds);
    }
    for _ in 0..rng.within(1..=3) {
        sleep(short_or_long(&mut rng));
        let running = site.hosts(|host| host.process.is_some() && !host.is_lost);
        if let Some(&host) = rng.pick(&running) {
            strike_once(site, host, &running, &mut rng);
        }
    }
    if trouble.is_some() {
        site.note("# the calls no longer fail");
        site.world.end_trouble();
    }
}

/// Makes a few system calls of a new `process` fail.
pub(crate) fn hamper(site: &Site, process: &Process, rng: &mut Rng) {
    use Trouble::*;
    let trouble = [Descriptors, Threads, Reads, Reads, Reads, Writes][rng.index(6)];
    let odds = if trouble == Threads { 4 } else { 16 } << rng.below(3);
    site.note(format_args!("# fault: one in {odds} calls of that process fails: {trouble:?}"));
    process.begin_trouble(trouble, odds);
}

/// Starts the node on `host` a few times while some of its system calls fail. That must do no lasting harm.
pub(crate) fn start_falsely(site: &Site, host: HostId, line: &str, rng: &mut Rng) {
    let disk = site.disk_id(host);
    for _ in 0..rng.within(1..=8) {
        let node = site.start_once(host, line);
        hamper(site, &node, rng);
        node.wait(short_or_long(rng).min(SECOND / 4));
        if rng.below(2) == 0 {
            site.note("# that process receives SIGTERM");
            node.terminate();
            if node.wait(STOP_TIMEOUT).is_none() {
                site.ledger().fail("a starting node does not stop", node.output());
            }
        }
        node.kill();
        site.finish_node(&node);
    }
    site.check_disk_id(host, disk);
}

/// Returns a delay between a millisecond and two seconds, with every order of magnitude equally likely.
pub(crate) fn short_or_long(rng: &mut Rng) -> Duration {
    let max = Duration::from_millis(1 << rng.within(1..=11));
    rng.span(max / 2..=max)
}

/// Waits for a random time, or until the nodes have logged a few lines. Each line marks a step of some change.
pub(crate) fn await_moment(site: &Site, rng: &mut Rng) {
    if rng.below(4) == 0 {
        return sleep(short_or_long(rng));
    }
    let (start, count) = (site.world.elapsed(), rng.within(1..=12) as usize);
    let steps = || site.world.log_since(start).iter().filter(|it| it.contains("INFO")).count();
    while steps() < count && site.world.elapsed() < start + SECOND {
        sleep(SECOND / 500);
    }
}

fn strike_once(site: &Site, host: HostId, running: &[HostId], rng: &mut Rng) {
    let (machine, span) = (site.machine(host), rng.span(SECOND / 2..=5 * SECOND));
    let Some(process) = site.host(host, |it| it.process.clone()) else { return };
    let note = |what: &str| site.note(format_args!("# fault: db-{host} {what}"));
    if site.has_wrong_clocks {
        site.set_clock_lag(host, Duration::from_secs(rng.clone().fork(1).below(1_000_000)));
    }
    match rng.below(10) {
        kind @ (0 | 1) => {
            // Counting writes places the crash between two steps of whatever the node is doing.
            process.kill_after_writes(Some(rng.below(40) as u32));
            process.wait(span);
            process.kill();
            if kind == 1 && !site.host(host, |it| it.is_lost) {
                machine.power_off();
                machine.power_on();
            }
            note(if kind == 0 { "crashes" } else { "loses power" });
        }
        kind @ (2 | 3) => {
            let others =
                running.iter().filter(|&&other| other != host && (kind == 2 || rng.below(2) == 0));
            let others = Vec::from_iter(others.copied());
            let (what, part): (_, fn(&World, &Machine, &Machine)) =
                match rng.clone().fork(0).below(4) {
                    0 => ("cannot connect to", |world, own, other| world.filter(own, other)),
                    1 => {
                        ("accepts no connection from", |world, own, other| world.filter(other, own))
                    }
                    _ => ("cannot reach", World::cut),
                };
            others.iter().for_each(|&other| part(&site.world, &machine, &site.machine(other)));
            note(&format!("{what} {others:?} for {span:.1?}"));
            sleep(span);
            site.world.heal();
        }
        4 => {
            note(&format!("is paused for {span:.1?}"));
            process.set_frozen(true);
            sleep(span);
            process.set_frozen(site.host(host, |it| it.is_lost));
        }
        5 => {
            note(&format!("has a full disk for {span:.1?}"));
            machine.limit_disk(Some(rng.below(4) as u32));
            sleep(span);
            machine.limit_disk(None);
        }
        6 => {
            note(&format!("may fail a sync within {span:.1?}"));
            machine.fail_sync_after(Some(rng.below(8) as u32));
            sleep(span);
            machine.fail_sync_after(None);
        }
        7 if rng.clone().fork(0).below(2) == 0 => {
            let odds = 8 << rng.below(6);
            site.note(format_args!(
                "# fault: one in {odds} packets has a wrong bit for {span:.1?}"
            ));
            site.world.corrupt(site.host(host, |it| it.port), odds);
            sleep(span);
            site.world.heal();
        }
        7 => {
            note("loses connections");
            for _ in 0..8 {
                machine.reset_connections();
                sleep(short_or_long(rng) / 4);
            }
        }
        8 => {
            site.note("# fault: all running nodes lose power");
            for machine in running.iter().map(|&host| site.machine(host)) {
                machine.power_off();
                machine.power_on();
            }
        }
        _ => {
            note(&format!("has a stalled disk for {span:.1?}"));
            machine.stall_disk(span);
            sleep(span);
        }
    }
}
