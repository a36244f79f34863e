//! The `backup` command.

mod format;
pub(crate) mod restore;

use std::io::{BufWriter, Write};
use std::time::Duration;

use anyhow::Context;
use cluster::cli::{BackupTarget, ClusterArgs};
use quorum::{Call, Key, Keyspace, Read, Store, StoreError};

use self::format::Writer;
use crate::program::client_commands::{store_of_all_nodes, values};
use crate::program::in_flight::InFlight;
use crate::program::keyspace::KeyspaceArg;
use crate::program::window;

/// Returns the maximum number of keys in flight.
fn keys_in_flight() -> usize {
    platform::limit("backup window", 256, 2..=32)
}

/// The maximum number of attempts per request.
const TRIES: u32 = 5;
/// The pause before the first retry. It doubles each time, so that a congested link can drain.
const PAUSE: Duration = Duration::from_millis(100);

/// Back up all keys to a file while the store is running.
///
/// The backup is not a point-in-time snapshot: each key is read at the store's R at some moment during the backup. The
/// file consists of Redis commands, so `redis-cli --pipe` can also load it.
#[derive(clap::Args)]
#[command(mut_arg("keyspace", |arg| arg.help("Back up only this keyspace instead of all keyspaces")))]
pub(crate) struct Backup {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    only: KeyspaceArg,
    #[command(flatten)]
    target: BackupTarget,
}

impl Backup {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (store, target) = (store_of_all_nodes(&self.cluster)?, &self.target);
        let count = target.write(|to| self.write(&store, to)).with_context(|| target.failure())?;
        Ok(target.report(format_args!("{count} keys"))?)
    }

    /// Writes the backup to `file`. Returns the number of keys.
    fn write(&self, store: &Store, file: &mut dyn Write) -> anyhow::Result<u64> {
        let mut writer = Writer::new(BufWriter::new(file));
        let window = window::of_store(store).min(keys_in_flight());
        for (index, &keyspace) in Keyspace::ALL.iter().enumerate() {
            if self.only.named().is_none_or(|only| only == keyspace) {
                writer.select(index)?;
                write_keyspace(store, keyspace, window, &mut writer)?;
            }
        }
        Ok(writer.finish()?)
    }
}

/// Writes all keys of `keyspace` to the backup, with up to `window` reads in flight.
fn write_keyspace(
    store: &Store,
    keyspace: Keyspace,
    window: usize,
    writer: &mut Writer<impl Write>,
) -> anyhow::Result<()> {
    let prefix = keyspace.key("");
    let mut after = None;
    // The size of a value is unknown until it is read, so only the window limits the bytes in flight.
    let mut asked = InFlight::new(window, usize::MAX);
    let mut take = |(key, call): (Key, Call<Read>)| -> anyhow::Result<()> {
        let read = again(call, || store.get(key.clone()));
        let read = read.with_context(|| format!("cannot read {key}"))?;
        let values = values(&key, read.value)?;
        if !values.is_empty() {
            writer.key(&key, &values)?;
        }
        Ok(())
    };
    loop {
        let page = again(store.keys(prefix.clone(), after.clone()), || {
            store.keys(prefix.clone(), after.clone())
        });
        let page = page.context(if prefix.is_cell() {
            "cannot list the CAS registers, which need a majority; `--keyspace` saves another keyspace without them"
        } else {
            "cannot list the keys"
        })?;
        for key in page.keys {
            asked.make_room(&mut take)?;
            asked.push((key.clone(), store.get(key)), 0);
        }
        after = page.next;
        if after.is_none() {
            return asked.into_requests().try_for_each(&mut take);
        }
    }
}

/// Waits for `call`. If the call fails, retries with `ask`, for up to `TRIES` attempts in total.
fn again<T>(call: Call<T>, ask: impl Fn() -> Call<T>) -> Result<T, StoreError> {
    let mut outcome = call.wait();
    for retry in 0..TRIES - 1 {
        if outcome.is_ok() {
            break;
        }
        platform::thread::sleep(PAUSE * (1 << retry));
        outcome = ask().wait();
    }
    outcome
}
