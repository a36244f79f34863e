//! A simulated drill that backs up and restores `quorum`, with the requests that the program's commands send.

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

    let (mut target, all @ [a, _, _]) = Store::new(setup.quorum.clone(), setup.seed)?;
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
    target.verify()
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
