//! A minimal log file without checksums or recovery. Writes only overwrite zeroes or older records, so a sync changes
//! no file metadata.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use crate::drive::{Client, Measured, REPLICAS, Running};

/// The size of the file. Writes wrap around at the end.
const LEN: u64 = 64 << 20;
/// The write size that a naive implementation uses to zero the file.
#[cfg(feature = "rivals")]
pub(crate) const MEBIBYTE: usize = 1 << 20;
/// A tuned write size for zeroing the file. Linux caches the data of a large write as a single unit, and walks the
/// entire unit when part of it is overwritten and synced.
pub(crate) const SMALL: usize = 32 << 10;

pub(crate) struct PlainLog {
    file: File,
    at: u64,
    waiting: Vec<u8>,
}

impl PlainLog {
    /// Creates a log file and zeroes it in writes of `zeroes` bytes. The smaller these writes, the faster Linux later
    /// syncs small batches.
    pub(crate) fn new(zeroes: usize) -> Self {
        let file = tempfile::tempfile().expect("there is room for a file");
        let zeroes = vec![0; zeroes];
        for at in (0..LEN).step_by(zeroes.len()) {
            file.write_all_at(&zeroes, at).expect("there is room for a log");
        }
        file.sync_all().expect("the sync succeeds");
        Self { file, at: 0, waiting: Vec::new() }
    }

    /// Appends a record to the write buffer.
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        let len = parts.iter().map(|part| part.len()).sum::<usize>() as u32;
        self.waiting.extend_from_slice(&len.to_le_bytes());
        for part in parts {
            self.waiting.extend_from_slice(part);
        }
    }

    /// Writes the buffered records and syncs the file.
    pub(crate) fn sync(&mut self) {
        if self.at + self.waiting.len() as u64 > LEN {
            self.at = 0;
        }
        self.file.write_all_at(&self.waiting, self.at).expect("the file is preallocated");
        self.file.sync_data().expect("the sync succeeds");
        self.at += self.waiting.len() as u64;
        self.waiting.clear();
    }
}

/// A baseline for the disk alone. Each of three threads repeatedly appends 4 KiB and syncs. Each has one append
/// outstanding, regardless of the requested number.
pub(crate) struct Appends([PlainLog; REPLICAS]);

impl Appends {
    pub(crate) fn start() -> Self {
        Self(std::array::from_fn(|_| PlainLog::new(SMALL)))
    }
}

impl Running for Appends {
    fn run(&mut self, _: usize, span: Duration) -> Measured {
        let barrier = Barrier::new(REPLICAS);
        let append = |log: &mut PlainLog| {
            barrier.wait();
            let mut client = Client::new(1, span);
            loop {
                let now = Instant::now();
                if let Some(measured) = client.over(now) {
                    return measured;
                }
                client.top_up(now);
                log.push(&[&[7; 4096 - size_of::<u32>()]]);
                log.sync();
                client.answered(Instant::now(), 1);
            }
        };
        thread::scope(|scope| {
            let threads = self.0.each_mut().map(|log| scope.spawn(|| append(log)));
            let mut all = threads.map(|it| it.join().expect("no disk fails"));
            all.sort_by_key(|it| it.p50);
            all[REPLICAS / 2]
        })
    }
}
