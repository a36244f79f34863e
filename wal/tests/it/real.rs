//! Tests on the real file system.

use std::assert_matches;
use std::fs;
use std::io::IoSlice;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
#[cfg(unix)]
use std::process::Command;
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tempfile::TempDir;
use wal::{AppendError, Files as _, OpenError, Options, Os, Recovered, Replay, Sequence, Wal};

use crate::{FIRST, small};

fn read(path: &Path) -> Result<(Wal, Recovered, Vec<Vec<u8>>), OpenError> {
    let mut records = Vec::new();
    let (wal, recovered) =
        Wal::open(path, small().segment_bytes(1 << 20).spares_max(0), |replay| match replay {
            Replay::Record { bytes, .. } => records.push(bytes.to_vec()),
            Replay::Head(_) => {}
        })?;
    Ok((wal, recovered, records))
}

#[test]
fn a_log_truncated_at_any_byte_recovers_a_prefix_and_accepts_appends() {
    let origin = TempDir::new().expect("a directory");
    let (mut wal, ..) = read(origin.path()).expect("the log opens");
    // The end offset of each batch, with the number of records up to that point.
    let (mut ends, mut records) = (vec![(160usize, 0)], Vec::new());
    for size in [1usize, 40, 0, 200, 8] {
        let mut body = 0;
        for extra in 0..2 {
            let record = vec![size as u8 + extra; size + usize::from(extra)];
            wal.append(&record).expect("append succeeds");
            body += 4 + record.len();
            records.push(record);
        }
        wal.sync().expect("the sync succeeds");
        let (end, count) = *ends.last().expect("a batch");
        ends.push((end.next_multiple_of(8) + 64 + body, count + 2));
    }
    drop(wal);
    let bytes = fs::read(origin.path().join(FIRST)).expect("the path exists");
    let end = ends.last().expect("a batch").0;
    for cut in 160..=end {
        let copy = TempDir::new().expect("a directory");
        fs::write(copy.path().join(FIRST), &bytes[..cut]).expect("a write");
        let (mut wal, recovered, found) = read(copy.path()).expect("a torn tail is no error");
        let (whole, count) = *ends.iter().rfind(|it| it.0 <= cut).expect("the first");
        assert_eq!(found, records[..count], "cut at {cut}");
        assert_eq!(recovered.next, Sequence::new(count as u64 + 1));
        let padding = whole.next_multiple_of(8);
        let unfinished = bytes[padding.min(cut)..cut].iter().any(|&it| it != 0);
        assert_eq!(recovered.torn.is_some(), unfinished, "cut at {cut}");
        wal.append(b"after").expect("append succeeds");
        wal.sync().expect("the sync succeeds");
        drop(wal);
        let (_, recovered, found) = read(copy.path()).expect("the log reopens");
        assert_eq!(found.len(), count + 1, "cut at {cut}");
        assert_eq!(found.last().map(Vec::as_slice), Some(&b"after"[..]));
        assert_eq!(recovered.torn, None);
    }
    for cut in 0..160 {
        let copy = TempDir::new().expect("a directory");
        fs::write(copy.path().join(FIRST), &bytes[..cut]).expect("a write");
        // A segment is renamed only after its first 160 bytes are durable, so this cannot be a torn write.
        assert!(matches!(read(copy.path()), Err(OpenError::Corrupt(_))), "cut at {cut}");
    }
}

#[test]
fn a_directory_cannot_be_opened_twice() {
    let directory = TempDir::new().expect("a directory");
    let (wal, ..) = read(directory.path()).expect("the log opens");
    assert!(matches!(read(directory.path()), Err(OpenError::Locked { .. })));
    drop(wal);
    assert!(read(directory.path()).is_ok());
}

/// Between fork and exec, a child process shares this process's open files and their locks.
#[cfg(unix)]
#[test]
fn a_lock_is_released_immediately_while_processes_are_spawned() {
    let directory = TempDir::new().expect("a directory");
    let mut files = Os::open(directory.path()).expect("the path exists");
    let others = std::thread::spawn(|| {
        (0..30).for_each(|_| assert!(Command::new("true").status().expect("a child").success()));
    });
    while !others.is_finished() {
        assert!(files.lock("lock").expect("no I/O error").is_some(), "the lock must be free");
    }
    others.join().expect("the child processes succeed");
}

