//! "A command that no node can read"

use anyhow::Context;
use platform::thread::sleep;
use raft::program::Entries;

use super::{AGE, Outcome, Tester};
use crate::acceptance::{judge, same};
use crate::clients::Application;
use crate::site::{CLUSTER, DATA, HostId, Id, SECOND, Site, WITHOUT, option};

/// Returns the arguments for a node that takes no snapshot, because a snapshot would keep the effect of a command.
fn line(site: &Site, id: Id) -> String {
    let every = option(&site.options, "--snapshot-every").unwrap_or_default();
    format!("{} --snapshot-every 100000{WITHOUT}--snapshot-every {every}", site.listing_line(id))
}

fn start(site: &Site, nodes: &[(Id, HostId)]) {
    nodes.iter().for_each(|&(id, host)| site.start(host, &line(site, id)));
}

fn connect(site: &Site) -> Outcome<Entries> {
    Ok(Entries::connect_to(CLUSTER, &site.contacts(0), site.tls()?, 10 * SECOND)?)
}

/// Sets `key`, and returns the index of that command once the running nodes have it.
fn write(tester: &Tester, key: &'static str) -> Outcome<u64> {
    let site = &tester.site;
    // The client is killed, so that no entry for the end of its session follows.
    let _client = Application::start(site, move |site| {
        let map = connect(site)?;
        map.set(key, b"value")?;
        sleep(2 * AGE);
        Ok(())
    });
    sleep(AGE);
    let committed =
        site.members().into_values().filter_map(|it| site.metric(it, "cluster_committed"));
    committed.max().context("no node reports its commit index")
}

/// Tries a deletion while the name of its backup is taken. The refusal must not keep the node from starting.
fn check_obstacle(tester: &Tester, (id, host): (Id, HostId), index: u64) -> Outcome {
    let (machine, backup) = (tester.site.machine(host), format!("{DATA}/journal.before-i{index}"));
    machine.put(&backup, machine.copy(&format!("{DATA}/journal")).as_ref());
    let command = format!("{} --skip {index}", tester.inspection(id));
    judge(&command, tester.site.run(host, &command), 1, &["move an earlier backup away"])?;
    machine.put(&backup, None);
    let node = tester.site.start_once(host, &line(&tester.site, id));
    let exit = node.wait(AGE);
    node.kill();
    same(tester.site.finish_node(&node).output, exit, None)
}

/// Deletes two commands: one first on a single node, and one while a node lags. Replacements must inherit the deletions.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, mut members) = (tester.site.clone(), tester.provide(3));
    start(&site, &members);
    tester.await_health()?;
    write(tester, "kept")?;
    for (key, lags) in [("first", false), ("second", true)] {
        tester.rng.shuffle(&mut members);
        let (id, host) = members[0];
        if lags {
            site.stop(host);
        }
        let index = write(tester, key)?;
        tester.stop_all(&members);
        let skip = |id| format!("{} --skip {index}", tester.inspection(id));
        let outcome = site.run(host, &skip(id));
        same("the advice for a lagging node", outcome.output.contains("start it unchanged"), lags)?;
        if !lags {
            start(&site, &members[1..]);
            let texts = ["recover --skip", &format!("i{index}"), "keep this directory"];
            tester.expect_refusal(host, &line(&site, id), &texts)?;
            tester.stop_all(&members[1..]);
        }
        check_obstacle(tester, members[1], index)?;
        members[1..].iter().try_for_each(|&(id, host)| tester.run_on(host, &skip(id)).map(drop))?;
        start(&site, &members);
        tester.await_health()?;
        let (replaced, there) = members[1];
        site.stop(there);
        site.empty(there);
        start(&site, &[members[1]]);
        tester.expect(&format!("members renew {replaced}"), 0, &[])?;
        tester.await_health()?;
        // Each node must have stored what it has agreed to.
        tester.stop_all(&members);
        start(&site, &members);
        tester.await_health()?;
        tester.apply(move |site, _| {
            let map = connect(site)?;
            same("the keys", [map.get("kept")?.is_some(), map.get(key)?.is_some()], [true, false])
        })?;
    }
    Ok(())
}
