//! Checks concurrent writes to one key of `quorum`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, ensure};
use cluster::{NodeId, Rng};
use platform::thread::sleep;
use quorum::{Answer, Condition, Context, Key, Read, Request, Store};

use super::store::store;
use super::{Outcome, Tester, in_threads, same};
use crate::site::{SECOND, Site};

/// Sends concurrent writes to one key through all nodes.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    tester.apply(|site, _| contend(site))?;
    tester.apply(count)?;
    tester.start(&[])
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

/// Increments a cell through all nodes, while they pause in turn. A paused node misses more writes than a cell records,
/// so it cannot tell whether its own has taken effect. It must then report neither a success nor a failed condition.
fn count(site: &Arc<Site>, mut rng: Rng) -> Outcome {
    let (store, key) = (store(site)?, Key::cell(format!("counter-{:x}", rng.next())));
    let (members, end) = (Vec::from_iter(site.members()), site.world.elapsed() + 6 * SECOND);
    let counts = Arc::new([const { AtomicU64::new(0) }; 2]);
    let (own, threads) = ((store.clone(), key.clone(), Arc::clone(&counts)), members.len() + 1);
    in_threads(site, threads as u64, move |site, number| {
        let ((store, key, counts), mut rng) = (&own, rng.clone().fork(number));
        let [confirmed, unknown] = &**counts;
        while site.world.elapsed() < end {
            sleep(rng.span(SECOND / 1000..=SECOND / 50));
            let Some(&(id, _)) = members.get(number as usize) else {
                let (_, host) = members[rng.index(members.len())];
                let node = site.host(host, |it| it.process.clone()).context("no process")?;
                node.set_frozen(true);
                sleep(SECOND / 2);
                node.set_frozen(false);
                continue;
            };
            match increment(store, NodeId::new(id), key)? {
                Some(true) => _ = confirmed.fetch_add(1, Ordering::Relaxed),
                Some(false) => {}
                None => _ = unknown.fetch_add(1, Ordering::Relaxed),
            }
        }
        Ok(())
    })?;
    let found = number(&store.with_timeout(10 * SECOND).get(key).wait()?)?;
    let [confirmed, unknown] = counts.each_ref().map(|it| it.load(Ordering::Relaxed));
    ensure!(
        confirmed > 0 && (confirmed..=confirmed + unknown).contains(&found),
        "{confirmed} increments and {unknown} unknown ones give {found}"
    );
    Ok(())
}

/// Tries once to increment the cell `key` through `node`. Returns whether that has taken effect, if it is known.
fn increment(store: &Store, node: NodeId, key: &Key) -> Outcome<Option<bool>> {
    let ask = |request: Request| {
        let reply = store.ask_node(node, request.clone()).wait();
        reply.map(|reply| Answer::decode(&request, reply))
    };
    let Ok(Some(Answer::Value(read))) = ask(Request::get(key.clone())) else {
        return Ok(Some(false));
    };
    let next = Request::put(key.clone(), (number(&read)? + 1).to_string());
    Ok(match ask(next.only_if(Condition::Version(read.version))) {
        Ok(answer) => Some(matches!(answer, Some(Answer::Written(..)))),
        Err(error) => error.is_without_effect().then_some(false),
    })
}

fn number(read: &Read) -> Outcome<u64> {
    let text = read.value.as_ref().map_or(&b"0"[..], |it| it.as_bytes());
    Ok(str::from_utf8(text)?.parse()?)
}
