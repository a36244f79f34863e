//! Tests that compare the log with a model.

use anyhow::{Result, ensure};
use proptest::prelude::*;
use wal::{Options, Restart, Sequence};
use wal_model::Step::{Append, Close, Compact, Crash, Head, Reopen, RollOver, Sync};
use wal_model::{Step, World};

use crate::{FIRST, check, small};

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0usize..700).prop_map(Append),
        1 => (3000usize..9000).prop_map(Append),
        2 => (0usize..60).prop_map(Head),
        6 => Just(Sync),
        2 => (0u64..12).prop_map(Compact),
        1 => Just(RollOver),
        1 => Just(Close),
        1 => Just(Reopen),
        1 => Just(Crash(Restart::Process)),
        2 => Just(Crash(Restart::Power)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..Default::default() })]

    #[test]
    fn recovery_returns_a_prefix_that_includes_all_synced_records(
        seed in any::<u32>(),
        align in prop_oneof![Just(8u32), Just(512)],
        prepare in prop_oneof![Just(0u64), Just(1024), Just(1 << 20)],
        segment in prop_oneof![Just(4096u64), Just(16 << 10)],
        steps in prop::collection::vec(any_step(), 1..60),
    ) {
        let options = small().align(align).prepare_bytes(prepare).segment_bytes(segment);
        let mut world = World::new(u64::from(seed), options);
        for &step in &steps {
            world.step(step).map_err(|error| TestCaseError::fail(format!("{step:?}: {error:#}")))?;
        }
    }
}

#[test]
fn random_operation_sequences_match_the_reference_model() {
    check(random_runs);
}

/// Runs pseudo-random steps for many seeds (the number is set by `WAL_RUNS`). This is fast enough to run for every
/// planted bug.
pub(crate) fn random_runs(options: Options) -> Result<()> {
    let runs = std::env::var("WAL_RUNS").ok().and_then(|it| it.parse().ok()).unwrap_or(150);
    for seed in 0..runs {
        // Vary the segment size, so that a reopened segment is sometimes full and sometimes has room.
        let options = options.clone().segment_bytes(4096 << (seed % 3));
        let mut world = World::new(seed, options);
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        for _ in 0..60 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let size = (state >> 32) as usize % 900;
            world.step(match state % 16 {
                0..6 => Append(size),
                6 => Head(size % 50),
                7..11 => Sync,
                11 => Compact(size as u64 % 9),
                12 => RollOver,
                13 => Reopen,
                14 => Crash(Restart::Power),
                _ => Crash(Restart::Process),
            })?;
        }
    }
    Ok(())
}

#[test]
fn head_metadata_survives_compaction() {
    check(the_head_outlives_compaction);
}

pub(crate) fn the_head_outlives_compaction(options: Options) -> Result<()> {
    let mut world = World::new(1, options);
    world.run(&[Head(40), Append(100), Sync, RollOver, Append(100)])?;
    world.run(&[Sync, RollOver, Compact(0), Crash(Restart::Power)])?;
    let wal = world.wal.as_ref().expect("the log is open");
    ensure!(wal.head().is_some_and(|it| it.len() == 40), "the head is there");
    ensure!(wal.segments() == 1, "all but the last segment are gone");
    Ok(())
}

#[test]
fn sequence_numbers_continue_after_reopening() {
    check(sequence_numbers_continue);
}

pub(crate) fn sequence_numbers_continue(options: Options) -> Result<()> {
    let mut world = World::new(2, options);
    world.run(&[Append(9), Sync, Reopen, Append(9), Close].repeat(5))?;
    // An unsynced record was never reported durable, so its sequence number may be reused.
    world.run(&[Append(9), Reopen, Append(9)])
}

#[test]
fn compaction_keeps_exactly_the_needed_segments() {
    check(compaction_keeps_needed_segments);
}

pub(crate) fn compaction_keeps_needed_segments(options: Options) -> Result<()> {
    for keep in 0..8 {
        let mut world = World::new(keep, options.clone());
        world.run(&[Append(500), Append(500), Sync, RollOver].repeat(6))?;
        world.run(&[Append(8), Sync, Compact(keep), Reopen])?;
        let first = world.wal.as_ref().map(|wal| wal.first_kept());
        let due = 13 - keep.saturating_sub(1).next_multiple_of(2);
        ensure!(first == Some(Sequence::new(due)), "{first:?} is first, expected r{due}");
    }
    Ok(())
}

#[test]
fn repeated_reopening_does_not_change_the_segment() {
    let mut world = World::after(3, small(), &[Append(10), Close, Reopen]).expect("a log");
    let before = world.directory.contents(FIRST);
    world.run(&[Reopen, Close, Reopen, Reopen, Close]).expect("the steps succeed");
    assert!(before == world.directory.contents(FIRST), "something was written");
}
