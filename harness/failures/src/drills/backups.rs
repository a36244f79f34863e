//! Simulated drills that back up and restore `quorum`, with the requests that the program's commands send.

use std::time::Duration;

use cluster::{Fault, NodeId};
use quorum::{Key, Keys, Reply, Request, Value};

use super::Setup;
use super::store::{Outcome, Store};

/// The page size of the listing. It is small, so that a backup needs several pages.
const PAGE: usize = 7;

/// A store is backed up under faults while a client writes. The backup is restored into a new store, which loses power
/// in the middle of the restore.
pub(super) fn backup_and_restore(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, kept, wiped, ..]) =
        Store::new::<5>(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.stop(lagging);
    store.write(kept, "value", None)?;
    store.wipe(wiped);
    store.start(&[lagging, wiped], &all);
    store.disturb();
    let backup = back_up(&mut store, lagging, kept)?;
    restore(backup, setup.quorum.clone(), setup.seed)
}

/// The data moves to a new store with R = 1 and W = 3 while a replica lags. Before that, the replica must refuse to start
/// with a different N.
pub(super) fn change_quorums(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, kept, _, _]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.write(kept, "old", None)?;
    store.stop(lagging);
    store.write(kept, "value", None)?;
    store.configure(setup.quorum.clone().with_quorums(4, 2, 3));
    store.start(&[lagging], &all);
    store.pass(Duration::from_secs(1));
    if store.node(lagging).is_some() {
        return Err(format!("{lagging} started with a different replication factor"));
    }
    store.configure(setup.quorum.clone());
    store.start(&[lagging], &all);
    store.disturb();
    let backup = back_up(&mut store, lagging, kept)?;
    restore(backup, setup.quorum.clone().with_quorums(3, 1, 3), setup.seed)
}

/// Restores `backup` into a new store that loses power once, and checks that every node reads the restored values.
fn restore(backup: Vec<(Key, Value)>, config: quorum::Config, seed: u64) -> Outcome {
    let level = config.read_level();
    let (mut target, all @ [a, _, _]) = Store::new(config, seed)?;
    target.found(&all)?;
    target.write(a, "stale", None)?;
    target.disturb();
    let interrupted_at = target.rng.index(backup.len().max(1));
    for (position, (key, value)) in backup.into_iter().enumerate() {
        target.retry("a write", |it| it.ask(a, Request::put(key.clone(), value.clone())))?;
        // The restore resumes after the last acknowledged key, as with `--skip`.
        if position == interrupted_at {
            target.inject(&Fault::PowerLoss);
        }
    }
    target.expect("value");
    all.into_iter().try_for_each(|node| target.check_reads(node, level, true))
}

/// Lists and reads all keys through `node`, while a client rewrites keys and adds new keys through `writer`.
fn back_up(store: &mut Store, node: NodeId, writer: NodeId) -> Outcome<Vec<(Key, Value)>> {
    let (mut backup, mut after) = (Vec::new(), None);
    loop {
        let list = Request::List { prefix: "".into(), after, max: PAGE };
        let page = read(store, node, &list)?.ok_or("a listing returned no page")?;
        let Keys { keys, next } = Keys::try_from(&page)?;
        for key in keys {
            store.submit(writer, Request::put(key.clone(), "value"));
            store.submit(writer, Request::put(format!("added {}", backup.len()), "value"));
            let value = read(store, node, &Request::get(key.clone()))?;
            backup.extend(value.map(|value| (key, value)));
        }
        after = next;
        if after.is_none() {
            return Ok(backup);
        }
    }
}

fn read(store: &mut Store, node: NodeId, request: &Request) -> Outcome<Option<Value>> {
    store.retry("a read", |store| match store.ask(node, request.clone())? {
        Reply::Value { value, .. } => Some(value),
        Reply::Written { .. } | Reply::Status(_) => None,
    })
}
