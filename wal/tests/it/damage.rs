//! Tests of damaged segments, which are truncated as torn, rejected as corrupt, or repaired on request.

use std::slice;

use anyhow::{Context as _, Result, bail, ensure};
use wal::{OnCorruption, OpenError, Options, Restart, Sequence, SimDirectory, Trouble};
use wal_model::Step::{Append, Close, Compact, Crash, Head, Reopen, RollOver, Sync};
use wal_model::{World, edit, read};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{FIRST, SECOND, check, small};

/// The offset of the first batch, after the segment header and the start frame.
const BATCHES: usize = 96 + 64;

fn one_segment(options: &Options) -> Options {
    options.clone().segment_bytes(1 << 20).spares_max(0)
}

/// Returns the length, including padding, of a frame with one record of `len` bytes.
fn frame(len: usize) -> usize {
    (64 + 4 + len).next_multiple_of(8)
}

/// Creates a log of `count` batches, each with one 100-byte record, and then simulates a power loss.
fn batches(options: &Options, count: usize) -> Result<World> {
    let mut world = World::after(5, options.clone(), &[Append(100), Sync].repeat(count))?;
    world.crash(Restart::Power);
    Ok(world)
}

#[test]
fn corruption_of_data_known_to_be_synced_is_rejected() {
    check(durable_damage_is_rejected);
}

pub(crate) fn durable_damage_is_rejected(options: Options) -> Result<()> {
    let damages: [fn(&mut [u8]); 3] =
        [|frame| frame[70] ^= 4, |frame| frame.fill(0), |frame| frame.fill(0xAA)];
    for at in 0..3 {
        for damage in damages {
            let world = batches(&one_segment(&options), 4)?;
            let mut bytes = world.directory.contents(FIRST).context("the file exists")?;
            let start = BATCHES + at * frame(100);
            damage(&mut bytes[start..start + frame(100)]);
            world.directory.put(FIRST, &bytes);
            let Err(OpenError::Corrupt(corrupt)) = world.read() else {
                bail!("batch {at} is damaged, and the log is not refused");
            };
            let place = (corrupt.file.as_str(), corrupt.offset);
            ensure!(place == (FIRST, start as u64), "{corrupt}");
            ensure!(corrupt.problem.contains(", expected "), "{corrupt}");
            ensure!(world.directory.contents(FIRST) == Some(bytes), "nothing was changed");
        }
    }
    Ok(())
}

/// Records contain arbitrary client data. A record full of fake frame headers must not make recovery read the data once
/// per header.
#[test]
fn fake_frame_headers_in_records_do_not_cause_repeated_reads() {
    let options = small().segment_bytes(1 << 22).record_bytes_max(1 << 21).batch_bytes_max(1 << 22);
    let directory = SimDirectory::new(5);
    let (mut wal, ..) = read(&directory, &options).expect("the log opens");
    wal.append(b"to be damaged").expect("append succeeds");
    wal.sync().expect("the sync succeeds");
    let claim = [b"walf".to_owned(), (1u32 << 20).to_le_bytes()].concat();
    // Pad by 4 bytes, because frames are 8-byte aligned and the record has a 4-byte length prefix.
    wal.append(&[&[0; 4], &claim.repeat(140_000)[..]].concat()).expect("append succeeds");
    wal.sync().expect("the sync succeeds");
    drop(wal);
    let mut bytes = directory.contents(FIRST).expect("the file exists");
    bytes[BATCHES] ^= 1;
    directory.put(FIRST, &bytes);
    let before = directory.bytes_read();
    // The result does not matter. Either way, recovery scans the data after the damage.
    drop(read(&directory, &options));
    let times = (directory.bytes_read() - before) / bytes.len() as u64;
    assert!(times < 10, "the file was read {times} times");
}

#[test]
fn a_misplaced_valid_frame_is_rejected_even_at_the_tail() {
    let world = batches(&one_segment(&small()), 4).expect("a log");
    let last = BATCHES + 3 * frame(100);
    edit(&world.directory, FIRST, |bytes| bytes.copy_within(BATCHES..BATCHES + frame(100), last));
    let Err(refused) = world.read() else { panic!("expected an error") };
    let message = refused.to_string();
    assert!(message.contains("the frame belongs to segment 1 at byte 160"), "{message}");
}

