//! "Changing the voters" of `bully` by editing the lists.

use platform::thread::sleep;

use super::{AGE, Outcome, Tester};
use crate::site::{Id, Site};

const SECOND_LEADER: &str = "could elect a second leader";

/// Returns the arguments for `id` that list the ids up to `last`. An id without a member gets an unused address.
fn line_up_to(site: &Site, id: Id, last: Id) -> String {
    let roster = site.wanted_roster();
    let entry = |id| (id, roster.get(&id).cloned().unwrap_or_else(|| format!("10.0.0.9{id}:7001")));
    site.line_with(id, (1..=last).map(entry).collect())
}

/// Edits the lists of four voters. A start may add or omit one id, once the previous list has had a leader.
pub(super) fn check_edits(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(4)?);
    let hosts = site.members();
    let line = |id, last| line_up_to(&site, id, last);
    site.stop(hosts[&4]);
    tester.expect_refusal(hosts[&4], &line(4, 5), &["as on n", "correct the options"])?;
    tester.expect_refusal(hosts[&4], &line(4, 6), &["these ids among the nodes", SECOND_LEADER])?;
    tester.stop_all(&members);
    site.start(hosts[&1], &line(1, 3));
    sleep(AGE);
    tester.expect_refusal(hosts[&4], &line(4, 5), &["differs by one id", SECOND_LEADER])?;
    site.stop(hosts[&1]);
    tester.expect_refusal(hosts[&1], &line(1, 2), &["these ids among the nodes"])?;
    if !tester.has_leader() {
        return Ok(());
    }
    // Two of three nodes are the smallest majority.
    for last in [3, 2] {
        [1, 2].iter().for_each(|id| _ = site.stop(hosts[id]));
        [1, 2].iter().for_each(|id| site.start(hosts[id], &line(*id, last)));
        [1, 2].iter().try_for_each(|id| tester.await_ready(hosts[id]))?;
        sleep(AGE);
    }
    Ok(())
}

/// Starts a member that lists only itself, after it has lost its record of the voters or its journal.
pub(super) fn check_sole(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (id, host) = members[0];
    let alone = site.line_with(id, [(id, site.address(host))].into());
    site.stop(host);
    let (name, text) =
        [("voters", SECOND_LEADER), ("journal", "has no journal")][tester.rng.index(2)];
    tester.delete(host, name);
    tester.expect_refusal(host, &alone, &[text])?;
    // The refusal must not depend on the peers.
    tester.stop_all(&members[1..]);
    tester.expect_refusal(host, &alone, &[text])
}
