//! Tests that inject a fault into each file system operation in turn.

use anyhow::{Context as _, Result};
use wal::{Options, Restart, Trouble};
use wal_model::Step::{Append, Close, Compact, Crash, Head, Reopen, RollOver, Sync};
use wal_model::{Step, World};

use crate::{check, small};

/// Returns a workload that creates and recycles segments, compacts, closes and reopens the log.
fn script() -> Vec<Step> {
    let mut steps = Vec::new();
    for round in 0..9 {
        steps.extend([Append(300), Head(20), Append(700), Sync]);
        steps.extend([Append(900), Append(10), Sync]);
        match round % 3 {
            0 => steps.push(Compact(3)),
            1 => steps.push(RollOver),
            _ => steps.extend([Compact(2), Close, Reopen]),
        }
    }
    steps
}

/// Runs the script with the fault `trouble` at operation `number`. After the failure, simulates `restart` and
/// continues. Returns whether the run reached that operation.
fn run(
    options: &Options,
    (number, trouble, restart): (u64, Trouble, Restart),
    seed: u64,
) -> Result<bool> {
    let mut world = World::new(seed, options.clone());
    world.directory.trouble_at(number, trouble);
    let mut troubled = false;
    for step in script() {
        if let Err(error) = world.step(step) {
            if troubled {
                return Err(error);
            }
            troubled = true;
            world.crash(restart);
            // Check the log immediately, and again after a power loss.
            world.open().context("after the fault")?;
            world.run(&[Append(33), Sync])?;
            world.step(Crash(Restart::Power)).context("after the fault and a power loss")?;
        }
    }
    world.step(Crash(Restart::Power))?;
    Ok(world.directory.operations() >= number)
}

pub(crate) fn at_every_operation(options: Options) -> Result<()> {
    for trouble in [Trouble::Crash, Trouble::Error, Trouble::Full] {
        for restart in [Restart::Power, Restart::Process] {
            for number in 1.. {
                for seed in 0..6 {
                    let message = || format!("{trouble:?} at {number}, {restart:?}, seed {seed}");
                    if !run(&options, (number, trouble, restart), seed).with_context(message)? {
                        break;
                    }
                }
                if number > 200 {
                    break;
                }
            }
        }
    }
    Ok(())
}

#[test]
fn the_log_recovers_from_a_fault_at_any_operation() {
    check(at_every_operation);
}

#[test]
fn fault_injection_range_covers_every_io_operation_of_the_test_workload() {
    let within = run(&small(), (190, Trouble::Crash, Restart::Power), 0);
    assert!(!within.expect("the script runs"), "try more operations");
}