#[test]
fn missing_directories_are_created_and_subdirectories_are_ignored() {
    let directory = TempDir::new().expect("a directory");
    let path = directory.path().join("a/b/c");
    assert!(matches!(
        Wal::open(&path, Options::default().create(false), |_| {}),
        Err(OpenError::Missing)
    ));
    assert!(!path.exists());
    drop(read(&path).expect("the log opens"));
    fs::create_dir(path.join("snapshots")).expect("creation succeeds");
    assert!(read(&path).is_ok());
}

#[test]
fn a_rejected_open_creates_no_files() {
    let directory = TempDir::new().expect("a directory");
    let names = || {
        let names = fs::read_dir(directory.path()).expect("the path exists");
        names.map(|it| it.expect("an entry").file_name()).collect::<Vec<_>>()
    };
    let open = |options| Wal::open(directory.path(), options, |_| {});
    assert!(matches!(open(small().create(false)), Err(OpenError::Missing)));
    assert!(names().is_empty(), "{:?}", names());
    fs::write(directory.path().join("notes.txt"), "hello").expect("a write");
    assert!(matches!(open(small()), Err(OpenError::Foreign { .. })));
    assert_eq!(names(), ["notes.txt"]);
}

#[test]
fn files_of_file_managers_are_ignored() {
    let directory = TempDir::new().expect("a directory");
    for name in [".DS_Store", "._lock", "Thumbs.db"] {
        fs::write(directory.path().join(name), "hello").expect("a write");
        Wal::open(directory.path(), small(), |_| {}).expect(name);
    }
}

#[test]
fn all_append_methods_write_the_same_record() {
    let directory = TempDir::new().expect("a directory");
    let (mut wal, ..) = read(directory.path()).expect("the log opens");
    wal.append(b"one two").expect("append succeeds");
    let parts = [IoSlice::new(b"one"), IoSlice::new(b" "), IoSlice::new(b"two")];
    wal.append_parts(&parts).expect("append succeeds");
    wal.append_with(|bytes| bytes.extend_from_slice(b"one two")).expect("append succeeds");
    let panics = || wal.append_with(|bytes| panic!("after {} bytes", bytes.len()));
    catch_unwind(AssertUnwindSafe(panics)).expect_err("the closure panics");
    wal.append(b"").expect("append succeeds");
    assert_eq!(wal.sync().expect("the sync succeeds"), Sequence::new(4));
    drop(wal);
    let (_, _, found) = read(directory.path()).expect("the log opens");
    assert_eq!(found, [&b"one two"[..], b"one two", b"one two", b""]);
}

#[test]
fn oversized_records_and_batches_are_rejected() {
    let directory = TempDir::new().expect("a directory");
    let options = small().record_bytes_max(40_000).batch_bytes_max(64 << 10);
    let (mut wal, _) = Wal::open(directory.path(), options.clone(), |_| {}).expect("the log opens");
    let long = vec![1; 40_001];
    assert_matches!(wal.append(&long), Err(AppendError::TooLong { len: 40_001, max: 40_000 }));
    wal.append(&long[1..]).expect("append succeeds");
    let full = Err(AppendError::BatchFull { max: 64 << 10 });
    assert_eq!(wal.append(&long[1..]), full);
    assert_eq!(wal.append_with(|bytes| bytes.extend_from_slice(&long[1..])), full);
    assert_eq!(wal.set_head(&long[1..]), full.map(|_: Sequence| ()));
    assert_eq!(wal.sync().expect("the sync succeeds"), Sequence::new(1));
    wal.append(&long[1..]).expect("there is room again");
    wal.sync().expect("a batch may be longer than a segment");
    drop(wal);
    let mut lens = Vec::new();
    let visit = |replay: Replay<'_>| match replay {
        Replay::Record { bytes, .. } => lens.push(bytes.len()),
        Replay::Head(_) => {}
    };
    Wal::open(directory.path(), options, visit).expect("the log opens");
    assert_eq!(lens, [40_000, 40_000]);
}

