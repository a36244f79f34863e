//! Checks what the nodes tell a service manager that runs them with `Type=notify` and `WatchdogSec`.

use std::time::Duration;

use anyhow::{Context, ensure};
use machines::{Notice, WATCHDOG};
use platform::thread::sleep;

use super::{Outcome, Tester, same};
use crate::site::{HostId, Id, SECOND, Site};

/// The duration of a slow boot.
const STALL: Duration = Duration::from_secs(8);

fn notice(site: &Site, host: HostId, name: &str) -> Option<Notice> {
    site.host(host, |it| it.process.clone())?.notice(name)
}

/// Returns `true` if the node on `host` has sent the notification `name` within `span`.
fn is_recent(site: &Site, host: HostId, name: &str, span: Duration) -> bool {
    notice(site, host, name).is_some_and(|it| site.world.elapsed() <= it.time + span)
}

/// Returns `true` if the watchdog would leave the node on `host` running.
pub(super) fn pings(site: &Site, host: HostId) -> bool {
    is_recent(site, host, "WATCHDOG", WATCHDOG)
}

/// Checks a healthy node that knows `leader`.
pub(super) fn check_healthy(site: &Site, host: HostId, leader: Option<Id>) -> Outcome {
    let value = |name| notice(site, host, name).map(|it| it.value);
    same("READY and STOPPING", ["READY", "STOPPING"].map(value), [Some("1".to_owned()), None])?;
    // A ping must survive a delay, so it is sent well before its deadline.
    let span = WATCHDOG * 3 / 4;
    ensure!(
        ["READY", "WATCHDOG"].iter().any(|name| is_recent(site, host, name, span)),
        "db-{host} has sent no ping for {span:?}"
    );
    let status = value("STATUS").filter(|it| it != "knows no leader");
    same("STATUS", status, leader.map(|id| format!("n{id} leads")))
}

/// Stalls a node's disk while it boots. The node must extend the timeout of its start for as long as it is not up.
pub(super) fn check_slow_boot(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let process = site.host(host, |it| it.process.clone()).context("no process")?;
    site.stop(host);
    ensure!(process.notice("STOPPING").is_some(), "db-{host} stops without a notification");
    let start = site.world.elapsed();
    site.start(host, &site.host(host, |it| it.line.clone()));
    let has_logged = |text| tester.log(host, start).iter().any(|it| it.contains(text));
    while !has_logged("INFO started") {
        ensure!(site.world.elapsed() < start + 10 * SECOND, "db-{host} does not start");
        sleep(SECOND / 5000);
    }
    site.note(format_args!("# fault: db-{host} has a stalled disk for {STALL:?}"));
    site.machine(host).stall_disk(STALL);
    sleep(STALL - SECOND);
    same("READY", notice(&site, host, "READY").is_some(), has_logged("INFO up"))?;
    ensure!(
        has_logged("INFO up") || is_recent(&site, host, "EXTEND_TIMEOUT_USEC", STALL / 2),
        "db-{host} boots without extending its timeout"
    );
    tester.start(&[])
}
