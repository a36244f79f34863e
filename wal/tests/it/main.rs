//! Integration tests that check the log against a model, on a simulated faulty disk and on the real file system.

#![allow(clippy::print_stdout)]

mod crash;
mod damage;
mod model;
#[cfg(feature = "mutants")]
mod mutants;
mod page_cache;
mod real;
mod refuse;
mod space;

use wal::Options;

const FIRST: &str = "segment-00000000000000000001";
const SECOND: &str = "segment-00000000000000000002";
const THIRD: &str = "segment-00000000000000000003";

/// Runs a scenario without a planted bug, and panics if it fails.
#[track_caller]
fn check(scenario: fn(Options) -> anyhow::Result<()>) {
    if let Err(error) = scenario(small()) {
        panic!("{error:#}");
    }
}

/// Returns options with segments so small that a few records fill a segment.
fn small() -> Options {
    Options::default().segment_bytes(4096).prepare_bytes(1024)
}

#[cfg(feature = "mutants")]
type Scenario = (&'static str, fn(Options) -> anyhow::Result<()>);

/// The scenarios that are run against each planted bug.
#[cfg(feature = "mutants")]
const SCENARIOS: [Scenario; 13] = [
    ("failed sync", page_cache::a_failed_sync_poisons),
    ("page cache", page_cache::cached_data_is_rewritten),
    ("lock", refuse::a_second_owner),
    ("missing segments", refuse::missing_segments),
    ("head", model::the_head_outlives_compaction),
    ("numbers", model::sequence_numbers_continue),
    ("compaction", model::compaction_keeps_needed_segments),
    ("middle", damage::durable_damage_is_rejected),
    ("torn", damage::torn_tail_is_truncated),
    ("recycled", damage::stale_frames_are_ignored),
    ("flips", damage::every_flipped_bit),
    ("crashes", crash::at_every_operation),
    ("random", model::random_runs),
];
