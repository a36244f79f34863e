//! The calls of the application.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::call::Call;
use cluster::{NodeId, Rng, Role};
use platform::fs;
use raft::backup::Reader;
use raft::service::WatchError;
use raft::{CallError, Client, Handle, ReadLevel};

use super::history::History;
use super::list::AnyList;
use crate::site::SECOND;

/// The path of the latest backup.
pub(super) const BACKUP: &str = "/backup";

/// Starts a few random calls to one of `groups`.
pub(super) fn start_some<S: AnyList>(
    history: &Arc<History>,
    groups: &[Handle<S>],
    rng: &mut Rng,
) -> Vec<Call<()>> {
    // The first group is the busiest, so the old records of the others stay in the shared journal.
    let group = rng.index(groups.len()).min(rng.index(groups.len()));
    (0..1 << rng.below(3)).map(|_| start(history, group, &groups[group], rng)).collect()
}

/// Starts a random call, which checks its own result.
fn start<S: AnyList>(
    history: &Arc<History>,
    group: usize,
    handle: &Handle<S>,
    rng: &mut Rng,
) -> Call<()> {
    let handle = handle.with_timeout(rng.span(SECOND / 100..=2 * SECOND));
    let call = start_kind(history, group, &handle, rng.below(32), rng);
    Call::run(async move { drop(call.await) })
}

/// Starts a transfer if `kind` is 0, a read below 8, a write without a session below 12, and otherwise a write.
fn start_kind<S: AnyList>(
    history: &Arc<History>,
    group: usize,
    handle: &Handle<S>,
    kind: u64,
    rng: &mut Rng,
) -> Call<Result<(), CallError>> {
    let (history, floor) = (Arc::clone(history), history.length(group));
    let (number, node) = (rng.next(), handle.members()[rng.index(handle.members().len())]);
    let (read, floor) = match kind {
        0 => {
            let transfer = handle.transfer(Some(node));
            return Call::run(async move { transfer.await.map(drop) });
        }
        1 | 2 => (handle.read(()), floor),
        3 | 4 => (handle.read_at(ReadLevel::Lease, ()), floor),
        5 | 6 => (handle.read_from(node, ReadLevel::Follower, ()), floor),
        7 => (handle.read_from(node, ReadLevel::Local, ()), 0),
        _ => {
            let write =
                if kind < 12 { handle.write_sessionless(number) } else { handle.write(number) };
            return Call::run(async move {
                let written = write.await;
                match &written {
                    Ok(position) => {
                        history.check_length(*position, floor);
                        history.place(number, Some((group, *position)));
                    }
                    Err(error) if error.is_without_effect() => history.place(number, None),
                    Err(_) => {}
                }
                written.map(drop)
            });
        }
    };
    Call::run(async move { read.await.map(|list| history.read(group, &list, floor)) })
}

/// Appends a number to a healthy group, and returns the new length.
pub(super) fn write<S: AnyList>(
    history: &History,
    group: usize,
    handle: &Handle<S>,
) -> anyhow::Result<usize> {
    let (number, floor) = (platform::random(), history.length(group));
    let position = handle.write(number).wait().context("cannot write")?;
    history.check_length(position, floor);
    history.place(number, Some((group, position)));
    Ok(position + 1)
}

/// Checks that each of the healthy `groups` serves every kind of read and write, and that every node has all numbers.
pub(super) fn audit<S: AnyList>(
    history: &Arc<History>,
    groups: &[Handle<S>],
) -> anyhow::Result<()> {
    let mut rng = Rng::from_seed(platform::random());
    for (group, handle) in groups.iter().enumerate() {
        let length = write(history, group, handle)?;
        for &node in handle.members() {
            let list = handle.read_from(node, ReadLevel::Follower, ()).wait();
            history.read(group, &list.with_context(|| format!("cannot read from {node}"))?, length);
        }
        for kind in [2, 4, 7, 8, 9] {
            let call = start_kind(history, group, handle, kind, &mut rng);
            call.wait().with_context(|| format!("a call of the kind {kind} fails"))?;
        }
        handle.members().iter().try_for_each(|&node| check_status(handle, node))?;
    }
    Ok(())
}

/// Checks that the status of a healthy `node` is consistent, and that only a leader lists the other nodes as followers.
fn check_status<S: AnyList>(handle: &Handle<S>, node: NodeId) -> anyhow::Result<()> {
    let status = handle.status(node).wait().with_context(|| format!("{node} has no status"))?;
    let leads = status.role == Role::Leader;
    let others = handle.members().iter().copied().filter(|&it| leads && it != node);
    ensure!(
        status.node == node
            && leads == (status.leader == Some(node))
            && [status.snapshot, status.applied, status.commit, status.last].is_sorted()
            && status.followers.iter().map(|it| it.node).eq(others)
            && status.followers.iter().all(|it| it.matched <= status.last),
        "{node} reports {status:?}"
    );
    Ok(())
}

/// Checks that a watch from the index of a read begins with the next write. The group must be healthy and idle.
pub(super) fn audit_watch<S: AnyList>(history: &History, client: &Client<S>) -> anyhow::Result<()> {
    let floor = history.length(0);
    let (index, list) = client.read_indexed(()).wait().context("cannot read with an index")?;
    history.read(0, &list, floor);
    let mut watch = client.watch(index);
    let mut next = Call::run(async move { watch.next().await });
    // A watch that has not reached a node yet may fall behind a snapshot of the write.
    ensure!(next.wait_for(SECOND / 4).is_none(), "a watch returns without a write");
    write(history, 0, client)?;
    let next = next.wait_for(5 * SECOND);
    history.place(next.context("a watch misses a write")??.command, Some((0, list.len())));
    Ok(())
}

/// Starts more reads at once than the healthy `handle` allows. It must refuse the surplus, and then accept calls again.
pub(super) fn overload<S: AnyList>(
    history: &History,
    handle: &Handle<S>,
    max: usize,
) -> anyhow::Result<()> {
    // No other thread runs before this one waits.
    let mut calls = Vec::from_iter((0..max + 2).map(|_| handle.read(())));
    let refused = calls.iter_mut().map(|it| it.wait_for(Duration::ZERO));
    let refused = Vec::from_iter(
        (0..).zip(refused).filter(|it| it.1 == Some(Err(CallError::Overloaded))).map(|it| it.0),
    );
    ensure!(refused == [max, max + 1], "with a limit of {max}, the calls {refused:?} are refused");
    drop(calls);
    write(history, 0, handle).map(drop)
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

/// Saves a durable machine as [`BACKUP`], and checks that the file has all numbers.
pub(super) fn back_up<S: AnyList>(history: &History, client: &Client<S>) -> anyhow::Result<()> {
    let (floor, path, mut state) = (history.length(0), Path::new(BACKUP), Vec::new());
    if fs::exists(path)? {
        fs::remove_file(path)?;
    }
    fs::create_atomically(path, "backup", |file| client.backup(file))?;
    Reader::open(path, raft::durable::BACKUP_KIND)?.read_to_end(&mut state)?;
    history.read(0, &postcard::from_bytes::<Vec<u64>>(&state)?, floor);
    Ok(())
}
