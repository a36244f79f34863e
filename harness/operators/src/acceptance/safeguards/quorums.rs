//! "Change N, R or W of `quorum`"

use super::{Outcome, Tester};
use crate::clients;
use crate::site::{Id, WITHOUT};

/// Restarts all nodes with random quorums. They must refuse exactly the changes after which a read could miss a write.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (copies, (id, host)) = (site.members_min(), members[0]);
    let majority = copies / 2 + 1;
    let options =
        |[n, r, w]: [usize; 3]| format!("--replication {n} --read-quorum {r} --write-quorum {w}");
    let usual = options([copies, majority, majority]);
    let line =
        |id: Id, sizes| format!("{} {}{WITHOUT}{usual}", site.listing_line(id), options(sizes));
    tester.stop_all(&members);
    let fewer = line(id, [copies - 1, majority, majority]);
    tester.expect_refusal(host, &fewer, &["start with the previous replication"])?;
    let mut lowest_write = majority;
    for _ in 0..4 {
        let [read, write] = [(); 2].map(|()| 1 + tester.rng.index(copies));
        let (sizes, is_convergent) = ([copies, read, write], read + write <= copies);
        if !is_convergent && read + lowest_write <= copies {
            tester.expect_refusal(
                host,
                &line(id, sizes),
                &["can miss data", "restore a backup"],
            )?;
            continue;
        }
        members.iter().for_each(|&(id, host)| site.start(host, &line(id, sizes)));
        tester.await_health()?;
        if !is_convergent {
            lowest_write = lowest_write.min(write);
            clients::probe(&site).map_err(anyhow::Error::msg)?;
        }
        tester.stop_all(&members);
    }
    Ok(())
}
