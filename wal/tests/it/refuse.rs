//! Tests of the conditions under which opening a log fails, and of the error messages.

use anyhow::{Result, ensure};
use wal::{OpenError, Options, OptionsError, Restart};

use crate::world::{Step, World, read};
use crate::{check, small};

const FIRST: &str = "segment-00000000000000000001";
const SECOND: &str = "segment-00000000000000000002";
const THIRD: &str = "segment-00000000000000000003";

/// Creates and closes a log of three segments with one record each.
fn three(options: &Options) -> Result<World> {
    let mut world = World::new(7, options.clone())?;
    for step in [Step::Append(64), Step::RollOver, Step::Append(64), Step::RollOver] {
        world.step(step)?;
    }
    world.step(Step::Append(64))?;
    world.step(Step::Close)?;
    Ok(world)
}

/// Checks that opening the log fails without changing any file, and returns the error message.
fn refusal(world: &World) -> Result<String> {
    let files = || {
        let names = world.directory.names().into_iter();
        names.map(|name| (world.directory.contents(&name), name)).collect::<Vec<_>>()
    };
    let before = files();
    let Err(error) = read(&world.directory, &world.options) else { anyhow::bail!("no error") };
    ensure!(before == files(), "something was changed");
    Ok(error.to_string())
}

#[test]
fn a_second_owner_is_rejected() {
    check(a_second_owner);
}

pub(crate) fn a_second_owner(options: Options) -> Result<()> {
    let mut world = World::new(0, options)?;
    world.step(Step::Append(10))?;
    let second = read(&world.directory, &world.options);
    ensure!(matches!(second, Err(OpenError::Locked { .. })), "the second is refused");
    world.wal = None;
    ensure!(read(&world.directory, &world.options).is_ok(), "the lock is released");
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
        let told = refusal(&world)?;
        ensure!(told.starts_with(says), "{told}");
    }
    // A missing oldest segment is detected, both before and after a compaction.
    let world = three(&options)?;
    world.directory.take(FIRST);
    ensure!(refusal(&world)?.contains("is missing, expected it as the oldest"), "wrong error");
    let mut world = three(&options)?;
    for step in [Step::RollOver, Step::Compact(2), Step::Close] {
        world.step(step)?;
    }
    world.directory.take(SECOND);
    let told = refusal(&world)?;
    ensure!(told.contains("is missing, expected it as the oldest"), "{told}");
    Ok(())
}

#[test]
fn swapped_segments_are_rejected() {
    let world = three(&small()).expect("a log");
    let (first, second) = (world.directory.contents(FIRST), world.directory.contents(SECOND));
    world.directory.put(FIRST, &second.expect("the file exists"));
    world.directory.put(SECOND, &first.expect("the file exists"));
    let told = refusal(&world).expect("the open fails");
    assert!(told.contains(FIRST) && told.contains("for segment 2, expected 1"), "{told}");
}

#[test]
fn a_segment_of_another_log_is_rejected() {
    let (world, other) = (three(&small()).expect("a log"), World::new(8, small()));
    let mut other = other.expect("a world");
    for step in [Step::Append(64), Step::RollOver, Step::Append(64), Step::Close] {
        other.step(step).expect("the step succeeds");
    }
    world.directory.put(SECOND, &other.directory.contents(SECOND).expect("the file exists"));
    let told = refusal(&world).expect("the open fails");
    assert!(told.contains(SECOND) && told.contains("belongs to another log"), "{told}");
}

#[test]
fn foreign_files_and_malformed_names_are_rejected() {
    for name in
        ["notes.txt", "segment-1", "segment-00000000000000000000", "segment-0000000000000000000x"]
    {
        let world = three(&small()).expect("a log");
        world.directory.put(name, b"hello");
        let told = refusal(&world).expect("the open fails");
        assert!(told.starts_with(name) && told.contains("is not a log file"), "{told}");
    }
}

#[test]
fn another_format_version_is_rejected() {
    for name in [FIRST, THIRD] {
        let world = three(&small()).expect("a log");
        let mut bytes = world.directory.contents(name).expect("the file exists");
        bytes[16] = 2;
        world.directory.put(name, &bytes);
        let told = refusal(&world).expect("the open fails");
        assert_eq!(told, format!("{name} has format version 2, expected 1"));
    }
}

#[test]
fn an_empty_or_short_segment_is_rejected() {
    for (name, len) in [(FIRST, 0), (SECOND, 0), (THIRD, 0), (FIRST, 95), (THIRD, 50), (THIRD, 100)]
    {
        let world = three(&small()).expect("a log");
        let bytes = world.directory.contents(name).expect("the file exists");
        world.directory.put(name, &bytes[..len]);
        let told = refusal(&world).expect("the open fails");
        assert!(told.starts_with(&format!("{name} is corrupt at byte")), "{told}");
    }
}

#[test]
fn an_unfinished_segment_and_garbage_in_spares_are_harmless() {
    let mut world = three(&small()).expect("a log");
    world.directory.put("next.tmp", b"half");
    world.directory.put("spare-00000000000000000001", b"whatever");
    for step in [Step::Reopen, Step::Append(64), Step::RollOver, Step::Append(4000), Step::Sync] {
        world.step(step).expect("the step succeeds");
    }
    world.step(Step::Crash(Restart::Power)).expect("the step succeeds");
}

#[test]
fn a_missing_log_is_an_error_if_creation_is_disabled() {
    let world = World::new(0, small().create(false)).expect("a world");
    assert!(matches!(read(&world.directory, &world.options), Err(OpenError::Missing)));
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
    ];
    for (field, options) in cases {
        let world = World::new(0, options).expect("a world");
        let refused = read(&world.directory, &world.options);
        let named = matches!(refused, Err(OpenError::Options(OptionsError { field: it, .. })) if it == field);
        assert!(named, "{field}");
    }
}
