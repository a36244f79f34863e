//! Tests of the disk space and the I/O that a log uses: preallocation, spares and reads.

use anyhow::Result;
use wal::{Options, Sequence, Trouble, segment_name};
use wal_model::Step::{Append, Close, Compact, Reopen, RollOver, Sync};
use wal_model::World;

use crate::{FIRST, SECOND, small};

/// Returns the lengths of the files whose names start with `prefix`.
fn lengths(world: &World, prefix: &str) -> Vec<usize> {
    let names = world.directory.names().into_iter().filter(|name| name.starts_with(prefix));
    names.filter_map(|name| Some(world.directory.contents(&name)?.len())).collect()
}

#[test]
fn segment_grows_by_the_preallocation_step_up_to_its_target_size() -> Result<()> {
    let mut world = World::new(0, small().segment_bytes(20_000).prepare_bytes(6_000).spares_max(0));
    let mut seen = Vec::new();
    for _ in 0..130 {
        world.run(&[Append(100), Sync])?;
        seen.extend(lengths(&world, FIRST));
    }
    seen.dedup();
    assert!(matches!(seen[..], [6_000, 12_001..12_200, 18_001..18_400, 20_000]), "{seen:?}");
    assert_eq!(lengths(&world, SECOND), [6_000]);

    let options = Options::default().prepare_bytes(5 << 20).spares_max(0);
    let world = World::after(0, options, &[Append(5 << 20), Sync])?;
    assert_eq!(lengths(&world, FIRST)[0] >> 10, 10 << 10);
    Ok(())
}

#[test]
fn batch_starts_a_segment_only_if_it_exceeds_the_target_size_or_a_spare_avoids_growth() -> Result<()>
{
    // With 1572 bytes, the second record and the space for two more frames end at byte 4096.
    for (target, spares, len, segments) in [
        (4096, 0, 1572, 1),
        (4096, 0, 1573, 2),
        (8192, 1, 1572, 1),
        (8192, 1, 1573, 2),
        (8192, 0, 1573, 1),
    ] {
        let options = small().segment_bytes(target).prepare_bytes(4096).spares_max(spares);
        let world = World::after(0, options, &[Append(2100), Sync, Append(len), Sync])?;
        assert_eq!(lengths(&world, "segment").len(), segments, "{target}, {spares}, {len}");
    }
    let oversized = World::after(0, small(), &[Append(9000), Sync])?;
    assert_eq!(lengths(&oversized, "segment").len(), 1);
    let steps = [RollOver, Compact(0), Append(100), Sync, Append(100), Sync];
    let growing = World::after(0, small().prepare_bytes(0), &steps)?;
    assert_eq!(lengths(&growing, "segment").len(), 1);
    Ok(())
}

#[test]
fn spare_of_the_target_size_is_created_once_half_of_the_file_is_used() -> Result<()> {
    // A record of 1820 bytes ends at byte 2048.
    for (step, max, len, spares) in
        [(4096, 2, 1820, 0), (4096, 2, 1821, 1), (4096, 0, 1821, 0), (0, 2, 1821, 0)]
    {
        let options = small().segment_bytes(300_001).prepare_bytes(step).spares_max(max);
        let world = World::after(0, options, &[Append(len), Sync])?;
        assert_eq!(lengths(&world, "spare"), vec![300_001; spares], "{step}, {max}, {len}");
    }
    let world = World::after(0, small(), &[RollOver, Compact(0), Append(500), Sync])?;
    assert_eq!(lengths(&world, "spare"), [1024], "the dropped segment suffices");
    Ok(())
}

#[test]
fn compaction_keeps_a_limited_number_of_spares_of_at_most_twice_the_target_size() -> Result<()> {
    let mut world = World::after(0, small().spares_max(3), &[Append(8), RollOver].repeat(6))?;
    world.run(&[Compact(1), Append(8)])?;
    let wal = world.wal.as_ref().expect("the log is open");
    assert_eq!((wal.needed_segments(), wal.segments()), (6..=7, 2));
    assert_eq!([wal.first_kept(), wal.durable(), wal.last()], [6, 6, 7].map(Sequence::new));
    assert_eq!((lengths(&world, "spare").len(), lengths(&world, &segment_name(5))), (3, vec![]));

    world.options = small().spares_max(1);
    world.directory.put("next.tmp", b"half");
    world.run(&[Close, Reopen])?;
    assert_eq!((lengths(&world, "spare").len(), lengths(&world, "next")), (1, vec![]));

    for (len, spares) in [(7836, vec![8192]), (7837, vec![])] {
        let world =
            World::after(0, small().prepare_bytes(0), &[Append(len), RollOver, Compact(0)])?;
        assert_eq!(lengths(&world, "spare"), spares);
    }
    Ok(())
}

#[test]
fn sync_compaction_and_close_of_an_unchanged_log_do_no_io() -> Result<()> {
    for end in [Sync, Close] {
        let mut world = World::after(0, small(), &[RollOver, Append(8), Compact(0), end, Reopen])?;
        let before = world.directory.operations();
        world.run(&[Sync, Compact(0), Close])?;
        assert_eq!(world.directory.operations(), before);
    }
    Ok(())
}

#[test]
fn recovery_does_not_read_the_file_again_for_each_batch() -> Result<()> {
    let options = small().segment_bytes(4 << 20).spares_max(0);
    let mut world = World::after(0, options, &[Append(50_000), Sync].repeat(40))?;
    world.step(Reopen)?;
    assert!(world.directory.bytes_read() < 3 * lengths(&world, FIRST)[0] as u64);
    Ok(())
}

#[test]
fn next_compaction_completes_a_background_removal_that_has_failed() -> Result<()> {
    let mut unnoticed = 0;
    for number in 1..20 {
        let mut world = World::after(0, small().spares_max(0), &[Append(8), RollOver].repeat(4))?;
        let before = world.directory.operations();
        world.directory.trouble_at(before + number, Trouble::Error);
        if world.run(&[Compact(0)]).is_ok() && world.directory.operations() >= before + number {
            unnoticed += 1;
            world.run(&[Append(8), RollOver, Compact(0)])?;
            assert_eq!(lengths(&world, "segment").len(), 1, "operation {number}");
        }
    }
    assert!(unnoticed >= 8, "each of the four removals and syncs can fail: {unnoticed}");
    Ok(())
}