#[test]
fn a_torn_tail_is_durably_truncated() {
    check(torn_tail_is_truncated);
}

/// Tries every non-empty subset of missing sectors in the last batch.
pub(crate) fn torn_tail_is_truncated(options: Options) -> Result<()> {
    let options = one_segment(&options);
    for missing in 1..16u32 {
        let mut world = World::new(u64::from(missing), options.clone());
        world.run(&[Append(100), Sync, Append(900), Append(800), Sync])?;
        world.crash(Restart::Process);
        let mut bytes = world.directory.contents(FIRST).context("the file exists")?;
        let (start, end) = (BATCHES + frame(100), BATCHES + frame(100) + 64 + 1708);
        for sector in (0..4).filter(|sector| missing >> sector & 1 == 1) {
            let from =
                (start.next_multiple_of(512) + (sector * 512)).saturating_sub(512).max(start);
            bytes[from..(from / 512 * 512 + 512).min(end)].fill(0);
        }
        world.directory.put(FIRST, &bytes);
        let recovered = world.open_losing(1)?;
        ensure!(recovered.next == Sequence::new(2), "only the first record is there");
        let torn = recovered.torn.map(|torn| (torn.file, torn.offset));
        let whole = missing == 15;
        ensure!(whole || torn == Some((FIRST.to_owned(), start as u64)), "{torn:?} was cut");
        world.run(&[Reopen, Append(50), Sync, Append(60), Sync, Reopen, Crash(Restart::Power)])?;
    }
    Ok(())
}

#[test]
fn stale_frames_in_a_recycled_file_are_not_replayed() {
    check(stale_frames_are_ignored);
}

/// All frames have the same length, so a stale frame begins exactly where the new frames end.
pub(crate) fn stale_frames_are_ignored(options: Options) -> Result<()> {
    let mut world = World::new(4, options);
    world.run(&[Append(100), Sync, Compact(10), Reopen].repeat(120))?;
    let recycled = world.directory.names().into_iter().filter(|it| it.starts_with("segment"));
    let flags = recycled.filter_map(|it| world.directory.contents(&it)).map(|it| it[72]);
    ensure!(flags.into_iter().any(|flag| flag == 1), "a file was used again");
    for _ in 0..3 {
        world.step(Crash(Restart::Power))?;
    }
    Ok(())
}

#[test]
fn a_flipped_bit_is_detected_or_loses_only_the_last_batch() {
    check(every_flipped_bit);
}

/// Flips each bit of two small segments in turn. The open must either fail and name the file, or truncate at most the
/// last batch, which is not proven to be durable.
pub(crate) fn every_flipped_bit(options: Options) -> Result<()> {
    let mut world = World::new(6, options.clone());
    world.run(&[Append(20), Head(9), Sync, Append(30), Sync])?;
    world.run(&[RollOver, Append(25), Append(8), Sync, Append(40), Sync])?;
    world.crash(Restart::Power);
    let files: Vec<_> = world.directory.names();
    let contents: Vec<_> = files.iter().map(|it| world.directory.contents(it)).collect();
    let whole = read(&world.directory, &options)?.2;
    let (mut refused, mut cut) = (0, 0);
    for (at, name) in files.iter().enumerate() {
        let Some(bytes) = contents[at].as_ref().filter(|_| name.starts_with("segment")) else {
            continue;
        };
        let used = bytes.iter().rposition(|&it| it != 0).map_or(0, |last| last + 200);
        for bit in 0..used.min(bytes.len()) * 8 {
            let directory = SimDirectory::new(bit as u64);
            for (name, bytes) in files.iter().zip(&contents) {
                let mut bytes = bytes.clone().unwrap_or_default();
                if *name == files[at] {
                    bytes[bit / 8] ^= 1 << (bit % 8);
                }
                directory.put(name, &bytes);
            }
            match read(&directory, &options) {
                Ok((_, recovered, records)) => {
                    ensure!(whole.starts_with(&records), "bit {bit} of {name} changes a record");
                    ensure!(records.len() + 1 >= whole.len(), "bit {bit} of {name} loses more");
                    let lost = records.len() < whole.len();
                    ensure!(!lost || recovered.torn.is_some(), "bit {bit} of {name} is unreported");
                    cut += usize::from(lost);
                }
                Err(OpenError::Corrupt(corrupt)) => {
                    ensure!(corrupt.file.starts_with("segment-"), "{corrupt} names the file");
                    refused += 1;
                }
                Err(OpenError::Version { file, .. }) => {
                    ensure!(file == *name, "{file} is named, expected {name}");
                }
                Err(error) => bail!("bit {bit} of {name}: {error}"),
            }
        }
    }
    ensure!(refused > 4000 && cut == (64 + 44) * 8, "{refused} refused, {cut} cut");
    Ok(())
}

