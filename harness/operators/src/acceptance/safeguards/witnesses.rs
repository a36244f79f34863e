//! Checks that a `raft` node needs an empty directory to become a witness, or to stop being one.

use super::{Outcome, Tester};
use crate::acceptance::same;
use crate::clients;

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (id, host) = members[0];
    for (command, witnesses) in [("add-witness", 1), ("add", 0)] {
        let command = format!("members {command} {id}");
        tester.expect(&format!("members remove {id}"), 0, &[])?;
        tester.expect(&command, 1, &[&format!("n{id}"), "empty"])?;
        site.stop(host);
        site.empty(host);
        tester.start_listed(&[(id, host)]);
        tester.eventually(|| tester.expect(&command, 0, &[]))?;
        tester.await_health()?;
        let leader = tester.leader()?.1;
        same("the witnesses", site.metric(leader, "cluster_witnesses"), Some(witnesses))?;
        // The node must count towards a majority in its new role.
        tester.stop_all(&members[1..2]);
        tester.eventually(|| clients::probe(&site).map_err(anyhow::Error::msg))?;
        tester.start_listed(&members[1..2]);
        tester.await_health()?;
    }
    // The former witness must have a complete state.
    tester.expect(&format!("transfer --to {id}"), 0, &[])?;
    clients::probe(&site).map_err(anyhow::Error::msg)
}
