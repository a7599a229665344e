//! Creates a segment, one of the files of the Raft log.
//!
//! A segment is created in advance: filled with zeros, synced, and then renamed. Later writes
//! change neither the size nor the allocated blocks. So a durable write to the log needs no journal
//! commit of the file system, and cannot fail on a full disk.

use std::io;
use std::sync::Arc;

use super::dir::{LogDir, SegmentFile};
use super::format::sector::SECTOR;
use super::format::segment::{FIRST_BATCH_SECTOR, Header};

/// The size of one write of zeros while the writer waits for the segment.
pub(super) const FILL_BYTES_MAX: usize = 1 << 20;

/// The name of a segment during its creation.
pub(super) const UNFINISHED: &str = "next.tmp";

/// Durably creates a segment with a header, `first_batch`, and zeros up to the end. After an error,
/// the file is removed if possible. `next_step` is called before each write of zeros, may pause,
/// and returns the number of zeros to write.
pub(super) fn create_segment(
    dir: &dyn LogDir,
    header: Header,
    first_batch: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let created = fill(dir, header, first_batch, next_step).and_then(|file| {
        dir.rename(UNFINISHED, &header.number.file_name())?;
        dir.sync()?;
        Ok(file)
    });
    if created.is_err() {
        // Free the space for other writers. If the removal fails, the next attempt overwrites the
        // file.
        let _ = dir.remove(UNFINISHED);
    }
    created
}

fn fill(
    dir: &dyn LogDir,
    header: Header,
    first_batch: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let file = dir.create(UNFINISHED, header.bytes.into())?;
    let bytes = header.bytes as usize;
    let mut at = 0;
    while at < bytes {
        let step = next_step().min(bytes - at);
        file.write_zeros(at as u64, step)?;
        at += step;
    }
    file.sync()?;
    file.write_at(0, &header.encode())?;
    if !first_batch.is_empty() {
        file.write_at(u64::from(FIRST_BATCH_SECTOR) * SECTOR as u64, first_batch)?;
    }
    Ok(file)
}