/// Creates four segments with two single-record batches each, and an empty fifth segment. Then simulates a power loss.
fn segments(seed: u64) -> Result<World> {
    let mut world = World::new(seed, small());
    world.run(&[Append(100), Sync, Append(100), Sync, RollOver].repeat(4))?;
    world.crash(Restart::Power);
    Ok(world)
}

/// Applies `damage` to segment 2, starting at its second batch.
fn damage_second(directory: &SimDirectory, damage: fn(&mut [u8])) {
    edit(directory, SECOND, |bytes| damage(&mut bytes[BATCHES + frame(100)..]));
}

/// Returns a log from `segments` with the second batch of segment 2 damaged, and options that truncate on corruption.
fn damaged() -> Result<(World, Options)> {
    let world = segments(9)?;
    damage_second(&world.directory, |bytes| bytes[80] ^= 1);
    Ok((world, small().on_corruption(OnCorruption::Truncate)))
}

#[test]
fn corrupt_records_are_discarded_only_on_request_and_reported() {
    let (world, truncate) = damaged().expect("a log");
    assert!(matches!(read(&world.directory, &small()), Err(OpenError::Corrupt(_))));
    let (mut wal, recovered, records) = read(&world.directory, &truncate).expect("the log opens");
    assert_eq!(records.len(), 3);
    let gap = Sequence::new(4)..Sequence::new(9);
    assert_eq!(recovered.gaps, slice::from_ref(&gap));
    assert_eq!(recovered.next, gap.end);
    let file = recovered.corrupt.expect("the corruption is reported").file;
    assert_eq!(file, SECOND);
    assert_eq!(wal.append(b"new").expect("append succeeds"), gap.end, "no number is reused");
    wal.close().expect("the log closes");
    for _ in 0..2 {
        let (_, recovered, records) = read(&world.directory, &small()).expect("the log is valid");
        assert_eq!(recovered.gaps, slice::from_ref(&gap), "reported at every open");
        assert_eq!(recovered.corrupt, None);
        assert_eq!(records[3], (gap.end, b"new".to_vec()));
    }
}

/// A test case: the damage to apply, the number of surviving records, and the next sequence number.
type Damage = (fn(&SimDirectory), usize, u64);

/// The evidence of lost records must remain on the disk until the gap frame is durable.
#[test]
fn repair_survives_a_crash_at_any_operation() {
    let damages: [Damage; 4] = [
        (|directory| damage_second(directory, |bytes| bytes[80] ^= 1), 3, 9),
        // The seal is erased too, so only the later segments show that records are missing.
        (|directory| damage_second(directory, |bytes| bytes.fill(0)), 3, 9),
        // Only the seal, which spans two sectors, shows that segments are missing.
        (|directory| (3..6).for_each(|id| directory.take(&format!("segment-{id:020}"))), 4, 5),
        (|directory| directory.spoil(SECOND, 0), 2, 9),
    ];
    for (case, (damage, left, next)) in damages.into_iter().enumerate() {
        for (number, seed) in (1..40).flat_map(|number| (0..8).map(move |seed| (number, seed))) {
            let directory = segments(seed).expect("a log").directory;
            damage(&directory);
            let message = format!("case {case} at {number}, seed {seed}");
            check_repair((&directory, &small()), (number, seed), (left, next), &message);
        }
    }
}

