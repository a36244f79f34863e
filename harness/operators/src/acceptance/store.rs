//! Checks the accounting, the repair, the consistency levels and the clocks of `quorum`.

use std::time::Duration;

use anyhow::ensure;
use cluster::NodeId;
use cluster::call::Caller;
use platform::thread::sleep;
use quorum::{Context, Error, Key, Keyspace, Level, Request, Store, StoreError};

use super::{Outcome, Tester, row, same};
use crate::clients::Application;
use crate::site::{CALL_TIMEOUT, HostId, SECOND, Site};

/// The keyspaces in which a deleted key leaves nothing behind. Cells and siblings keep their metadata.
const FORGETFUL: [Keyspace; 2] = [Keyspace::Register, Keyspace::Latest];

pub(super) fn store(site: &Site) -> Outcome<Store> {
    Ok(Store::new(Caller::over(site.connect(&site.contacts(0))?), CALL_TIMEOUT))
}

pub(super) fn check(tester: &mut Tester) -> Outcome {
    // The removal of an expired value would change the totals. It follows the expiry after more than a minute.
    tester.eventually(|| FORGETFUL.into_iter().try_for_each(|it| check_copies(tester, it)))?;
    check_usage(tester)?;
    check_absent_replica(tester)
}

/// Checks that the nodes store each listed key of `keyspace` as often as they must, and no other key.
fn check_copies(tester: &Tester, keyspace: Keyspace) -> Outcome {
    let listed = tester.expect(&format!("keys --keyspace {keyspace}"), 0, &[])?.lines().count();
    same("the copies", totals(tester, keyspace)?[0], listed * tester.site.members_min())?;
    let usage = tester.expect("usage", 0, &[])?;
    same("the keys in `usage`", row(&usage, &keyspace.to_string())?[1], listed.to_string())
}

/// Returns the number and the size of the copies in `keyspace`, once the metrics agree and no tombstone is left.
fn totals(tester: &Tester, keyspace: Keyspace) -> Outcome<[usize; 2]> {
    tester.eventually(|| {
        same("the tombstones", tester.total("cluster_tombstones"), 0)?;
        let metrics = ["cluster_keys", "cluster_bytes"].map(|it| tester.total(it) as usize);
        same("the metrics", metrics, usage(tester, Keyspace::ALL)?)?;
        usage(tester, &[keyspace])
    })
}

/// Returns the number and the size of the copies that the members report for `keyspaces`.
fn usage(tester: &Tester, keyspaces: &[Keyspace]) -> Outcome<[usize; 2]> {
    let application = Application::start(&tester.site, |site| {
        let store = store(site)?;
        let usage = |id| Ok(store.usage(NodeId::new(id)).wait()?);
        site.members().into_keys().map(usage).collect::<Outcome<Vec<_>>>()
    });
    let sizes = application.finish()?.into_iter().flat_map(|it| it.keyspaces);
    let sizes = sizes.filter(|it| keyspaces.contains(&it.0));
    Ok(sizes.fold([0, 0], |[keys, bytes], (_, size)| [keys + size.keys, bytes + size.bytes]))
}

/// Writes keys, restarts a node, and deletes the keys. The listings and the totals must follow exactly.
fn check_usage(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let keyspace = Keyspace::ALL[tester.rng.index(Keyspace::ALL.len())];
    let (prefix, count) = (format!("usage-{:x}-", tester.rng.next()), 20 + tester.rng.index(60));
    let names =
        Vec::from_iter((0..count).map(|it| format!("{prefix}{it:02}{}", "k".repeat(it % 5 * 60))));
    let (before, own) = (totals(tester, keyspace)?, names.clone());
    tester.apply(move |site, mut rng| {
        let store = store(site)?;
        for _ in 0..2 {
            let put = |name: &String| {
                let value = "v".repeat(100 << rng.below(3));
                match keyspace {
                    Keyspace::Siblings => store.replace(name, value, Context::all()),
                    _ => store.put(keyspace.key(name), value),
                }
            };
            Vec::from_iter(own.iter().map(put))
                .into_iter()
                .try_for_each(|it| it.wait().map(drop))?;
        }
        Ok(())
    })?;
    let copies = count * site.members_min();
    tester.eventually(|| {
        let [keys, bytes] = totals(tester, keyspace)?;
        // Older cells and siblings may still be under repair.
        ensure!(keys >= before[0] + copies, "{count} keys have only {} copies", keys - before[0]);
        ensure!(
            bytes >= before[1] + 100 * copies,
            "{copies} copies take {} bytes",
            bytes - before[1]
        );
        Ok(())
    })?;
    site.stop(host);
    tester.start(&[host])?;
    let listed = tester.expect(&format!("keys --keyspace {keyspace} {prefix}"), 0, &[])?;
    same("the listing", Vec::from_iter(listed.lines()), &names[..])?;
    if !FORGETFUL.contains(&keyspace) {
        return Ok(());
    }
    check_copies(tester, keyspace)?;
    tester.apply(move |site, _| {
        let store = store(site)?;
        let deletions = Vec::from_iter(names.iter().map(|name| store.delete(keyspace.key(name))));
        Ok(deletions.into_iter().try_for_each(|it| it.wait().map(drop))?)
    })?;
    tester.eventually(|| {
        same("the keys and bytes after the deletions", totals(tester, keyspace)?, before)
    })
}

