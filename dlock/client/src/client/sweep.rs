//! Deletes the histories of the least recently used locks, so that generated names leave bounded state behind.
//!
//! A process may live for only one lock, so chance decides when it sweeps.

use std::sync::atomic::Ordering::SeqCst;

use calls::spawn;

use super::context::Context;
use super::record::Record;
use super::request::NAMES_MAX;
use super::store::{Store, page_size};
use crate::backend::Error;
use crate::backend::task::random_id;

/// Returns the number of unused locks whose histories a sweep keeps.
fn kept() -> usize {
    platform::limit("histories of unused locks", 1_000, 8..=16)
}

/// Sweeps in the background after some of the releases that leave a new record behind.
pub(super) fn after_release(context: &Context, records: &[Record]) {
    let new = records.iter().filter(|it| !it.is_empty() && it.history.len() <= 1).count();
    let is_due = new > 0 && random_id() % (kept() as u64 / 4) < new as u64;
    if is_due && context.store.sweeps_due.fetch_add(1, SeqCst) == 0 {
        let (store, in_progress) = (context.store.clone(), context.attempts.begin());
        spawn(async move {
            // One more sweep serves all requests that arrive in the meantime.
            let mut served = 1;
            while served > 0 {
                // After a failure, a later sweep deletes the records.
                let _ = sweep(&store).await;
                served = store.sweeps_due.fetch_sub(served, SeqCst) - served;
            }
            drop(in_progress);
        });
    }
}

async fn sweep(store: &Store) -> Result<(), Error> {
    let (mut unused, mut cursor) = (Vec::new(), String::new());
    while unused.len() < 2 * kept() {
        let names = store.backend.names(cursor, page_size()).await?;
        let Some(last) = names.last() else { break };
        cursor = last.clone();
        let records = store.current(&names).await?;
        unused.extend(
            names.into_iter().zip(records).filter(|(_, it)| !it.is_used() && !it.is_empty()),
        );
    }
    unused.sort_by_key(|(_, record)| record.version);
    unused.truncate(unused.len().saturating_sub(kept()));
    let (names, records): (Vec<_>, Vec<_>) = unused.into_iter().unzip();
    let size = if store.backend.supports_transactions() { NAMES_MAX } else { 1 };
    for (names, records) in names.chunks(size).zip(records.chunks(size)) {
        store.write(names, records, &mut vec![Record::default(); names.len()]).await?;
    }
    Ok(())
}