/// Repairs the log with a crash at operation `number`, and repairs it again if necessary. Checks that `left` records
/// remain and that the gap is reported.
fn check_repair(
    (directory, options): (&SimDirectory, &Options),
    (number, seed): (u64, u64),
    (left, next): (usize, u64),
    message: &str,
) {
    let truncate = options.clone().on_corruption(OnCorruption::Truncate);
    let restart = if seed % 2 == 0 { Restart::Power } else { Restart::Process };
    directory.trouble_at(directory.operations() + number, Trouble::Crash);
    let interrupted = read(directory, &truncate).is_err();
    directory.restart(restart);
    let (_, recovered, records) = match read(directory, options) {
        Err(OpenError::Corrupt(_)) if interrupted => {
            read(directory, &truncate).expect("the second repair succeeds")
        }
        other => other.expect("the repair is complete"),
    };
    let message = format!("{message}: {:?}", recovered.gaps);
    assert_eq!((records.len(), recovered.next), (left, Sequence::new(next)), "{message}");
    let lost = Sequence::new(left as u64 + 1);
    assert!(recovered.gaps.iter().any(|gap| gap.start == lost), "{message}");
}

/// The page may hold records, a proof of durability or nothing. Only a later successful read can show which.
#[test]
fn an_unreadable_page_is_reported_and_discarded_only_on_request() {
    let options = one_segment(&small()).prepare_bytes(32 << 10);
    // 23 batches end on the first page, 47 on the second, and the rest on the third.
    for (page, left, next) in [(1, 23, 61), (2, 47, 48), (3, 60, 61), (6, 60, 61)] {
        for (number, seed) in (1..20).flat_map(|number| (0..4).map(move |seed| (number, seed))) {
            let directory = batches(&options, 60).expect("a log").directory;
            directory.spoil(FIRST, page * 4096 + 700);
            let message = format!("page {page} at {number}, seed {seed}");
            let Err(OpenError::Corrupt(corrupt)) = read(&directory, &options) else {
                panic!("{message}: expected a corruption error")
            };
            assert_eq!((&*corrupt.file, corrupt.offset), (FIRST, page as u64 * 4096), "{corrupt}");
            assert!(corrupt.problem.contains("is unreadable"), "{corrupt}");
            let (passed, bytes) = (SimDirectory::new(seed), directory.contents(FIRST));
            passed.put(FIRST, &bytes.expect("the file exists"));
            assert_eq!(read(&passed, &options).expect("the log opens").2.len(), 60, "{message}");
            check_repair((&directory, &options), (number, seed), (left, next), &message);
        }
    }
}

#[test]
fn a_corrupt_first_segment_header_cannot_be_repaired() {
    let (world, truncate) = damaged().expect("a log");
    edit(&world.directory, FIRST, |bytes| bytes[0] ^= 1);
    assert!(matches!(read(&world.directory, &truncate), Err(OpenError::Corrupt(_))));
}

/// Earlier releases reserved no space. Both segments end with their last batch, and the disk has no room for a seal or
/// a mark.
#[test]
fn a_log_without_reserved_space_opens_on_a_full_disk() {
    let mut world = World::new(3, small());
    world.run(&[Append(100), RollOver, Append(100), Sync]).expect("the steps succeed");
    world.crash(Restart::Power);
    for name in [FIRST, SECOND] {
        edit(&world.directory, name, |bytes| bytes.truncate(BATCHES + frame(100)));
    }
    world.directory.trouble_at(world.directory.operations() + 1, Trouble::Full);
    world.open().expect("the log opens");
    world.step(Crash(Restart::Power)).expect("the log also opens with free space");
    world.crash(Restart::Power);
    world.directory.take(SECOND);
    let Err(refused) = world.read() else { panic!("expected an error") };
    assert!(refused.to_string().contains(SECOND), "{refused}");
}

/// The page holds no records, and the seal can be rewritten once the disk remaps the page.
#[test]
fn log_opens_despite_an_unreadable_end_of_segment_marker() {
    let mut world = World::new(3, small().align(4096));
    world.run(&[Append(100), RollOver, Append(100), Sync]).expect("the steps succeed");
    world.crash(Restart::Power);
    let bytes = world.directory.contents(FIRST).expect("the file exists");
    let seal = bytes.iter().rposition(|&byte| byte != 0).expect("something is written");
    assert!(seal > 2 * 4096, "the seal must be on a separate page");
    world.directory.spoil(FIRST, seal);
    for _ in 0..2 {
        assert_eq!(world.read().expect("the log opens").2.len(), 2);
    }
}