/// Returns the number of files in `path` whose name starts with `begin`.
fn files(path: &Path, begin: &str) -> usize {
    let names = fs::read_dir(path).expect("the path exists").map(|it| it.expect("an entry"));
    names.filter(|it| it.file_name().to_string_lossy().starts_with(begin)).count()
}

fn spares(path: &Path) -> usize {
    files(path, "spare-")
}

/// The log switches to a ready spare instead of growing the segment, but never waits for a spare.
#[test]
fn the_next_segment_is_preallocated_in_the_background() {
    let directory = TempDir::new().expect("a directory");
    let options = Options::default().segment_bytes(3 << 20).prepare_bytes(64 << 10);
    let open = || Wal::open(directory.path(), options.clone(), |_| {}).expect("the log opens").0;
    let len = |name: &str| fs::metadata(directory.path().join(name)).map_or(0, |it| it.len());
    let write = |wal: &mut Wal| {
        wal.append(&[7; 20 << 10]).expect("append succeeds");
        wal.sync().expect("the sync succeeds");
    };
    let mut wal = open();
    write(&mut wal);
    assert_eq!(spares(directory.path()), 0, "less than half of the file is used");
    write(&mut wal);
    let made = "spare-18446744073709551614";
    let deadline = Instant::now() + Duration::from_secs(60);
    while len(made) < 3 << 20 {
        assert!(Instant::now() < deadline, "no spare was created");
        std::thread::yield_now();
    }
    // The background job may not have finished yet. Until it has, the first segment keeps growing.
    while wal.segments() == 1 {
        assert!(Instant::now() < deadline, "the spare is not used");
        write(&mut wal);
    }
    assert_eq!((len(made), len("segment-00000000000000000002")), (0, 3 << 20));
    let last = wal.last();
    drop(wal);
    assert_eq!(open().last(), last);
}

#[test]
fn dropping_the_log_removes_a_partly_preallocated_segment() {
    let directory = TempDir::new().expect("a directory");
    let options = Options::default().segment_bytes(1 << 30).prepare_bytes(4096);
    let (mut wal, _) = Wal::open(directory.path(), options, |_| {}).expect("the log opens");
    wal.append(&[7; 3000]).expect("append succeeds");
    wal.sync().expect("the sync succeeds");
    drop(wal);
    assert_eq!(spares(directory.path()), 0, "the unfinished 1 GiB spare is removed");
}

#[test]
fn compacted_segments_are_removed_without_further_writes() {
    let directory = TempDir::new().expect("a directory");
    let (mut wal, _) = Wal::open(directory.path(), small(), |_| {}).expect("the log opens");
    for _ in 0..20 {
        wal.append(b"one").expect("append succeeds");
        wal.roll_over().expect("the sync succeeds");
    }
    wal.compact(wal.last().next()).expect("compaction succeeds");
    assert_eq!((wal.segments(), wal.first_kept()), (1, wal.last().next()));
    let deadline = Instant::now() + Duration::from_secs(60);
    while files(directory.path(), "segment-") > 1 {
        assert!(Instant::now() < deadline, "old segments are still there");
        std::thread::yield_now();
    }
}

/// An operation on a file: an append after the valid data, or a write at any offset with an optional sync.
#[derive(Clone, Debug)]
enum Write {
    Append(usize),
    At { offset: usize, len: usize, sync: bool },
}

