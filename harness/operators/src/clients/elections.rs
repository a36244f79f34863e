//! The applications of `bully`.

use anyhow::Context;
use bully::{Candidate, Election, Elector};
use cluster::Rng;
use cluster::call::{Call, Caller};
use cluster::election::Leader;
use platform::thread::sleep;

use crate::site::{CALL_TIMEOUT, SECOND, Site};

/// Finds the leader, and obtains a lease from it.
pub(super) fn follow(site: &Site, election: &Election) -> anyhow::Result<()> {
    let floor = site.ledger().floor();
    let leader = election.leader().wait()?;
    site.ledger().grant(floor, leader.epoch.get(), &leader.node.to_string());
    if let Ok(lead) = election.lead(leader.node).wait() {
        site.ledger().grant(floor, lead.epoch.get(), &leader.node.to_string());
        sleep(SECOND / 10);
        if lead.is_valid(platform::now()) {
            site.ledger().rely(lead.epoch.get(), &leader.node.to_string());
        }
    }
    Ok(())
}

/// Becomes the leader through any node, may work for a while, and resigns.
pub(super) fn campaign(site: &Site, caller: &Caller<Elector>, rng: &mut Rng) -> anyhow::Result<()> {
    let (floor, name) = (site.ledger().floor(), format!("candidate {:x}", rng.next()));
    let node = *rng.pick(caller.members()).context("no members")?;
    let candidate =
        Candidate::new(caller.clone(), node).with_timeout(CALL_TIMEOUT).with_value(&name);
    if rng.below(4) == 0 {
        let mut run = Call::run(candidate.run(|leadership| async move { leadership.token() }));
        let token = run.wait_for(2 * CALL_TIMEOUT).context("not elected")??;
        site.ledger().grant(floor, token.get(), &name);
        return Ok(());
    }
    let guard = candidate.campaign().wait_for(2 * CALL_TIMEOUT).context("not elected")??;
    let token = guard.token().get();
    site.ledger().grant(floor, token, &name);
    // A node that is cut off may know an earlier leader, or none.
    let check = |seen: Option<Leader>, value: &str| {
        if let Some(seen) = seen.filter(|it| it.token == token) {
            site.ledger().compare("the leader's value", &*seen.value, value);
        }
    };
    if rng.below(3) == 0 {
        check(candidate.leader().wait()?, &name);
        guard.publish("working").wait()?;
        let mut watch = candidate.observe();
        check(Call::run(async move { watch.changed().await }).wait()?, "working");
        let lost = guard.lost().wait_for(rng.span(SECOND / 10..=SECOND));
        if guard.check().is_ok() {
            site.ledger().compare("the loss of a valid leadership", lost, None);
            site.ledger().rely(token, &name);
        }
    }
    Ok(guard.resign().wait()?)
}
