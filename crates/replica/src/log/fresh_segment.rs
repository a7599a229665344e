//! Gets old entries off the disk. A purge alone leaves them in the segment that is being written.

use std::io;

use super::format::ids::SegmentNumber;
use super::store::LogStore;
use super::writer::WriteRequest;

/// A segment that has only what was written after [`LogStore::begin_segment`] was called.
#[derive(Clone, Copy, Debug)]
pub struct FreshSegment {
    number: SegmentNumber,
    /// A purge up to this index frees all older segments.
    pub last_index: u64,
}

impl LogStore {
    /// Continues the log in a new segment. `None` while no blank segment is ready, because the
    /// writer must not wait for one.
    pub async fn begin_segment(&self) -> io::Result<Option<FreshSegment>> {
        if !self.inner.allocator.has_blank() {
            return self.inner.allocator.check_healthy().map(|()| None);
        }
        // The queued entries must not follow into the new segment.
        self.write_mac().await?;
        let number = self.inner.files.newest().next();
        self.durable(|done| WriteRequest::Roll { done }).await?;
        let last_index = self.log_state()?.last_log_id.map_or(0, |last| last.index);
        Ok((self.inner.files.newest() >= number).then_some(FreshSegment { number, last_index }))
    }

    /// Whether all segments before `fresh` are durably gone. Blocks the thread.
    pub fn begins_with(&self, fresh: FreshSegment) -> io::Result<bool> {
        let oldest = self.inner.allocator.find_oldest_segment()?;
        Ok(oldest.is_some_and(|oldest| oldest >= fresh.number))
    }
}
