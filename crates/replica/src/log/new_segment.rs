//! Creates a segment file.
//!
//! A segment is created in advance: filled with zeros, synced, and then renamed. Later writes
//! change neither the size nor the allocated blocks. So a commit needs no journal commit of the
//! file system, and cannot fail on a full disk.

use std::io;
use std::sync::Arc;

use super::dir::{Folder, SegmentFile};
use super::format::sector::SECTOR;
use super::format::segment::{FIRST_SECTOR, Header};

/// The size of one write of zeros while the writer waits for the segment.
pub(super) const FILL_BYTES_MAX: usize = 1 << 20;

/// The name of a segment during its creation.
pub(super) const UNFINISHED: &str = "next.tmp";

/// Durably creates a segment with a header, `first_batch`, and zeros up to the end. After an error,
/// the file is removed if possible. `next_step` is called before each write of zeros, may pause,
/// and returns the number of zeros to write.
pub(super) fn make(
    folder: &dyn Folder,
    header: Header,
    begin: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let made = fill(folder, header, begin, next_step).and_then(|file| {
        folder.rename(UNFINISHED, &header.number.file_name())?;
        folder.sync()?;
        Ok(file)
    });
    if made.is_err() {
        // Free the space for other writers. If the removal fails, the next attempt overwrites the
        // file.
        let _ = folder.remove(UNFINISHED);
    }
    made
}

fn fill(
    folder: &dyn Folder,
    header: Header,
    begin: &[u8],
    next_step: &dyn Fn() -> usize,
) -> io::Result<Arc<dyn SegmentFile>> {
    let file = folder.create(UNFINISHED, header.bytes.into())?;
    let bytes = header.bytes as usize;
    let mut at = 0;
    while at < bytes {
        let step = next_step().min(bytes - at);
        file.write_zeros(at as u64, step)?;
        at += step;
    }
    file.sync()?;
    file.write_at(0, &header.encode())?;
    if !begin.is_empty() {
        file.write_at(u64::from(FIRST_SECTOR) * SECTOR as u64, begin)?;
    }
    Ok(file)
}