/// Writes while a node is down. Each level must succeed or fail as documented, and the node must receive the writes.
fn check_absent_replica(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let (before, count) = (totals(tester, Keyspace::Register)?[0], 12);
    site.stop(host);
    let dropped = tester.total("cluster_hints_dropped");
    let is_given_up = site.options.contains("--hint-window 2s") && tester.rng.below(2) == 0;
    sleep(if is_given_up { 6 * SECOND } else { 2 * SECOND });
    let unavailable = tester.total("cluster_unavailable");
    let refused = tester.apply(move |site, mut rng| {
        let (store, copies) = (store(site)?, site.members_min());
        let mut levels = vec![Level::One, Level::Quorum, Level::Replicas(copies - 1)];
        levels.extend(site.has_datacentres().then_some(Level::LocalOne));
        let mut refused = 0;
        for _ in 0..count {
            let key = format!("level-{:x}", rng.next());
            store.put_at(&*key, "value", levels[rng.index(levels.len())]).wait()?;
            match store.get_at(&*key, Level::All).wait() {
                Ok(read) => same("a read of all replicas", read.value, Some("value".into()))?,
                Err(StoreError::Refused(Error::Unavailable { .. })) => refused += 1,
                Err(error) => return Err(error.into()),
            }
        }
        ensure!(
            site.members().len() > copies || refused == count,
            "a read of all replicas succeeds without one"
        );
        let invalid = store.get_at("any", Level::Replicas(copies + 1)).wait();
        ensure!(
            matches!(invalid, Err(StoreError::Refused(Error::InvalidQuorum { .. }))),
            "too many replicas give {invalid:?}"
        );
        Ok(refused as u64)
    })?;
    let counted = tester.total("cluster_unavailable") - unavailable;
    ensure!(counted >= refused, "the nodes count {counted} of {refused} refusals");
    let expected = before + count * site.members_min();
    // A coordinator may store its hint only when the request times out.
    sleep(2 * SECOND);
    if is_given_up {
        same("the hints after the end of the window", tester.total("cluster_hints"), 0)?;
    }
    site.start(host, &site.host(host, |it| it.line.clone()));
    await_hints(tester, host)?;
    if tester.total("cluster_hints_dropped") == dropped {
        // With on-disk storage, a restarted node briefly counts some keys twice.
        let [copies, _] = usage(tester, &[Keyspace::Register])?;
        ensure!(copies >= expected, "after the last hint, {copies} of {expected} copies exist");
    }
    tester.start(&[])?;
    tester.eventually(|| {
        same("the copies after the repair", totals(tester, Keyspace::Register)?[0], expected)
    })
}

/// Waits until the restarted node on `host` is up, and its peers have no hints left.
fn await_hints(tester: &Tester, host: HostId) -> Outcome {
    let (site, start) = (&tester.site, tester.site.world.elapsed());
    while site.metric(host, "cluster_up") != Some(1) || tester.total("cluster_hints") > 0 {
        ensure!(site.world.elapsed() < start + 20 * SECOND, "the hints are not delivered");
        sleep(SECOND / 100);
    }
    Ok(())
}

/// Sends each kind of request to a node whose peers have just begun to hang. The node itself must end all of them.
pub(super) fn check_timeouts(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    let others = site.members().into_values().filter(|&it| it != host);
    let others = Vec::from_iter(others.filter_map(|it| site.host(it, |it| it.process.clone())));
    let (hanging, name) = (others.clone(), format!("hung-{:x}", tester.rng.next()));
    site.note(format_args!("# all nodes except db-{host} hang"));
    tester.apply(move |site, _| {
        let (store, node) = (store(site)?.with_timeout(10 * SECOND), NodeId::new(id));
        store.status(node).wait()?;
        hanging.iter().for_each(|it| it.set_frozen(true));
        let mut requests = vec![Request::List { prefix: Key::from(&*name), after: None, max: 8 }];
        for key in [Key::from(&*name), Key::latest(&name), Key::cell(&name)] {
            requests.extend([Request::get(key.clone()), Request::delete(key)]);
        }
        let calls = Vec::from_iter(requests.iter().map(|it| store.ask_node(node, it.clone())));
        for (request, call) in requests.iter().zip(calls) {
            let result = call.wait();
            ensure!(matches!(result, Err(StoreError::Refused(_))), "{request:?} gives {result:?}");
        }
        Ok(())
    })?;
    others.iter().for_each(|it| it.set_frozen(false));
    tester.start(&[])
}

/// Sets the clock of one node back. That node must refuse to timestamp writes, while its peers serve them.
pub(super) fn check_clock(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    let counters = |tester: &Tester| {
        ["cluster_clock_refusals", "cluster_unavailable"].map(|it| tester.total(it))
    };
    let (before, key) = (counters(tester), Key::latest(format!("clock-{:x}", tester.rng.next())));
    let lag = tester.rng.span(SECOND..=20 * SECOND);
    site.set_clock_lag(host, lag);
    let result = tester.apply(move |site, _| {
        let store = store(site)?;
        let write = |id, value| {
            let request = Request::put(key.clone(), value).at(Level::Quorum);
            store.ask_node(NodeId::new(id), request).wait()
        };
        let refused = write(id, "refused");
        let is_refused = matches!(refused, Err(StoreError::Refused(it)) if it.is_clock_drift());
        ensure!(is_refused, "a node with a wrong clock returns {refused:?}");
        same("a refused write", store.get_at(key.clone(), Level::All).wait()?.value, None)?;
        let other = site.members().into_keys().find(|&it| it != id).unwrap_or(id);
        write(other, "served")?;
        same("a write", store.get(key.clone()).wait()?.value, Some("served".into()))
    });
    site.set_clock_lag(host, Duration::ZERO);
    // The peers trust their readings of the wrong clock for ten seconds.
    sleep(11 * SECOND);
    result?;
    same("the counts of refusals", counters(tester), before.map(|it| it + 1))
}
