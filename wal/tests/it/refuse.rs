//! Tests of the conditions under which opening a log fails, and of the error messages.

use anyhow::{Result, ensure};
use wal::{OpenError, Options, OptionsError, Restart};
use wal_model::Step::{Append, Close, Compact, Crash, Reopen, RollOver, Sync};
use wal_model::{World, edit};

use crate::{FIRST, SECOND, THIRD, check, small};

/// Creates and closes a log of three segments with one record each.
fn three(options: &Options) -> Result<World> {
    let mut world = World::new(7, options.clone());
    world.run(&[Append(64), RollOver, Append(64), RollOver, Append(64), Close])?;
    Ok(world)
}

/// Checks that opening the log fails without changing any file, and returns the error message.
fn refusal(world: &World) -> Result<String> {
    let files = || {
        let names = world.directory.names().into_iter();
        names.map(|name| (world.directory.contents(&name), name)).collect::<Vec<_>>()
    };
    let before = files();
    let Err(error) = world.read() else { anyhow::bail!("no error") };
    ensure!(before == files(), "something was changed");
    Ok(error.to_string())
}

#[test]
fn opening_a_log_that_is_already_open_is_rejected() {
    check(a_second_owner);
}

pub(crate) fn a_second_owner(options: Options) -> Result<()> {
    let mut world = World::new(0, options);
    world.step(Append(10))?;
    let second = world.read();
    ensure!(matches!(second, Err(OpenError::Locked { .. })), "the second is refused");
    world.wal = None;
    ensure!(world.read().is_ok(), "the lock is released");
    Ok(())
}

#[test]
fn missing_segments_are_detected() {
    check(missing_segments);
}

pub(crate) fn missing_segments(options: Options) -> Result<()> {
    for (name, says) in [
        (SECOND, "segment-00000000000000000002 is corrupt at byte 0: the file is missing"),
        (THIRD, "segment-00000000000000000003 is corrupt at byte 0: the file is missing"),
    ] {
        let world = three(&options)?;
        world.directory.take(name);
        let message = refusal(&world)?;
        ensure!(message.starts_with(says), "{message}");
    }
    // A missing oldest segment is detected, both before and after a compaction.
    let world = three(&options)?;
    world.directory.take(FIRST);
    ensure!(refusal(&world)?.contains("is missing, expected it as the oldest"), "wrong error");
    let mut world = three(&options)?;
    world.run(&[RollOver, Compact(2), Close])?;
    world.directory.take(SECOND);
    let message = refusal(&world)?;
    ensure!(message.contains("is missing, expected it as the oldest"), "{message}");
    Ok(())
}

#[test]
fn compacted_segments_that_a_copy_has_left_are_named() -> Result<()> {
    // The first pass of the copy sees an incomplete segment. The next one is either needed, or compacted too.
    for (kept, start) in [(2, SECOND), (1, THIRD)] {
        let mut world = World::after(7, small(), &[Append(64), Sync])?;
        let leftover = world.directory.contents(FIRST).expect("the file exists");
        world.run(&[
            Append(64),
            RollOver,
            Append(64),
            RollOver,
            Append(64),
            Compact(kept),
            Close,
        ])?;
        world.directory.put(FIRST, &leftover);
        let message = refusal(&world)?;
        assert!(
            message.contains(&format!("begins with {start}, so delete the older")),
            "{message}"
        );
        world.directory.take(FIRST);
        world.open()?;
    }
    let world = three(&small())?;
    world.directory.take(SECOND);
    assert!(!refusal(&world)?.contains("delete"));
    Ok(())
}

#[test]
fn swapped_segments_are_rejected() {
    let world = three(&small()).expect("a log");
    let (first, second) = (world.directory.contents(FIRST), world.directory.contents(SECOND));
    world.directory.put(FIRST, &second.expect("the file exists"));
    world.directory.put(SECOND, &first.expect("the file exists"));
    let message = refusal(&world).expect("the open fails");
    assert!(message.contains(FIRST) && message.contains("for segment 2, expected 1"), "{message}");
}