/// The proof that the last batch was durable must not be in the same sector or flash page as the batch.
#[test]
fn a_lost_page_is_detected_after_a_close_or_reopen() {
    for (align, count) in [8, 512, 4096].into_iter().flat_map(|it| (1..90).map(move |n| (it, n))) {
        let options = one_segment(&small()).align(align).prepare_bytes(1 << 20);
        for closed in [true, false] {
            let mut world = batches(&options, count).expect("a log");
            world.open().expect("the log opens");
            if closed {
                world.run(&[Append(200), Close]).expect("the steps succeed");
            }
            world.crash(Restart::Power);
            let sound = world.directory.contents(FIRST).expect("the file exists");
            let is_batch = |&at: &usize| sound[at + 8..at + 12] == *b"walf" && sound[at + 60] == 0;
            let last = (0..sound.len() - 64).step_by(8).rfind(is_batch).expect("a batch");
            for page in [512, 4096] {
                let mut bytes = sound.clone();
                bytes[last / page * page..][..page].fill(0);
                world.directory.put(FIRST, &bytes);
                let refused =
                    matches!(read(&world.directory, &options), Err(OpenError::Corrupt(_)));
                let message = || format!("{count} batches, aligned to {align}, closed: {closed}");
                assert!(refused, "{page} bytes are lost: {}", message());
            }
        }
    }
}

#[track_caller]
fn assert_corrupt(world: &World, text: &str) {
    let Err(OpenError::Corrupt(corrupt)) = world.read() else { panic!("expected `{text}`") };
    assert!(corrupt.to_string().contains(text), "{corrupt}, expected `{text}`");
}

#[test]
fn corruption_error_describes_the_damage_and_the_first_proof() -> Result<()> {
    for (range, byte, text) in [
        (0..64, 0, "only zeroes"),
        (8..9, 0, "not a frame header"),
        (14..15, 1, "past the end of the file"),
        (0..8, 0, "checksum does not match"),
    ] {
        let world = batches(&one_segment(&small()), 3)?;
        edit(&world.directory, FIRST, |bytes| bytes[BATCHES..][range].fill(byte));
        assert_corrupt(&world, text);
        assert_corrupt(&world, &format!("the frame at byte {} proves", BATCHES + frame(100)));
    }
    Ok(())
}

/// Recovery searches for the proof in chunks of 1 MiB.
#[test]
fn proof_is_found_at_any_distance_from_the_damage() -> Result<()> {
    let options = small().segment_bytes(4 << 20).spares_max(0);
    for distance in [0, 8, 56, 64, 72].map(|less| (1 << 20) - less) {
        let mut world =
            World::after(0, options.clone(), &[Append(distance - 68), Sync, Append(8), Sync])?;
        world.wal = None;
        edit(&world.directory, FIRST, |bytes| bytes[BATCHES] ^= 1);
        assert_corrupt(&world, &format!("the frame at byte {} proves", BATCHES + distance));
    }
    Ok(())
}

#[test]
fn torn_write_is_measured_and_erased_in_new_and_recycled_files() -> Result<()> {
    let options = small().segment_bytes(4 << 20).prepare_bytes(0);
    let recycle = [Append(3000), RollOver, Compact(0), RollOver];
    for (steps, segment, len) in
        [(&[Sync][..], 1, 100), (&[Sync], 1, 1_200_000), (&recycle, 3, 100)]
    {
        let mut world = World::after(1, options.clone(), steps)?;
        let mut wal = world.wal.take().context("the log is open")?;
        wal.append(&vec![0xEE; len])?;
        wal.sync()?;
        drop(wal);
        let file = wal::segment_name(segment);
        edit(&world.directory, &file, |bytes| bytes[BATCHES] ^= 1);
        let before = world.directory.contents(&file).context("the file exists")?;

        let torn = world.read()?.1.torn.context("the write is torn")?;
        assert_eq!((&torn.file, torn.offset, torn.bytes), (&file, BATCHES as u64, 68 + len as u64));
        let after = world.directory.contents(&file).context("the file exists")?;
        assert!(after.len() <= before.len().max(8192));
        assert_eq!(world.read()?.1.torn, None);
    }
    Ok(())
}

