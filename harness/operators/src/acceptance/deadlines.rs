//! Checks that calls and commands end at their timeouts while all nodes hang.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::NodeId;
use cluster::call::Caller;
use machines::{Exit, Process};
use quorum::{Condition, Key};

use super::{Outcome, Tester, locks, store};
use crate::program::Program;
use crate::site::{CLUSTER, SECOND, Site};

/// The tolerance for a call. It ends early if the pause before its next retry would exceed the timeout.
const SLACK: Duration = Duration::from_millis(100);

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let nodes = site.members().into_values().map(|it| site.host(it, |it| it.process.clone()));
    let nodes = Vec::from_iter(nodes.flatten());
    let timeout = Duration::from_millis(tester.rng.within(3..=15) * 100);
    site.note("# all nodes hang");
    let hanging = nodes.clone();
    let ended = tester
        .apply(move |site, _| check_calls(site, timeout, &hanging))
        .and_then(|()| check_command(tester, timeout));
    nodes.iter().for_each(|it| it.set_frozen(false));
    ended.and_then(|()| tester.start(&[]))
}

/// Connects, lets the `nodes` hang, and makes a few calls.
fn check_calls(site: &Site, timeout: Duration, nodes: &[Process]) -> Outcome {
    let (contacts, hang) = (site.contacts(0), || nodes.iter().for_each(|it| it.set_frozen(true)));
    match site.program {
        Program::Bully if site.options.contains("--candidates") => {
            let (caller, id) =
                (Caller::over(site.connect(&contacts)?), site.members().into_keys().next());
            let candidate = bully::Candidate::new(caller, NodeId::new(id.context("no member")?));
            hang();
            // The candidate then checks whether its node is an `Elector`.
            let leader = || candidate.with_timeout(timeout).leader().wait();
            fails_after("leader", timeout + timeout.min(SECOND), SLACK, leader)
        }
        Program::Bully => {
            let election = bully::Election::new(Caller::over(site.connect(&contacts)?), timeout);
            hang();
            times_out("leader", timeout, || election.leader().wait())
        }
        Program::Raft => {
            let map = raft::program::Entries::connect_to(CLUSTER, &contacts, site.tls()?, timeout)?;
            hang();
            times_out("get", timeout, || map.get("late"))?;
            times_out("set", timeout, || map.set("late", b"0"))
        }
        Program::Dlock => {
            let [locks] = locks::owners(site)?.map(|it| it.with_timeout(timeout));
            hang();
            times_out("info", timeout, || locks.info("late").wait())?;
            times_out("list", timeout, || locks.list().wait())?;
            // The cancellation of the attempt has a timeout of its own.
            let acquire = || locks.try_acquire("late", Some(SECOND)).wait();
            fails_after("try_acquire", 2 * timeout, 2 * SLACK, acquire)
        }
        Program::Quorum => {
            let store = store::store(site)?.with_timeout(timeout);
            hang();
            times_out("get", timeout, || store.get("late").wait())?;
            times_out("delete", timeout, || store.delete("late").wait())?;
            times_out("siblings", timeout, || store.siblings("late").wait())?;
            let claim = || store.put_if(Key::cell("late"), "0", Condition::Absent).wait();
            times_out("put_if", timeout, claim)
        }
    }
}

fn times_out<T: Debug, E>(
    name: &str,
    timeout: Duration,
    call: impl FnOnce() -> Result<T, E>,
) -> Outcome {
    fails_after(name, timeout, SLACK, call)
}

fn fails_after<T: Debug, E>(
    name: &str,
    expected: Duration,
    slack: Duration,
    call: impl FnOnce() -> Result<T, E>,
) -> Outcome {
    let start = platform::now();
    let (output, elapsed) = (call().ok(), platform::since(start));
    ensure!(
        output.is_none() && elapsed.abs_diff(expected) < slack,
        "`{name}` returns {output:?} after {elapsed:?}, expected an error after {expected:?}"
    );
    Ok(())
}

fn check_command(tester: &mut Tester, timeout: Duration) -> Outcome {
    let own: &[_] = match tester.site.program {
        Program::Bully => &["leader", "voters"],
        Program::Raft => &["transfer", "backup /late", "members demote 99"],
        Program::Dlock => &["locks", "backup /late"],
        Program::Quorum => &["get late", "keys", "usage", "layout", "backup /late"],
    };
    let name = tester
        .rng
        .pick(&[own, &["status", "members move 1=db-99:7001", "members forget 99"]].concat())
        .copied()
        .context("no command")?;
    let command = format!("{name} --timeout {}ms", timeout.as_millis());
    let start = tester.site.world.elapsed();
    let (ended, elapsed) = (tester.site.run(0, &command), tester.site.world.elapsed() - start);
    ensure!(
        ended.exit == Exit::Code(69) && (timeout..timeout + SECOND / 4).contains(&elapsed),
        "`{command}` ends with {:?} after {elapsed:?}: {}",
        ended.exit,
        ended.output
    );
    Ok(())
}