#[test]
fn a_segment_of_another_log_is_rejected() {
    let world = three(&small()).expect("a log");
    let mut other = World::new(8, small());
    other.run(&[Append(64), RollOver, Append(64), Close]).expect("the steps succeed");
    world.directory.put(SECOND, &other.directory.contents(SECOND).expect("the file exists"));
    let message = refusal(&world).expect("the open fails");
    assert!(message.contains(SECOND) && message.contains("belongs to another log"), "{message}");
}

#[test]
fn foreign_files_and_malformed_names_are_rejected() {
    for name in
        ["notes.txt", "segment-1", "segment-00000000000000000000", "segment-0000000000000000000x"]
    {
        let world = three(&small()).expect("a log");
        world.directory.put(name, b"hello");
        let message = refusal(&world).expect("the open fails");
        assert!(message.starts_with(name) && message.contains("is not a log file"), "{message}");
    }
}

#[test]
fn another_format_version_is_rejected() {
    for name in [FIRST, THIRD] {
        let world = three(&small()).expect("a log");
        edit(&world.directory, name, |bytes| bytes[16] = 2);
        let message = refusal(&world).expect("the open fails");
        assert_eq!(message, format!("{name} has format version 2, expected 1"));
    }
}

#[test]
fn an_empty_or_short_segment_is_rejected() {
    for (name, len) in [(FIRST, 0), (SECOND, 0), (THIRD, 0), (FIRST, 95), (THIRD, 50), (THIRD, 100)]
    {
        let world = three(&small()).expect("a log");
        edit(&world.directory, name, |bytes| bytes.truncate(len));
        let message = refusal(&world).expect("the open fails");
        assert!(message.starts_with(&format!("{name} is corrupt at byte")), "{message}");
    }
}

#[test]
fn log_opens_despite_an_unfinished_segment_and_garbage_in_spare_files() {
    let mut world = three(&small()).expect("a log");
    world.directory.put("next.tmp", b"half");
    world.directory.put("spare-00000000000000000001", b"whatever");
    world.run(&[Reopen, Append(64), RollOver, Append(4000), Sync]).expect("the steps succeed");
    world.step(Crash(Restart::Power)).expect("the step succeeds");
}

#[test]
fn a_missing_log_is_an_error_if_creation_is_disabled() {
    let world = World::new(0, small().create(false));
    assert!(matches!(world.read(), Err(OpenError::Missing)));
    assert!(!world.directory.names().iter().any(|name| name.starts_with("segment")));
}

#[test]
fn invalid_options_are_rejected() {
    let cases = [
        ("segment_bytes", small().segment_bytes(4095)),
        ("record_bytes_max", small().record_bytes_max(0)),
        ("batch_bytes_max", small().batch_bytes_max(16 << 20)),
        ("prepare_bytes", small().prepare_bytes(2 << 30)),
        ("align", small().align(24)),
        ("align", small().align(4)),
        ("align", small().align(8192)),
        ("segment_bytes", small().segment_bytes((4 << 30) + 1)),
        ("record_bytes_max", small().record_bytes_max((1 << 30) + 1)),
        ("batch_bytes_max", small().batch_bytes_max((16 << 20) + 3)),
        ("batch_bytes_max", small().batch_bytes_max((2 << 30) + 1)),
        ("batch_bytes_max", small().record_bytes_max(1).batch_bytes_max((64 << 10) - 1)),
        ("prepare_bytes", small().prepare_bytes((1 << 30) + 1)),
    ];
    for (field, options) in cases {
        let world = World::new(0, options);
        let refused = world.read();
        let named = matches!(refused, Err(OpenError::Options(OptionsError { field: it, .. })) if it == field);
        assert!(named, "{field}");
    }
}

#[test]
fn options_at_their_limits_are_accepted() {
    for options in [
        small().segment_bytes(4 << 30),
        small().prepare_bytes(1 << 30),
        small().batch_bytes_max((16 << 20) + 4),
        small().record_bytes_max(1).batch_bytes_max(64 << 10),
        small().record_bytes_max(1 << 30).batch_bytes_max(2 << 30),
    ] {
        World::new(0, options).read().expect("the options are valid");
    }
}
