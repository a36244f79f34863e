//! Checks that a node refuses an old copy of its directory, however it has run since the copy was made.

use anyhow::{Context, ensure};
use machines::{Exit, Process};
use platform::thread::sleep;

use super::disks::rejoin;
use super::{Outcome, Tester};
use crate::clients::{self, Connection};
use crate::site::{DATA, HostId, SECOND, Site};

/// "An old copy of a directory"
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    site.note(format_args!("# the directory on db-{host} is copied"));
    let copy = site.machine(host).copy(DATA).context("no directory")?;
    // Not every node of `bully` and `quorum` stores something for the clients' calls.
    if site.program.has_log() && tester.rng.below(3) > 0 {
        tester.apply(|site, mut rng| {
            let connection = Connection::open(site, &site.contacts(0))?;
            (0..3).try_for_each(|_| {
                sleep(SECOND);
                connection.touch(site, &format!("copied-{:x}", rng.next()), 1)
            })
        })?;
    } else {
        site.stop(host);
        tester.start(&[host])?;
    }
    sleep(2 * SECOND);
    site.stop(host);
    site.note(format_args!("# mistake: {DATA} on db-{host} is replaced by the copy"));
    site.machine(host).put(DATA, Some(&copy));
    // Starts that reach no peer must not make the copy look current.
    cut_off(&site, host);
    for _ in 0..tester.rng.below(3) * 3 {
        run(&site, host, 1).kill();
    }
    site.world.heal();
    expect_refusal(&site, host).with_context(|| format!("n{id} in an old copy"))?;
    cut_off(&site, host);
    let again = expect_refusal(&site, host);
    site.world.heal();
    again.with_context(|| format!("n{id} in a refused copy, without its peers"))?;
    site.empty(host);
    rejoin(&site, id, host);
    tester.start(&[])?;
    clients::audit(&site).map_err(anyhow::Error::msg)
}

fn cut_off(site: &Site, host: HostId) {
    site.note(format_args!("# db-{host} is cut off"));
    for other in site.hosts(|_| true).into_iter().filter(|&it| it != host) {
        site.world.cut(&site.machine(host), &site.machine(other));
    }
}

/// Starts the node on `host` without the service manager, and waits for at most `seconds`.
fn run(site: &Site, host: HostId, seconds: u32) -> Process {
    let process = site.start_once(host, &site.host(host, |it| it.line.clone()));
    process.wait(seconds * SECOND);
    process
}

fn expect_refusal(site: &Site, host: HostId) -> Outcome {
    let process = run(site, host, 10);
    let (exit, output) = (process.exit(), process.output());
    process.kill();
    ensure!(
        matches!(exit, Some(Exit::Code(1..))) && output.contains("An old copy of a directory"),
        "it ends with {exit:?}: {output}"
    );
    Ok(())
}