/// The offsets are those of `FORMAT.md`.
#[test]
fn inconsistent_fields_are_rejected_despite_a_valid_checksum() -> Result<()> {
    let (header, batch) = (0..96, BATCHES..BATCHES + frame(100));
    for (name, part, field, byte, text) in [
        (FIRST, &batch, 16, 0, "belongs to segment 0"),
        (FIRST, &batch, 32, 161, "claims that bytes after it are durable"),
        (FIRST, &batch, 40, 2, "first record is r2, expected r1"),
        (FIRST, &batch, 56, 2, "record count"),
        (FIRST, &batch, 60, 2, "out of order"),
        (FIRST, &batch, 64, 101, "malformed"),
        (FIRST, &batch, 70, 9, "according to the next segment"),
        (SECOND, &header, 20, 24, "alignment is invalid"),
        (SECOND, &header, 40, 0, "first record is r0, expected at least r1"),
        (SECOND, &header, 40, 3, "before r2, expected byte 328 and r3"),
        (SECOND, &header, 48, 0, "before r2, expected byte 256 and r2"),
    ] {
        let world = World::after(0, small(), &[Append(100), RollOver, Close])?;
        edit(&world.directory, name, |bytes| {
            let log = u64::from_le_bytes(bytes[24..32].try_into().expect("eight bytes"));
            let seed = if *part == header { 0 } else { log };
            let part = &mut bytes[part.clone()];
            part[field] = byte;
            let checksum = xxh3_64_with_seed(&part[8..], seed);
            part[..8].copy_from_slice(&checksum.to_le_bytes());
        });
        assert_corrupt(&world, text);
    }
    Ok(())
}

/// A failed sync leaves its pages readable, so the second repair sees writes that are not on the disk.
#[test]
fn records_after_a_repeated_repair_survive_a_power_loss() {
    let damages: [fn(&SimDirectory); 4] = [
        |directory| damage_second(directory, |bytes| bytes[80] ^= 1),
        // The gap has the length of the last batch, so the closing mark follows it.
        |directory| {
            let options = one_segment(&small()).align(4096);
            let steps = [Append(100), Sync, Append(100), Close];
            let closed = World::after(5, options, &steps).expect("a log").directory;
            directory.names().iter().for_each(|name| directory.take(name));
            directory.put(FIRST, &closed.contents(FIRST).expect("the file exists"));
            edit(directory, FIRST, |bytes| bytes[3 * 4096 + 80] ^= 1);
        },
        |directory| (3..6).for_each(|id| directory.take(&format!("segment-{id:020}"))),
        // The discarded frames extend beyond the page of the gap.
        |directory| {
            let long = batches(&one_segment(&small()), 60).expect("a log").directory;
            directory.names().iter().for_each(|name| directory.take(name));
            directory.put(FIRST, &long.contents(FIRST).expect("the file exists"));
            edit(directory, FIRST, |bytes| bytes[BATCHES + frame(100) + 80] ^= 1);
        },
    ];
    let options = one_segment(&small());
    let truncate = options.clone().on_corruption(OnCorruption::Truncate);
    for (damage, trouble) in
        damages.into_iter().flat_map(|it| [(it, Trouble::Error), (it, Trouble::Crash)])
    {
        for (number, seed) in (1..60).flat_map(|number| (0..8).map(move |seed| (number, seed))) {
            let message = format!("{trouble:?} at {number}, seed {seed}");
            let directory = segments(seed).expect("a log").directory;
            damage(&directory);
            directory.trouble_at(directory.operations() + number, trouble);
            drop(read(&directory, &truncate));
            directory.restart(Restart::Process);
            let (mut wal, _, kept) = read(&directory, &truncate).expect(&message);
            let count = [0, 8][seed as usize % 2];
            (0..count).for_each(|_| _ = wal.append(&[7; 100]).expect("it is appended"));
            wal.sync().expect("it is synced");
            directory.restart(Restart::Power);
            drop(wal);
            let (_, _, records) = read(&directory, &options).expect(&message);
            assert_eq!(records.len(), kept.len() + count, "{message}");
        }
    }
}
