//! A stub for `direct.rs` on platforms without direct I/O. All writes go through the page cache.

use std::fs::File;
use std::io;

#[derive(Debug, Default)]
pub(super) struct Direct;

impl Direct {
    pub(super) fn written(&mut self) {}

    pub(super) fn synced(&mut self) {}

    pub(super) fn append(
        &mut self,
        _: &File,
        _: u64,
        _: &[u8],
        _: &mut AlignedBuffer,
    ) -> io::Result<bool> {
        Ok(false)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct AlignedBuffer;