fn write() -> impl Strategy<Value = Write> {
    let len = prop_oneof![4 => 1..300usize, 2 => 1..20_000usize, 1 => 1_000_000..1_100_000usize];
    let at = (0..3_000_000usize, 1..9_000usize, any::<bool>());
    prop_oneof![
        3 => len.prop_map(Write::Append),
        1 => at.prop_map(|(offset, len, sync)| Write::At { offset, len, sync }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// This must hold both for direct I/O and for writes through the page cache.
    #[test]
    fn appends_preserve_the_preceding_bytes(writes in prop::collection::vec(write(), 1..40)) {
        let directory = TempDir::new().expect("a directory");
        let mut files = Os::open(directory.path()).expect("the path exists");
        let file = files.create("f").expect("creation succeeds");
        files.write_at(&file, 0, &[1; 2_000_000]).expect("a write");
        files.sync(&file).expect("the sync succeeds");
        let mut counts = Vec::new();
        for (write, byte) in writes.into_iter().zip(2..) {
            match write {
                Write::Append(len) => {
                    let bytes = vec![byte; len];
                    files.append(&file, counts.len() as u64, &bytes).expect("a write");
                    counts.extend(bytes);
                }
                Write::At { offset, len, sync } => {
                    files.write_at(&file, offset as u64, &vec![byte; len]).expect("a write");
                    let end = (offset + len).min(counts.len());
                    counts[offset.min(end)..end].fill(byte);
                    if sync {
                        files.sync(&file).expect("the sync succeeds");
                    }
                }
            }
            let found = fs::read(directory.path().join("f")).expect("the path exists");
            prop_assert!(found.starts_with(&counts));
        }
    }
}

#[test]
fn batch_can_be_filled_exactly_to_its_limit() -> anyhow::Result<()> {
    let (directory, max) = (TempDir::new()?, 64 << 10);
    let options = small().record_bytes_max(max - 4).batch_bytes_max(max);
    let (mut wal, _) = Wal::open(directory.path(), options, |_| {})?;
    wal.append(&[1; 100])?;
    assert_eq!(wal.append(&vec![1; max - 107]), Err(AppendError::BatchFull { max }));
    wal.append(&vec![1; max - 108])?;
    Ok(())
}

#[test]
fn each_head_is_replayed_once_and_the_oldest_outlives_its_segment() -> anyhow::Result<()> {
    let directory = TempDir::new()?;
    fs::write(directory.path().join(wal::LOCK_FILE), "")?;
    assert!(!Wal::exists(directory.path()).unwrap());
    read(directory.path())?;
    assert!(Wal::exists(directory.path()).unwrap());
    let (mut wal, _) = Wal::open(directory.path(), small().create(false), |_| {})?;
    for head in [b"a", b"b", b"c"] {
        wal.set_head(head)?;
        assert_eq!(wal.head(), Some(&head[..]));
        wal.append(b"-")?;
        wal.roll_over()?;
    }
    wal.compact(Sequence::new(2))?;
    drop(wal);
    let mut replayed = Vec::new();
    Wal::open(
        directory.path(),
        small(),
        |(Replay::Head(bytes) | Replay::Record { bytes, .. })| {
            replayed.extend_from_slice(bytes);
        },
    )?;
    assert_eq!(replayed, b"ab-c-");
    Ok(())
}

#[cfg(unix)]
#[test]
fn unreadable_directory_does_not_count_as_a_missing_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    assert!(!Wal::exists(&path).unwrap());
    // Unlike missing permissions, a link to itself also stops root.
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(Wal::exists(&path).is_err());
}

#[test]
fn read_stops_at_the_end_of_the_file() -> anyhow::Result<()> {
    let directory = TempDir::new()?;
    let mut files = Os::open(directory.path())?;
    let (file, mut bytes) = (files.create("f")?, [b'.'; 6]);
    files.write_at(&file, 0, b"abcdef")?;
    assert_eq!((files.read_at(&file, 2, &mut bytes)?, &bytes), (4, b"cdef.."));
    assert_eq!((files.path(), file.metadata()?.len()), (directory.path(), 6));
    assert_ne!(files.random(), files.random());
    Ok(())
}

#[test]
fn background_job_is_not_done_while_it_runs() {
    let (sender, receiver) = std::sync::mpsc::channel();
    let job = wal::BackgroundJob::running(std::thread::spawn(move || receiver.recv()));
    assert!(!job.is_done());
    sender.send(7).expect("the job is waiting");
    assert_eq!(job.wait(), Ok(7));
}
