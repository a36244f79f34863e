//! Checks that `quorum` rebuilds lost on-disk storage, unless that storage may hold the only copies of a write.

use anyhow::{anyhow, ensure};
use platform::thread::sleep;

use super::{Outcome, Tester};
use crate::clients::{self, Connection};
use crate::site::{DATA, HostId, Id, SECOND};

/// "Damaged on-disk storage"
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    // Until its first checkpoint, a node has all data in its log.
    tester.apply(|site, mut rng| {
        let connection = Connection::open(site, &site.contacts(0))?;
        let mut write = || connection.touch(site, &format!("stored-{:x}", rng.next()), 8 << 10);
        (0..8 * site.members().len()).try_for_each(|_| write())
    })?;
    tester.start(&[])?;
    let (mut lost, copies) = (Vec::from_iter(site.members()), site.members_min());
    let tolerated = copies / 2;
    let must_wait = tester.rng.below(2) == 0;
    tester.rng.shuffle(&mut lost);
    // With that many losses, every key lacks W of its copies.
    lost.truncate(if must_wait { lost.len() - copies + tolerated + 1 } else { tolerated });
    let path = |id: Id| format!("{DATA}/table/n{id}");
    let restart = |host: HostId| site.start(host, &site.host(host, |it| it.line.clone()));
    let tables = Vec::from_iter(lost.iter().map(|&(id, host)| {
        site.stop(host);
        site.note(format_args!("# fault: {} on db-{host} is moved away", path(id)));
        let table = site.machine(host).copy(&path(id));
        site.machine(host).put(&path(id), None);
        (id, host, table)
    }));
    let start = site.world.elapsed();
    lost.iter().for_each(|it| restart(it.1));
    if must_wait {
        for _ in 0..2 {
            // A node waits for a seed that no longer exists before it starts.
            let is_up = |host| site.metric(host, "cluster_up") == Some(1);
            tester.eventually(|| {
                lost.iter().all(|it| is_up(it.1)).ok_or_else(|| anyhow!("a node is down"))
            })?;
            sleep(5 * SECOND);
            for &(id, host) in &lost {
                ensure!(is_up(host) && !site.is_ready(host), "n{id} does not wait for its storage");
                tester.expect_log(host, start, "put the intact storage back", 2 * lost.len())?;
            }
            // The wait must outlast a restart.
            restart(lost[tester.rng.index(lost.len())].1);
        }
        for (id, host, table) in &tables[tolerated..] {
            site.stop(*host);
            site.note(format_args!("# {} on db-{host} is put back", path(*id)));
            site.machine(*host).put(&path(*id), table.as_ref());
            restart(*host);
        }
    }
    tester.start(&[])?;
    clients::audit(&site).map_err(anyhow::Error::msg)
}
