//! The configuration of a log.

#[cfg(feature = "mutants")]
use crate::Mutant;
use crate::OptionsError;
use crate::format;
use crate::mutants::Planted;

/// The configuration of a log. The defaults are safe, and tuned for records of a few hundred bytes.
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) segment_bytes: u64,
    pub(crate) record_bytes_max: usize,
    pub(crate) batch_bytes_max: usize,
    pub(crate) prepare_bytes: u64,
    pub(crate) align: u32,
    pub(crate) spares_max: usize,
    pub(crate) create: bool,
    on_corruption: OnCorruption,
    pub(crate) planted: Planted,
}

/// The action to take when recovery finds that durable records are damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnCorruption {
    /// Fails with an error that names the file and the offset. The log is not changed.
    #[default]
    Refuse,
    /// Permanently discards everything from the damage onwards, and reports the lost records in
    /// [`Recovered::gaps`](crate::Recovered::gaps). The head may also revert to an earlier value.
    ///
    /// **An application that made promises based on the lost records must not continue as if nothing had happened.**
    /// For example, a Raft node may have lost a vote.
    Truncate,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: platform::limit("wal segment", 32 << 20, 16 << 10..=128 << 10) as u64,
            record_bytes_max: 16 << 20,
            batch_bytes_max: 256 << 20,
            prepare_bytes: platform::limit("wal preparation", 4 << 20, 4 << 10..=32 << 10) as u64,
            align: format::ALIGN_MIN,
            spares_max: 2,
            create: true,
            on_corruption: OnCorruption::Refuse,
            planted: Planted::default(),
        }
    }
}

impl Options {
    /// Sets the target size of a segment. The default is 32 MiB, and the valid range is 4 KiB to 4 GiB.
    ///
    /// A new segment is started when the current segment would exceed this size, or would have to grow while a
    /// [spare](Self::spares_max) is ready. A batch that is larger than this size gets an oversized segment.
    #[must_use]
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// Sets the maximum length of a record. The default is 16 MiB, and the valid range is 1 byte to 1 GiB.
    #[must_use]
    pub fn record_bytes_max(mut self, bytes: usize) -> Self {
        self.record_bytes_max = bytes;
        self
    }

    /// Sets the maximum amount of unsynced data. This bounds the log's memory use, both when appending and during
    /// recovery.
    ///
    /// The default is 256 MiB. The value must be at least 64 KiB, large enough for the longest record and its 4-byte
    /// length prefix, and at most 2 GiB.
    #[must_use]
    pub fn batch_bytes_max(mut self, bytes: usize) -> Self {
        self.batch_bytes_max = bytes;
        self
    }

    /// Sets the preallocation step. The default is 4 MiB, and the maximum is 1 GiB.
    ///
    /// A new file starts with this many zero bytes, and grows by this amount whenever it is full and no
    /// [spare](Self::spares_max) is ready or being prepared. Syncs in between change no file metadata, which made them
    /// at least a third faster in measurements. With zero, files grow with each batch and no spares are prepared.
    #[must_use]
    pub fn prepare_bytes(mut self, bytes: u64) -> Self {
        self.prepare_bytes = bytes;
        self
    }

    /// Sets the alignment of batches, which must be a power of two from 8 to 4096. The default is 8.
    ///
    /// With the default, a batch may share a sector with an earlier batch. This is safe on a disk that writes sectors
    /// atomically. If a power loss can garble a sector, use 4096. The OS writes whole pages, so this keeps the damage
    /// away from durable data, at the cost of disk space. There is one exception: recovery after a crash rewrites the
    /// last batch in place. If the power fails at that moment and garbles the batch, the batch is lost.
    ///
    /// An existing segment keeps its alignment. A changed value applies from the next segment.
    #[must_use]
    pub fn align(mut self, bytes: u32) -> Self {
        self.align = bytes;
        self
    }

    /// Sets the maximum number of spares. A spare is an obsolete segment file that is kept for reuse, which avoids
    /// zero-filling a new file. The default is 2.
    ///
    /// If there is no spare when half of the preallocated space is used, a background thread creates a zero-filled file
    /// of the size of a segment. Zero disables both reuse and background creation.
    #[must_use]
    pub fn spares_max(mut self, count: usize) -> Self {
        self.spares_max = count;
        self
    }

    /// Sets whether to create the log if it does not exist. The default is `true`. Pass `false` if the log is known to
    /// exist, so that a wiped disk is reported as an error.
    #[must_use]
    pub fn create(mut self, create: bool) -> Self {
        self.create = create;
        self
    }

    /// Sets the action to take on corruption. The default is [`OnCorruption::Refuse`].
    #[must_use]
    pub fn on_corruption(mut self, what: OnCorruption) -> Self {
        self.on_corruption = what;
        self
    }

    /// Plants a bug.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant(mut self, mutant: Mutant) -> Self {
        self.planted = Planted::of(mutant);
        self
    }

    pub(crate) fn check(&self) -> Result<(), OptionsError> {
        let refuse = |field, held: u64, expected| Err(OptionsError { field, held, expected });
        if !(4096..=4 << 30).contains(&self.segment_bytes) {
            return refuse("segment_bytes", self.segment_bytes, "4 KiB to 4 GiB");
        }
        if !(1..=1 << 30).contains(&self.record_bytes_max) {
            return refuse("record_bytes_max", self.record_bytes_max as u64, "1 byte to 1 GiB");
        }
        let batch_min = (64 << 10).max(self.record_bytes_max + format::ITEM_LEN);
        if !(batch_min..=2 << 30).contains(&self.batch_bytes_max) {
            let expected = "64 KiB to 2 GiB, and at least record_bytes_max + 4";
            return refuse("batch_bytes_max", self.batch_bytes_max as u64, expected);
        }
        if self.prepare_bytes > 1 << 30 {
            return refuse("prepare_bytes", self.prepare_bytes, "at most 1 GiB");
        }
        if !format::is_align(self.align) {
            return refuse("align", u64::from(self.align), "a power of two from 8 to 4096");
        }
        Ok(())
    }

    pub(crate) fn truncates(&self) -> bool {
        self.on_corruption == OnCorruption::Truncate
    }
}
