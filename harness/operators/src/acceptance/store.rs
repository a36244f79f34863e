//! Checks the accounting, the repair and the consistency levels of `quorum`.

use anyhow::ensure;
use cluster::NodeId;
use cluster::call::Caller;
use platform::thread::sleep;
use quorum::{Condition, Context, Error, Key, Keyspace, Level, Store, StoreError};

use super::{Outcome, Tester, row, same};
use crate::clients::Application;
use crate::site::{CALL_TIMEOUT, SECOND, Site};

/// The keyspaces in which a deleted key leaves nothing behind. Cells and siblings keep their metadata.
const FORGETFUL: [Keyspace; 2] = [Keyspace::Register, Keyspace::Latest];

fn store(site: &Site) -> Outcome<Store> {
    Ok(Store::new(Caller::over(site.connect(&site.contacts(0))?), CALL_TIMEOUT))
}

pub(super) fn check(tester: &mut Tester) -> Outcome {
    // The removal of an expired value would change the totals. It follows the expiry after more than a minute.
    let site = tester.site.clone();
    tester.eventually(|| {
        Application::start(&site, |site| check_copies(site)).finish().map_err(anyhow::Error::msg)
    })?;
    super::idle::await_rest(tester)?;
    check_usage(tester)?;
    check_absent_replica(tester)
}

/// Checks that the nodes store exactly the listed keys, in the keyspaces that keep no metadata of deleted keys.
fn check_copies(site: &Site) -> Outcome {
    let (store, members) = (store(site)?, site.members());
    let usage = members
        .keys()
        .map(|&id| store.usage(NodeId::new(id)).wait())
        .collect::<Result<Vec<_>, _>>()?;
    for keyspace in FORGETFUL {
        let (mut listed, mut after) = (0, None);
        loop {
            let page = store.keys(keyspace.key(""), after).wait()?;
            (listed, after) = (listed + page.keys.len(), page.next);
            if after.is_none() {
                break;
            }
        }
        let sizes = usage.iter().flat_map(|it| &it.keyspaces).filter(|it| it.0 == keyspace);
        same(
            format_args!("the copies in {keyspace}"),
            sizes.map(|it| it.1.keys).sum::<usize>(),
            listed * site.members_min(),
        )?;
    }
    Ok(())
}

/// Returns the sums of the keys and of the bytes on all nodes, once no tombstone is left.
fn totals(tester: &Tester) -> Outcome<[u64; 2]> {
    tester.eventually(|| same("the tombstones", tester.total("cluster_tombstones"), 0))?;
    Ok(["cluster_keys", "cluster_bytes"].map(|it| tester.total(it)))
}

/// Writes keys, restarts a node, and deletes the keys. The listings and the totals must follow exactly.
fn check_usage(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let keyspace = Keyspace::ALL[tester.rng.index(Keyspace::ALL.len())];
    let (prefix, count) = (format!("usage-{:x}-", tester.rng.next()), tester.rng.within(20..=80));
    let names = Vec::from_iter(
        (0..count).map(|it| format!("{prefix}{it:02}{}", "k".repeat(it as usize % 5 * 60))),
    );
    let (before, own) = (totals(tester)?, names.clone());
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
    let copies = count * site.members_min() as u64;
    tester.eventually(|| {
        let [keys, bytes] = totals(tester)?;
        same("the new copies", keys - before[0], copies)?;
        ensure!(
            (100 * copies..1000 * copies).contains(&(bytes - before[1])),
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
    let all = tester.expect(&format!("keys --keyspace {keyspace}"), 0, &[])?.lines().count();
    tester.eventually(|| {
        let usage = tester.expect("usage", 0, &[])?;
        same("the keys in `usage`", row(&usage, &keyspace.to_string())?[1], all.to_string())
    })?;
    tester.apply(move |site, _| {
        let store = store(site)?;
        let deletions = Vec::from_iter(names.iter().map(|name| store.delete(keyspace.key(name))));
        Ok(deletions.into_iter().try_for_each(|it| it.wait().map(drop))?)
    })?;
    tester.eventually(|| same("the keys and bytes after the deletions", totals(tester)?, before))
}

/// Writes while a node is down. Each level must succeed or fail as documented, and the node must receive the writes.
fn check_absent_replica(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    let (before, count) = (totals(tester)?[0], 12);
    site.stop(host);
    sleep(2 * SECOND);
    tester.apply(move |site, mut rng| {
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
        Ok(())
    })?;
    tester.start(&[host])?;
    let expected = before + count * site.members_min() as u64;
    tester
        .eventually(|| same("the copies after the repair", tester.total("cluster_keys"), expected))
}

/// Sends concurrent writes to one key through all nodes.
pub(super) fn check_contention(tester: &mut Tester) -> Outcome {
    tester.apply(|site, _| contend(site))
}

fn contend(site: &Site) -> Outcome {
    let (store, name) =
        (store(site)?.with_timeout(10 * SECOND), format!("contended-{:x}", platform::random()));
    let values = Vec::from_iter((0..8).map(|it| format!("{it}")));
    let claim = |value: &String| store.put_if(Key::cell(&name), value.as_str(), Condition::Absent);
    let claims = Vec::from_iter(values.iter().map(claim)).into_iter().map(|it| it.wait());
    let outcomes = claims.collect::<Result<Vec<_>, _>>()?;
    let winners = Vec::from_iter(
        values.iter().zip(&outcomes).filter(|it| it.1.is_ok()).map(|it| it.0.as_str().into()),
    );
    same(
        "the value of a contended cell",
        Vec::from_iter(store.get(Key::cell(&name)).wait()?.value),
        winners as Vec<quorum::Value>,
    )?;
    let add = |value: &String| store.replace(&name, value.as_str(), Context::default());
    Vec::from_iter(values.iter().map(add)).into_iter().try_for_each(|it| it.wait().map(drop))?;
    let mut siblings = store.siblings(&name).wait()?;
    siblings.values.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
    same(
        "the siblings",
        siblings.values,
        Vec::from_iter(values.iter().map(|it| quorum::Value::from(it.as_str()))),
    )?;
    store.replace(&name, "merged", siblings.context).wait()?;
    same(
        "the merged siblings",
        store.siblings(&name).wait()?.values,
        [quorum::Value::from("merged")],
    )
}
