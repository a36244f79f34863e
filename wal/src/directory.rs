//! The segments in a log's directory: listing them, creating the first one, and removing old ones.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::{Failed, Naming as _, OpenError};
use crate::files::Files;
use crate::format::{SegmentHeader, Sequence};
use crate::options::Options;
use crate::segment::{self, Active, Name, segment_name};

/// Lists the directory. Returns the sorted segment numbers, the names of the spares, and whether an unfinished segment
/// exists.
pub(crate) fn survey<F: Files>(
    files: &mut F,
    options: &Options,
) -> Result<(Vec<u64>, Vec<String>, bool), OpenError> {
    let (mut segments, mut spares, mut unfinished) = (Vec::new(), Vec::new(), false);
    for name in files.list().or_failed("list", "the directory")? {
        match Name::parse(&name) {
            Some(Name::Lock) => {}
            Some(Name::Next) => unfinished = true,
            Some(Name::Segment(id)) => segments.push(id),
            Some(Name::Spare(_)) => spares.push(name),
            None => return Err(OpenError::Foreign { file: name }),
        }
    }
    if segments.is_empty() && !options.create {
        return Err(OpenError::Missing);
    }
    segments.sort_unstable();
    spares.sort_unstable();
    Ok((segments, spares, unfinished))
}

pub(crate) fn first_segment<F: Files>(
    files: &mut F,
    options: &Options,
) -> Result<Active<F::File>, OpenError> {
    let header = SegmentHeader {
        align: options.align,
        log: files.random(),
        segment: 1,
        first: Sequence::ZERO.next(),
        previous_end: 0,
        previous_checksum: 0,
        floor: 1,
        recycled: false,
    };
    let prepare = options.prepare_bytes.min(options.segment_bytes);
    Ok(segment::begin(files, header, None, None, prepare, true)?)
}

/// Removes `segments` in order, syncing the directory after each. After an error or a cancellation, `segments` has
/// those whose removal is not durable. The next compaction or the next open removes them.
pub(crate) fn remove<F: Files>(
    files: &mut F,
    segments: &mut VecDeque<u64>,
    stop: &AtomicBool,
) -> Result<(), Failed> {
    while let Some(&id) = segments.front().filter(|_| !stop.load(Ordering::Relaxed)) {
        let name = segment_name(id);
        match files.remove(&name) {
            // An earlier attempt has failed to sync the removal.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other.or_failed("remove", &name)?,
        }
        files.sync_dir().or_failed("sync the directory of", &name)?;
        segments.pop_front();
    }
    Ok(())
}
