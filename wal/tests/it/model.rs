//! Tests that compare the log with a model.

use anyhow::{Result, ensure};
use proptest::prelude::*;
use wal::{Options, Restart, Sequence};

use crate::world::{Step, World};
use crate::{check, small};

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0usize..700).prop_map(Step::Append),
        1 => (3000usize..9000).prop_map(Step::Append),
        2 => (0usize..60).prop_map(Step::Head),
        6 => Just(Step::Sync),
        2 => (0u64..12).prop_map(Step::Compact),
        1 => Just(Step::RollOver),
        1 => Just(Step::Close),
        1 => Just(Step::Reopen),
        1 => Just(Step::Crash(Restart::Process)),
        2 => Just(Step::Crash(Restart::Power)),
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
        let mut world = World::new(u64::from(seed), options).expect("a world");
        for &step in &steps {
            world.step(step).map_err(|error| TestCaseError::fail(format!("{step:?}: {error:#}")))?;
        }
    }
}

#[test]
fn random_runs_match_the_model() {
    check(random_runs);
}

/// Runs pseudo-random steps for many seeds (the number is set by `WAL_RUNS`). This is fast enough to run for every
/// planted bug.
pub(crate) fn random_runs(options: Options) -> Result<()> {
    let runs = std::env::var("WAL_RUNS").ok().and_then(|it| it.parse().ok()).unwrap_or(150);
    for seed in 0..runs {
        // Vary the segment size, so that a reopened segment is sometimes full and sometimes has room.
        let options = options.clone().segment_bytes(4096 << (seed % 3));
        let mut world = World::new(seed, options)?;
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        for _ in 0..60 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let size = (state >> 32) as usize % 900;
            world.step(match state % 16 {
                0..6 => Step::Append(size),
                6 => Step::Head(size % 50),
                7..11 => Step::Sync,
                11 => Step::Compact(size as u64 % 9),
                12 => Step::RollOver,
                13 => Step::Reopen,
                14 => Step::Crash(Restart::Power),
                _ => Step::Crash(Restart::Process),
            })?;
        }
    }
    Ok(())
}

#[test]
fn the_head_survives_compaction() {
    check(the_head_outlives_compaction);
}

pub(crate) fn the_head_outlives_compaction(options: Options) -> Result<()> {
    let mut world = World::new(1, options)?;
    for step in [Step::Head(40), Step::Append(100), Step::Sync, Step::RollOver, Step::Append(100)] {
        world.step(step)?;
    }
    for step in [Step::Sync, Step::RollOver, Step::Compact(0), Step::Crash(Restart::Power)] {
        world.step(step)?;
    }
    let wal = world.wal.as_ref().expect("the log is open");
    ensure!(wal.head().is_some_and(|it| it.len() == 40), "the head is there");
    ensure!(wal.segments() == 1, "all but the last segment are gone");
    Ok(())
}

#[test]
fn sequence_numbers_continue_after_reopening() {
    check(numbers_go_on);
}

pub(crate) fn numbers_go_on(options: Options) -> Result<()> {
    let mut world = World::new(2, options)?;
    for _ in 0..5 {
        for step in [Step::Append(9), Step::Sync, Step::Reopen, Step::Append(9), Step::Close] {
            world.step(step)?;
        }
    }
    // An unsynced record was never reported durable, so its sequence number may be reused.
    world.step(Step::Append(9))?;
    world.step(Step::Reopen)?;
    world.step(Step::Append(9))
}

#[test]
fn compaction_keeps_exactly_the_needed_segments() {
    check(compaction_keeps_what_it_must);
}

pub(crate) fn compaction_keeps_what_it_must(options: Options) -> Result<()> {
    for keep in 0..8 {
        let mut world = World::new(keep, options.clone())?;
        for _ in 0..6 {
            for step in [Step::Append(500), Step::Append(500), Step::Sync, Step::RollOver] {
                world.step(step)?;
            }
        }
        for step in [Step::Append(8), Step::Sync, Step::Compact(keep), Step::Reopen] {
            world.step(step)?;
        }
        let first = world.wal.as_ref().map(|wal| wal.first_kept());
        let due = 13 - keep.saturating_sub(1).next_multiple_of(2);
        ensure!(first == Some(Sequence::new(due)), "{first:?} is first, expected r{due}");
    }
    Ok(())
}

#[test]
fn repeated_reopening_does_not_change_the_segment() {
    let mut world = World::new(3, small()).expect("a world");
    world.step(Step::Append(10)).expect("appended");
    world.step(Step::Close).expect("closed");
    world.step(Step::Reopen).expect("opened");
    let name = "segment-00000000000000000001";
    let before = world.directory.contents(name);
    for step in [Step::Reopen, Step::Close, Step::Reopen, Step::Reopen, Step::Close] {
        world.step(step).expect("the step succeeds");
    }
    assert!(before == world.directory.contents(name), "something was written");
}
