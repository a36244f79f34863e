//! Checks the safeguards of `quorum` with N = 1, where no other replica can reveal or repair a mistake.

use platform::thread::sleep;

use super::{AGE, Outcome, Tester};
use crate::acceptance::same;
use crate::site::{Site, WITHOUT, listing};

/// Replaces the site's quorums in the arguments `line`.
fn unreplicated(site: &Site, line: &str) -> String {
    let (copies, majority) = (site.members_min(), site.members_min() / 2 + 1);
    format!(
        "{line} --replication 1 --read-quorum 1 --write-quorum 1\
         {WITHOUT}--replication {copies} --read-quorum {majority} --write-quorum {majority}"
    )
}

/// Deletes the journal of a node, which must not serve its keys as absent.
pub(super) fn check_journal(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.provide(3));
    let line = |id| unreplicated(&site, &site.listing_line(id));
    members.iter().for_each(|&(id, host)| site.start(host, &line(id)));
    tester.await_health()?;
    let (id, host) = members[tester.rng.index(members.len())];
    site.stop(host);
    let own = tester.copy_directory(host)?;
    tester.delete(host, "journal");
    tester.expect_refusal(host, &line(id), &["the only replica of its data"])?;
    tester.put_directory(host, "its own", &own);
    site.start(host, &line(id));
    tester.await_health()
}

/// Starts the spares of a single node while that node is down, so that they found a store. `status` must warn until they
/// have been emptied.
pub(super) fn check_split(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.provide(3));
    let (&(id, host), spares) = (&members[0], &members[1..]);
    let start = |&(id, host): &_| site.start(host, &unreplicated(&site, &site.listing_line(id)));
    site.start(host, &unreplicated(&site, &listing(id, [(id, site.address(host))])));
    tester.await_ready(host)?;
    tester.expect("put sky blue", 0, &[])?;
    site.stop(host);
    spares.iter().for_each(start);
    sleep(AGE);
    start(&members[0]);
    let warning = format!("warning: n{id} needs attention");
    tester.eventually(|| tester.expect("status", 0, &[&warning]))?;
    same("the metric", site.metric(host, "cluster_needs_attention"), Some(1))?;
    tester.stop_all(spares);
    spares.iter().for_each(|it| site.empty(it.1));
    spares.iter().for_each(start);
    spares.iter().try_for_each(|it| tester.await_ready(it.1))?;
    tester.eventually(|| same("the problems", tester.total("cluster_needs_attention"), 0))?;
    tester.expect("get sky", 0, &["blue"]).map(drop)
}