/// After a lost or misdirected write, the open must either fail or lose at most the last batch.
#[test]
fn a_lost_or_misdirected_write_is_detected_or_loses_only_the_last_batch() {
    let (mut refused, mut opened) = (0, 0);
    for trouble in [Trouble::Lost, Trouble::Misdirected] {
        for number in 1..150 {
            let mut world = World::new(number, small());
            world.directory.trouble_at(number, trouble);
            let done = script().into_iter().try_for_each(|step| match step {
                // Skip reopening. The open would fail here, or the model would have to know which records were lost.
                Close | Reopen => Ok(()),
                // Stop soon after the fault, or compaction drops the damaged segment before recovery reads it.
                _ if world.directory.operations() > number + 8 => Ok(()),
                step => world.step(step),
            });
            if done.is_err() {
                refused += 1;
                continue;
            }
            world.crash(Restart::Power);
            match world.open_losing(1) {
                Ok(_) => opened += 1,
                Err(error) => {
                    let message = format!("{error:#}");
                    assert!(
                        message.contains("opening: segment-"),
                        "{trouble:?} at {number}: {message}"
                    );
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 20 && opened > 20, "{refused} refused, {opened} opened");
}

/// The machine crashes a second time while the log is recovering from the first crash.
#[test]
fn recovery_survives_a_crash_at_any_operation() {
    let mut within = 0;
    for number in (1..120).step_by(2) {
        for again in 1..12 {
            let restart = if again % 2 == 0 { Restart::Power } else { Restart::Process };
            let mut world = World::new(number * 100 + again, small());
            world.directory.trouble_at(number, Trouble::Crash);
            let done = world.run(&script()).is_ok();
            assert!(!done, "the script has operation {number}");
            world.crash(restart);
            world.directory.trouble_at(world.directory.operations() + again, Trouble::Crash);
            let opened = world.open();
            within += u32::from(opened.is_err());
            world.crash(Restart::Power);
            let message = || format!("crashes at {number}, and at {again} of opening");
            world.open().with_context(message).expect("the log opens");
        }
    }
    assert!(within > 100, "{within} crashes within a recovery");
}

/// Durable records must remain readable, and compaction, which frees space, must still work.
#[test]
fn the_log_opens_and_compacts_on_a_disk_that_stays_full() {
    for prepare in [0, 1024] {
        let (mut stopped, mut continued) = (0, 0);
        // Skip the operations that create the first segment.
        for (number, seed) in (6..190).flat_map(|number| (0..4).map(move |seed| (number, seed))) {
            let message = || format!("{prepare} bytes ahead, full at {number}, seed {seed}");
            let mut world = World::new(seed, small().prepare_bytes(prepare));
            world.directory.trouble_at(number, Trouble::Full);
            stopped += u32::from(world.run(&script()).is_err());
            for restart in [Restart::Process, Restart::Power] {
                world.crash(restart);
                world.directory.leave_room(0);
                world.open().with_context(message).expect("the log opens");
            }
            for keep in [5, 2, 0] {
                world.step(Compact(keep)).with_context(message).expect("compaction succeeds");
            }
            let spare = world.directory.names().iter().any(|name| name.starts_with("spare-"));
            if prepare > 0 && spare {
                world.step(Append(100)).expect("append succeeds");
                world.step(Sync).with_context(message).expect("there is room");
                continued += 1;
            }
            world.step(Crash(Restart::Power)).with_context(message).expect("the log opens");
        }
        assert!(stopped > 100, "{stopped} stopped");
        assert!(continued > 100 || prepare == 0, "{continued} runs continued");
    }
}

/// Each compaction writes a mark, but the active segment reserves space for only a single mark.
#[test]
fn repeated_compactions_succeed_on_a_full_disk() {
    let mut world = World::new(0, small().prepare_bytes(0));
    world.run(&[Append(100), RollOver].repeat(8)).expect("the steps succeed");
    world.run(&[Append(100), Sync]).expect("the steps succeed");
    world.directory.leave_room(0);
    for keep in (0..8).rev() {
        world.step(Compact(keep)).with_context(|| format!("{keep} kept")).expect("no error");
    }
}

/// Varies the space that is left in the active segment when the disk fills up.
#[test]
fn appends_succeed_on_a_full_disk_while_a_preallocated_segment_is_ready() {
    for len in (2000..4000).step_by(4) {
        let mut world = World::after(0, small(), &[Append(len), Sync]).expect("a log");
        world.directory.leave_room(0);
        while world.wal.as_ref().is_some_and(|wal| wal.segments() == 1) {
            let result = world.run(&[Append(100), Sync]);
            result.with_context(|| format!("after {len} bytes")).expect("no error");
        }
    }
}

#[test]
fn close_reports_an_io_error_in_any_operation() {
    for len in (100..2000).step_by(100) {
        for nth in 1.. {
            let mut world = World::after(0, small(), &[Append(len), Sync]).expect("a log");
            let number = world.directory.operations() + nth;
            world.directory.trouble_at(number, Trouble::Error);
            let has_failed = world.step(Close).is_err();
            assert_eq!(has_failed, world.directory.operations() >= number, "{len} bytes, {nth}");
            if !has_failed {
                break;
            }
        }
    }
}

/// The free space is too small for a preallocation step, but large enough for more batches.
#[test]
fn batches_use_all_remaining_disk_space() {
    let options = small().segment_bytes(1 << 20).spares_max(0);
    for room in (0..3000).step_by(56) {
        let mut world = World::new(0, options.clone());
        let fill = |world: &mut World| {
            let steps = [Append(100), Sync].into_iter().cycle();
            steps.map_while(|step| world.step(step).ok()).count() / 2
        };
        assert!(world.run(&[Append(100), Sync]).is_ok());
        world.directory.leave_room(room);
        let count = fill(&mut world);
        // The file had 1024 bytes. A batch takes 168, the segment's start 160, and the reserved mark and seal 64 each.
        let due = (1024 + room - 160 - 168 - 2 * 64) / 168;
        assert_eq!(count, due, "{room} bytes are left");
        world.crash(Restart::Process);
        world.directory.leave_room(0);
        world.open().expect("the log opens");
    }
}
