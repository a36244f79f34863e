//! Tests of failed syncs and their effect on the page cache.

use anyhow::{Result, ensure};
use wal::{AppendError, Options, Restart, SyncError, Trouble};
use wal_model::Step::{Append, RollOver, Sync};
use wal_model::World;

use crate::{SECOND, check, small};

#[test]
fn a_failed_sync_poisons_the_log() {
    check(a_failed_sync_poisons);
}

/// Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.
pub(crate) fn a_failed_sync_poisons(options: Options) -> Result<()> {
    for operation in 1..=2 {
        let mut world = World::new(operation, options.clone());
        world.run(&[Append(100), Sync, Append(100)])?;
        world.directory.trouble_at(world.directory.operations() + operation, Trouble::Error);
        let wal = world.wal.as_mut().expect("the log is open");
        ensure!(matches!(wal.sync(), Err(SyncError::Io { .. })), "the sync fails");
        ensure!(matches!(wal.sync(), Err(SyncError::Poisoned(_))), "the sync is not retried");
        ensure!(matches!(wal.append(b"x"), Err(AppendError::Poisoned(_))), "append fails");
        ensure!(matches!(wal.set_head(b"x"), Err(AppendError::Poisoned(_))), "set_head fails");
        ensure!(matches!(wal.roll_over(), Err(SyncError::Poisoned(_))), "roll_over fails");
        ensure!(wal.durable().get() == 1, "only the first is durable");
    }
    Ok(())
}

#[test]
fn recovery_rewrites_data_that_is_only_in_the_page_cache() {
    check(cached_data_is_rewritten);
}

/// After a failed sync, the page cache holds data that is marked clean but is not on the disk. Recovery must rewrite
/// that data before treating it as durable.
pub(crate) fn cached_data_is_rewritten(options: Options) -> Result<()> {
    for seed in 0..20 {
        let mut world = World::new(seed, options.clone());
        world.run(&[Append(100), Sync, Append(600), Append(700)])?;
        // Fail the third operation: the sync, which follows the preallocation and the write.
        world.directory.trouble_at(world.directory.operations() + 3, Trouble::Error);
        let failed = world.step(Sync).is_err();
        ensure!(failed, "the sync fails");
        world.crash(Restart::Process);
        world.open()?;
        world.crash(Restart::Power);
        world.open()?;
    }
    Ok(())
}

/// The seal of the previous segment must be rewritten too, because it is the only way to detect a missing last segment.
#[test]
fn recovery_rewrites_an_end_of_segment_marker_found_only_in_the_page_cache() {
    let mut tried = 0;
    for number in 1..20 {
        let mut world = World::new(number, small().segment_bytes(1 << 20));
        world.run(&[Append(100), Sync]).expect("the steps succeed");
        world.directory.trouble_at(world.directory.operations() + number, Trouble::Error);
        if world.step(RollOver).is_ok() {
            continue;
        }
        world.crash(Restart::Process);
        world.run(&[Append(100), Sync]).expect("the steps succeed");
        world.crash(Restart::Power);
        if world.directory.contents(SECOND).is_some() {
            world.directory.take(SECOND);
            assert!(world.read().is_err(), "failed at {number}");
            tried += 1;
        }
    }
    assert!(tried > 1, "faults must hit the seal's write and its sync: {tried}");
}
