//! The calls of the application.

use std::io::Read;
use std::sync::Arc;

use anyhow::Context;
use cluster::Rng;
use cluster::call::Call;
use raft::backup::Reader;
use raft::service::WatchError;
use raft::{Client, Handle, ReadLevel};

use super::history::History;
use super::list::AnyList;
use crate::site::SECOND;

/// Starts a random call, which checks its own result.
pub(super) fn start<S: AnyList>(
    history: &Arc<History>,
    group: usize,
    handle: &Handle<S>,
    rng: &mut Rng,
) -> Call<()> {
    let (history, floor) = (Arc::clone(history), history.length(group));
    let handle = handle.with_timeout(rng.span(SECOND / 100..=2 * SECOND));
    let (number, node) = (rng.next(), handle.members()[rng.index(handle.members().len())]);
    let (read, floor) = match rng.below(32) {
        0 => {
            let transfer = handle.transfer(Some(node));
            return Call::run(async move { drop(transfer.await) });
        }
        1 | 2 => (handle.read(()), floor),
        3 | 4 => (handle.read_at(ReadLevel::Lease, ()), floor),
        5 | 6 => (handle.read_from(node, ReadLevel::Follower, ()), floor),
        7 => (handle.read_from(node, ReadLevel::Local, ()), 0),
        kind => {
            let write =
                if kind < 12 { handle.write_sessionless(number) } else { handle.write(number) };
            return Call::run(async move {
                match write.await {
                    Ok(position) => {
                        history.check_length(position, floor);
                        history.place(number, Some((group, position)));
                    }
                    Err(error) if error.is_without_effect() => history.place(number, None),
                    Err(_) => {}
                }
            });
        }
    };
    Call::run(async move { read.await.iter().for_each(|list| history.read(group, list, floor)) })
}

/// Checks that a healthy group accepts a write, and that every node then has all numbers.
pub(super) fn audit<S: AnyList>(
    history: &History,
    group: usize,
    handle: &Handle<S>,
) -> anyhow::Result<()> {
    let (number, floor) = (platform::random(), history.length(group));
    let position = handle.write(number).wait().context("cannot write")?;
    history.check_length(position, floor);
    history.place(number, Some((group, position)));
    for &node in handle.members() {
        let list = handle.read_from(node, ReadLevel::Follower, ()).wait();
        history.read(
            group,
            &list.with_context(|| format!("cannot read from {node}"))?,
            position + 1,
        );
    }
    Ok(())
}

/// Follows the list with a watch, and reads it again whenever the watch has fallen behind.
pub(super) async fn follow<S: AnyList>(history: Arc<History>, client: Client<S>) {
    loop {
        let floor = history.length(0);
        let Ok((index, list)) = client.read_indexed(()).await else { return };
        history.read(0, &list, floor);
        let (mut watch, mut position) = (client.watch(index), list.len());
        loop {
            match watch.next().await {
                Ok(applied) => history.place(applied.command, Some((0, position))),
                Err(WatchError::Lagged { .. }) => break,
                Err(_) => return,
            }
            position += 1;
            if position % 8 == 0 {
                watch = client.watch(watch.position());
            }
        }
    }
}

/// Checks that a backup of a durable machine has all numbers.
pub(super) fn back_up<S: AnyList>(history: &History, client: &Client<S>) -> anyhow::Result<()> {
    let (floor, mut file, mut state) = (history.length(0), Vec::new(), Vec::new());
    client.backup(&mut file)?;
    Reader::new(&file[..], raft::durable::BACKUP_KIND)?.read_to_end(&mut state)?;
    history.read(0, &postcard::from_bytes::<Vec<u64>>(&state)?, floor);
    Ok(())
}
