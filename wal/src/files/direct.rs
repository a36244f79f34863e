//! Appending with direct I/O, which bypasses the page cache.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;

use memmap2::{Advice, MmapMut};
use rustix::fs::{FsWord, Mode, OFlags, fstatfs, open};

use super::PAGE;

const PAGE_LEN: usize = PAGE as usize;
/// The maximum length of a direct write, in bytes.
const LEN_MAX: usize = 1 << 20;
/// The size of a buffer for a few small records, in bytes.
const ROOM_SMALL: usize = 2 * PAGE_LEN;
/// The size of a huge page on most machines, in bytes.
const HUGE: usize = 2 << 20;
/// The `statfs(2)` magic numbers of ext4 and xfs, which are known to flush the disk cache after a direct write. Some
/// network and guest file systems leave the flush to their server.
const KNOWN: [FsWord; 2] = [0xef53, 0x5846_5342];

/// The direct I/O state of a file.
#[derive(Debug, Default)]
pub(super) struct Direct {
    /// Whether the page cache holds unsynced writes to the file.
    unsynced: bool,
    state: DirectState,
}

#[derive(Debug, Default)]
enum DirectState {
    #[default]
    Untried,
    /// Direct I/O is not supported for this file.
    Unsupported,
    Open(DirectFile),
}

/// A second handle to the file, opened with `O_DIRECT` and `O_DSYNC`, so that a write is durable when it returns. This
/// takes one system call instead of two, and avoids dirtying and writing back pages in the page cache.
#[derive(Debug)]
struct DirectFile {
    file: File,
    /// A lower bound on the file's length.
    len: u64,
    /// The offset and the contents of the page in which the last write ended.
    last: Option<(u64, Box<[u8]>)>,
}

impl Direct {
    /// Records a write through the page cache.
    pub(super) fn written(&mut self) {
        self.unsynced = true;
        if let DirectState::Open(direct_file) = &mut self.state {
            direct_file.last = None;
        }
    }

    /// Records that all earlier writes are durable.
    pub(super) fn synced(&mut self) {
        self.unsynced = false;
    }

    /// Tries to write `bytes` to `file` at `offset` with direct I/O, padded with zeroes to the end of the page. Returns
    /// `true` if the write succeeded and the whole file is durable. Returns `false` if the caller must write through
    /// the page cache instead.
    pub(super) fn append(
        &mut self,
        file: &File,
        offset: u64,
        bytes: &[u8],
        buffer: &mut AlignedBuffer,
    ) -> io::Result<bool> {
        if self.unsynced {
            return Ok(false);
        }
        if matches!(self.state, DirectState::Untried) {
            self.state = DirectFile::open(file).map_or(DirectState::Unsupported, DirectState::Open);
        }
        let DirectState::Open(direct_file) = &mut self.state else { return Ok(false) };
        match direct_file.append(file, offset, bytes, buffer) {
            // Some file systems accept `O_DIRECT` on open, but then reject the writes.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.state = DirectState::Unsupported;
                Ok(false)
            }
            other => other,
        }
    }
}

impl DirectFile {
    fn open(file: &File) -> Option<Self> {
        if !is_known(file) {
            return None;
        }
        // Reopen by descriptor, because the file may have been renamed.
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let flags = OFlags::WRONLY | OFlags::CLOEXEC | OFlags::DIRECT | OFlags::DSYNC;
        let file = open(path, flags, Mode::empty()).ok()?.into();
        Some(Self { file, len: 0, last: None })
    }

    /// See [`Direct::append`]. Returns `false` if the padding would make the file longer.
    fn append(
        &mut self,
        file: &File,
        offset: u64,
        bytes: &[u8],
        buffer: &mut AlignedBuffer,
    ) -> io::Result<bool> {
        // Direct I/O writes whole pages, so the start of the first page is rewritten with its old contents.
        let start = offset / PAGE * PAGE;
        let before = (offset - start) as usize;
        let end = before + bytes.len();
        let len = end.next_multiple_of(PAGE_LEN);
        if start + len as u64 > self.len {
            self.len = file.metadata()?.len();
        }
        if len > end && start + len as u64 > self.len {
            return Ok(false);
        }
        let Some(buffer) = buffer.of(len) else { return Ok(false) };
        let last = self.last.take();
        match &last {
            Some((at, page)) if *at == start => buffer[..before].copy_from_slice(&page[..before]),
            // The write leaves a gap after the end of the file.
            _ if offset > self.len => return Ok(false),
            _ => file.read_exact_at(&mut buffer[..before], start)?,
        }
        buffer[before..end].copy_from_slice(bytes);
        buffer[end..].fill(0);
        self.file.write_all_at(buffer, start)?;
        let (rest, ending) = buffer.split_at(len - PAGE_LEN);
        let (_, mut page) = last.unwrap_or_else(|| (0, vec![0; PAGE_LEN].into()));
        page.copy_from_slice(ending);
        self.last = Some((start + rest.len() as u64, page));
        Ok(true)
    }
}

fn is_known(file: &File) -> bool {
    fstatfs(file).is_ok_and(|it| KNOWN.contains(&it.f_type))
}

/// A page-aligned buffer for direct writes: either a few pages, or up to [`LEN_MAX`] bytes in one huge page. A large
/// write from many small pages would be slower than a write through the page cache.
#[derive(Debug, Default)]
pub(super) struct AlignedBuffer {
    map: Option<MmapMut>,
    /// The offset of the first huge page in `map`, or 0 for a small buffer.
    start: usize,
}

/// The contents are scratch data, so a clone starts empty.
impl Clone for AlignedBuffer {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl AlignedBuffer {
    /// Returns a buffer of `len` bytes with arbitrary contents, or `None` if `len` is too large or the allocation
    /// fails.
    fn of(&mut self, len: usize) -> Option<&mut [u8]> {
        if len > LEN_MAX {
            return None;
        }
        if self.map.as_ref().is_none_or(|map| map.len() - self.start < len) {
            if len <= ROOM_SMALL {
                (self.map, self.start) = (MmapMut::map_anon(ROOM_SMALL).ok(), 0);
            } else {
                let map = MmapMut::map_anon(2 * HUGE).ok()?;
                // The buffer also works without huge pages.
                let _ = map.advise(Advice::HugePage);
                self.start = map.as_ptr().align_offset(HUGE);
                self.map = Some(map);
            }
        }
        self.map.as_mut()?.get_mut(self.start..)?.get_mut(..len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_io_is_used_if_supported_and_no_writes_are_unsynced() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let file = file.as_file();
        let has = is_known(file);
        file.set_len(3 * PAGE).expect("the file grows");
        let (mut direct, mut buffer) = (Direct::default(), AlignedBuffer::default());
        let mut append = |direct: &mut Direct, offset| {
            direct.append(file, offset, &[7; 5000], &mut buffer).expect("no I/O error")
        };
        assert_eq!(append(&mut direct, 0), has);
        assert!(!append(&mut direct, 2 * PAGE), "the padding would grow the file");
        direct.written();
        assert!(!append(&mut direct, 5000), "the earlier write would not be durable");
        direct.synced();
        assert_eq!(append(&mut direct, 5000), has);
        assert_eq!(append(&mut direct, 4 * PAGE - 5000), has, "the write needs no padding");
        assert_eq!(file.metadata().expect("a file").len(), if has { 4 * PAGE } else { 3 * PAGE });
    }
}
