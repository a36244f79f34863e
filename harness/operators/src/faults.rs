//! Faults that strike while the operator works. Each fault ends by itself.

use std::time::Duration;

use cluster::Rng;
use platform::thread::sleep;

use crate::site::{HostId, SECOND, Site};

/// Injects a few faults, one after another.
pub(crate) fn strike(site: &Site, mut rng: Rng) {
    for _ in 0..rng.within(1..=3) {
        sleep(short_or_long(&mut rng));
        let running = site.hosts(|host| host.process.is_some() && !host.is_lost);
        if let Some(&host) = rng.pick(&running) {
            strike_once(site, host, &running, &mut rng);
        }
    }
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
            others.iter().for_each(|&other| site.world.cut(&machine, &site.machine(other)));
            note(&format!("cannot reach {others:?} for {span:.1?}"));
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
