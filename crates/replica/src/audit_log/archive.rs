//! Removes archived segments, the oldest files of the audit log.
//!
//! A start expects every segment from the start that the last durable snapshot names. So files
//! leave the disk only after a snapshot with the later start is durable. After a crash in between,
//! the next start removes the files.

use std::fs;
use std::path::PathBuf;

use conclave_store::AuditStart;

use super::error::AuditLogError;
use super::files::AuditLog;
use super::scan::list_files;
use crate::disk::{FileError, OnFile};

/// The files before the first kept segment. The removal runs without the audit log's lock.
#[must_use]
pub(crate) struct ArchivedFiles {
    dir: PathBuf,
    first_kept: u64,
}

impl AuditLog {
    /// The number of the oldest segment.
    pub(crate) fn first_segment(&self) -> u64 {
        self.start.segment
    }

    /// Forgets the segments before `start`, which a durable snapshot must name.
    pub(crate) fn advance_start(
        &mut self,
        start: AuditStart,
    ) -> Result<ArchivedFiles, AuditLogError> {
        let files = ArchivedFiles { dir: self.dir.clone(), first_kept: start.segment };
        if start.segment <= self.start.segment {
            return Ok(files);
        }
        let named = start.head.size;
        let is_in_gap = self.gaps.iter().any(|gap| gap.entries().contains(&named));
        let archived = self.segments.partition_point(|segment| segment.number < start.segment);
        match self.segments.get_mut(archived).filter(|first| first.first == named) {
            Some(first) if first.number == start.segment => first.before = Some(start.head.clone()),
            None if is_in_gap => {}
            _ => return Err(AuditLogError::Differs { dir: files.dir, found: self.end(), named }),
        }
        self.segments.drain(..archived);
        self.gaps = self.gaps.drain(..).filter_map(|gap| gap.kept_from(&start)).collect();
        self.start = start;
        self.relayout();
        Ok(files)
    }

    /// Continues the log at `start`, beyond the current end, for the install of a snapshot. The old
    /// files stay until the snapshot is durable.
    pub(crate) fn skip_to(&mut self, start: AuditStart) -> Result<(), AuditLogError> {
        self.sync()?;
        self.continue_at(&(&start).into());
        (self.start, self.segments, self.gaps) = (start, Vec::new(), Vec::new());
        self.relayout();
        Ok(())
    }
}

impl ArchivedFiles {
    /// A failure costs only disk space, and the next snapshot or start tries again.
    pub(crate) fn remove(self) {
        if let Err(error) = self.try_remove() {
            tracing::warn!(%error, "cannot remove an archived audit segment: check this node's disk");
        }
    }

    fn try_remove(&self) -> Result<(), FileError> {
        if self.first_kept == 1 {
            return Ok(());
        }
        let files = list_files(&self.dir)?;
        files.range(..self.first_kept).try_for_each(|(_, path)| fs::remove_file(path).on(path))
    }
}
