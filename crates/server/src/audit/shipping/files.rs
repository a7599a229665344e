//! Appends events to rotated files, one JSON object a line. An fsync is the acknowledgement.
//!
//! A file is named `TARGET-INDEX-NODE.jsonl`, with the index of its first event in 20 digits. Files
//! are never renamed, so a log shipper can follow a pattern of names.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::sync::Arc;

use rustix::fs::OFlags;

use crate::config::audit::FileSettings;

/// Events name keys, principals and addresses. The group is for the log shipper.
const FILE_MODE: u32 = 0o640;
const DIR_MODE: u32 = 0o750;
const INDEX_DIGITS: usize = 20;

/// The files of one target on this node.
pub(super) struct RotatedFiles {
    series: Arc<FileSeries>,
    /// The newest file, with the index of its next event. A failure ends the file, because a second
    /// fsync would not report the failure again.
    current: Option<(File, u64)>,
}

struct FileSeries {
    settings: FileSettings,
    prefix: String,
    suffix: String,
}

impl RotatedFiles {
    pub(super) fn new(settings: FileSettings, target: &str, node: &str) -> Self {
        let (prefix, suffix) = (format!("{target}-"), format!("-{node}.jsonl"));
        Self { series: Arc::new(FileSeries { settings, prefix, suffix }), current: None }
    }

    /// Returns when `events`, which begin with entry `first`, are durable.
    pub(super) async fn append(&mut self, first: u64, events: &[(u64, String)]) -> io::Result<()> {
        let text: String = events.iter().flat_map(|(_, event)| [event.as_str(), "\n"]).collect();
        let current = self.current.take().filter(|(_, next)| *next == first);
        let series = Arc::clone(&self.series);
        let append = move || series.append(current.map(|(file, _)| file), first, &text);
        let file = tokio::task::spawn_blocking(append).await?.map_err(|error| {
            io::Error::other(format!("{}: {error}", self.series.settings.dir.display()))
        })?;
        self.current = Some((file, first + events.len() as u64));
        Ok(())
    }
}

impl FileSeries {
    fn append(&self, current: Option<File>, first: u64, text: &str) -> io::Result<File> {
        // A log shipper may delete a file after reading it.
        let has_room = |file: &File| {
            file.metadata().is_ok_and(|it| it.nlink() > 0 && it.len() < self.settings.file_bytes)
        };
        let (mut file, is_new) = match current.filter(has_room) {
            Some(file) => (file, false),
            None => (self.create(first)?, true),
        };
        file.write_all(text.as_bytes())?;
        file.sync_data()?;
        if is_new {
            File::open(&self.settings.dir)?.sync_all()?;
            self.delete_oldest(first)?;
        }
        Ok(file)
    }

    /// Creates the file for entry `first`, or continues the file of a failed attempt.
    fn create(&self, first: u64) -> io::Result<File> {
        let Self { settings, prefix, suffix } = self;
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(&settings.dir)?;
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(FILE_MODE)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
            .open(settings.dir.join(format!("{prefix}{first:0INDEX_DIGITS$}{suffix}")))?;
        let mut last_byte = *b"\n";
        if let Some(offset) = file.metadata()?.len().checked_sub(1) {
            file.read_exact_at(&mut last_byte, offset)?;
        }
        if last_byte != *b"\n" {
            file.write_all(b"\n")?;
        }
        Ok(file)
    }

    /// Deletes the oldest files beyond the limit. Counts only this node's files up to `newest`.
    fn delete_oldest(&self, newest: u64) -> io::Result<()> {
        let Some(files_max) = self.settings.files_max else { return Ok(()) };
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.settings.dir)? {
            let entry = entry?;
            let index = entry.file_name().to_str().and_then(|name| self.index_in(name));
            files.extend(index.filter(|index| *index <= newest).map(|index| (index, entry.path())));
        }
        files.sort();
        files.iter().rev().skip(files_max).try_for_each(|(_, path)| fs::remove_file(path))
    }

    fn index_in(&self, file_name: &str) -> Option<u64> {
        let digits = file_name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?;
        digits.parse().ok().filter(|_| digits.len() == INDEX_DIGITS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_rotate_and_survive_a_torn_line_and_a_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let settings = FileSettings { dir: dir.path().into(), file_bytes: 4, files_max: Some(2) };
        let path = |first: u64| dir.path().join(format!("t-{first:020}-n1.jsonl"));
        let read = |first| fs::read_to_string(path(first)).ok();
        let mut files = RotatedFiles::new(settings, "t", "n1");
        let mut append = async |index| files.append(index, &[(0, index.to_string())]).await;
        fs::write(dir.path().join("t-notes-n1.jsonl"), "").unwrap();
        fs::write(path(2), "torn").unwrap();
        for index in 0..4 {
            append(index).await.unwrap();
        }
        assert_eq!(
            [read(0), read(2), read(3)],
            [None, Some("torn\n2\n".into()), Some("3\n".into())]
        );
        fs::remove_file(path(3)).unwrap();
        append(4).await.unwrap();
        append(5).await.unwrap();
        assert_eq!(read(4).unwrap(), "4\n5\n");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);

        std::os::unix::fs::symlink(path(4), path(6)).unwrap();
        assert!(append(6).await.is_err(), "a link could name any file of the node");
    }
}
