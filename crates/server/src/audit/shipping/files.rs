//! Appends events to rotated files, one JSON object a line. An fsync is the acknowledgement.
//!
//! A file is named `TARGET-INDEX-NODE.jsonl`, with the index of its first event in 20 digits. This
//! node never renames a file, so a log shipper can follow a pattern of names.
//!
//! Other programs may move, truncate or delete a file. Such a program reads the file first, and
//! misses the events that arrive in between. So the last events of the file are *endangered*, and
//! are written again.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_neighbour::Neighbour;
use rustix::fs::OFlags;
use tracing::warn;

use crate::config::audit::FileSettings;
use crate::mount_guard::MountGuard;

/// Events name keys, principals and addresses. The group is for the log shipper.
const FILE_MODE: u32 = 0o640;
const DIR_MODE: u32 = 0o750;
const INDEX_DIGITS: usize = 20;
/// The time that another program may take from its last read to the removal of the file.
const ENDANGERED_TIME: Duration = Duration::from_secs(5);
/// A large batch may take longer than the usual deadline on a slow mount.
const APPEND_DEADLINE: Duration = Duration::from_secs(30);
/// Further files for an index have `.1` to `.9` after the index.
const COPY_MAX: u8 = 9;

/// The files of one target on this node.
pub(super) struct RotatedFiles {
    series: Arc<FileSeries>,
    dir: Neighbour,
    /// The newest file, with the index of its next event. A failure ends the file, because a second
    /// fsync would not report the failure again. It is closed between two batches, because even
    /// closing a file waits for a mount that hangs.
    current: Option<(FileState, u64)>,
    /// The last writes, oldest first. A repetition is not listed, so no event is repeated forever.
    recent: Vec<RecentWrite>,
    /// The index after the last written event.
    written_end: u64,
}

struct FileSeries {
    settings: FileSettings,
    prefix: String,
    suffix: String,
    mount: MountGuard,
}

struct OpenFile {
    file: File,
    state: FileState,
}

/// A file as this node has left it.
#[derive(Clone)]
struct FileState {
    path: PathBuf,
    inode: u64,
    len: u64,
}

#[derive(Clone)]
struct RecentWrite {
    entries: Range<u64>,
    file: FileState,
    time: Instant,
}

impl RotatedFiles {
    pub(super) fn new(settings: FileSettings, target: &str, node: &str) -> Self {
        let (prefix, suffix) = (format!("{target}-"), format!("-{node}.jsonl"));
        let dir = Neighbour::at("the audit directory", &settings.dir);
        let series =
            Arc::new(FileSeries { settings, prefix, suffix, mount: MountGuard::default() });
        Self { series, dir, current: None, recent: Vec::new(), written_end: 0 }
    }

    /// Notes the directory's mount, because a node may become the leader only after it has vanished.
    pub(super) async fn note_mount(&self) {
        let series = Arc::clone(&self.series);
        // The first write reports any failure.
        let _ = self.dir.call(move || series.mount.check(&series.settings.dir)).await;
    }

    /// Returns when `events`, which begin with entry `first`, are durable.
    pub(super) async fn append(&mut self, first: u64, events: &[(u64, String)]) -> io::Result<()> {
        let text: String = events.iter().flat_map(|(_, event)| [event.as_str(), "\n"]).collect();
        let current = self.current.take().filter(|(_, next)| *next == first).map(|(file, _)| file);
        let (series, is_repetition) = (Arc::clone(&self.series), first < self.written_end);
        // A repetition gets a new name, so that a move does not replace the original.
        let append = move || series.append(current, first, is_repetition.into(), &text);
        let appended = self.dir.call_within(APPEND_DEADLINE, append).await?;
        let (file, deleted) = appended.map_err(|error| {
            io::Error::other(format!("{}: {error}", self.series.settings.dir.display()))
        })?;
        let end = first + events.len() as u64;
        self.recent.retain(|write| !deleted.contains(&write.file.path));
        if !is_repetition {
            let (entries, time) = (first..end, Instant::now());
            self.recent.push(RecentWrite { entries, file: file.clone(), time });
            self.written_end = end;
        }
        self.current = Some((file, end));
        Ok(())
    }

    /// Returns the entries to write again. `now` is a time before the call.
    pub(super) async fn take_endangered(&mut self, now: Instant) -> io::Result<Range<u64>> {
        if self.recent.is_empty() {
            return Ok(0..0);
        }
        let recent = self.recent.clone();
        let find = move || {
            let lost = recent.into_iter().filter(|write| !write.file.is_intact());
            lost.map(|write| write.entries).reduce(|first, last| first.start..last.end)
        };
        let endangered = self.dir.call(find).await?.unwrap_or(0..0);
        self.recent.retain(|write| {
            now < write.time + ENDANGERED_TIME && !endangered.contains(&write.entries.start)
        });
        Ok(endangered)
    }
}

impl FileState {
    /// Whether the file still has its name and its contents.
    fn is_intact(&self) -> bool {
        let found = self.path.symlink_metadata();
        found.is_ok_and(|found| found.ino() == self.inode && found.len() >= self.len)
    }

    /// Opens the file again, unless another program has moved, truncated or taken it.
    fn reopen(self) -> Option<OpenFile> {
        let file = append_options().open(&self.path).ok()?;
        let found = file.metadata().ok()?;
        (found.ino() == self.inode && found.len() >= self.len)
            .then_some(OpenFile { file, state: self })
    }
}

impl FileSeries {
    /// Also returns the old files that were deleted.
    fn append(
        &self,
        current: Option<FileState>,
        first: u64,
        copy_min: u8,
        text: &str,
    ) -> io::Result<(FileState, Vec<PathBuf>)> {
        let has_room = |file: &FileState| file.len < self.settings.file_bytes;
        let (mut open, is_new) = match current.filter(has_room).and_then(FileState::reopen) {
            Some(open) => (open, false),
            None => (self.create(first, copy_min)?, true),
        };
        open.file.write_all(text.as_bytes())?;
        open.file.sync_data()?;
        open.state.len += text.len() as u64;
        let mut deleted = Vec::new();
        if is_new {
            let dir = &self.settings.dir;
            File::open(dir)?.sync_all()?;
            // An old file must not stop new events.
            if let Err(error) = self.delete_oldest(first, &mut deleted) {
                warn!(dir = %dir.display(), %error, "cannot keep the limit audit.files.files_max; delete the old files by hand");
            }
        }
        Ok((open.state, deleted))
    }

    /// Creates the file for entry `first`, or continues the file of a failed attempt.
    fn create(&self, first: u64, mut copy: u8) -> io::Result<OpenFile> {
        let Self { settings, prefix, suffix, mount } = self;
        mount.check(&settings.dir)?;
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(&settings.dir)?;
        loop {
            let mark = if copy == 0 { String::new() } else { format!(".{copy}") };
            let path = settings.dir.join(format!("{prefix}{first:0INDEX_DIGITS$}{mark}{suffix}"));
            match open_for_lines(&path) {
                // After a rotation, the name may belong to a file of another user.
                Err(_) if copy < COPY_MAX && path.symlink_metadata().is_ok() => copy += 1,
                opened => return opened,
            }
        }
    }

    /// Deletes the oldest files beyond the limit. Counts only this node's files up to `newest`.
    fn delete_oldest(&self, newest: u64, deleted: &mut Vec<PathBuf>) -> io::Result<()> {
        let Some(files_max) = self.settings.files_max else { return Ok(()) };
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.settings.dir)? {
            let entry = entry?;
            let index = entry.file_name().to_str().and_then(|name| self.index_in(name));
            files.extend(index.filter(|index| *index <= newest).map(|index| (index, entry.path())));
        }
        files.sort();
        let mut result = Ok(());
        for (_, path) in files.into_iter().rev().skip(files_max) {
            match fs::remove_file(&path) {
                Ok(()) => deleted.push(path),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    result = Err(io::Error::other(format!("{}: {error}", path.display())))
                }
            }
        }
        result
    }

    fn index_in(&self, file_name: &str) -> Option<u64> {
        let middle = file_name.strip_prefix(&self.prefix)?.strip_suffix(&self.suffix)?;
        let (digits, mark) = middle.split_at_checked(INDEX_DIGITS)?;
        digits.parse().ok().filter(|_| matches!(mark.as_bytes(), [] | [b'.', b'1'..=b'9']))
    }
}

fn append_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).append(true).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    options
}

/// Opens or creates a file for appending, and ends a torn last line.
fn open_for_lines(path: &Path) -> io::Result<OpenFile> {
    let mut file = append_options().create(true).mode(FILE_MODE).open(path)?;
    let mut last_byte = *b"\n";
    if let Some(offset) = file.metadata()?.len().checked_sub(1) {
        file.read_exact_at(&mut last_byte, offset)?;
    }
    if last_byte != *b"\n" {
        file.write_all(b"\n")?;
    }
    let found = file.metadata()?;
    let state = FileState { path: path.to_owned(), inode: found.ino(), len: found.len() };
    Ok(OpenFile { file, state })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files_in(dir: &Path, file_bytes: u64, files_max: Option<usize>) -> RotatedFiles {
        RotatedFiles::new(FileSettings { dir: dir.into(), file_bytes, files_max }, "t", "n1")
    }

    /// Appends the entry's index as its event.
    async fn append(files: &mut RotatedFiles, index: u64) {
        files.append(index, &[(0, index.to_string())]).await.unwrap();
    }

    fn path(dir: &Path, first: u64, mark: &str) -> PathBuf {
        dir.join(format!("t-{first:020}{mark}-n1.jsonl"))
    }

    #[tokio::test]
    async fn files_rotate_and_survive_a_torn_line_and_a_deletion() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, start) = (temp.path(), Instant::now());
        let read = |first| fs::read_to_string(path(dir, first, "")).ok();
        let mut files = files_in(dir, 4, Some(2));
        fs::write(dir.join("t-notes-n1.jsonl"), "").unwrap();
        fs::write(path(dir, 2, ""), "torn").unwrap();
        for index in 0..4 {
            append(&mut files, index).await;
        }
        assert_eq!(
            [read(0), read(2), read(3)],
            [None, Some("torn\n2\n".into()), Some("3\n".into())]
        );
        assert!(
            files.take_endangered(start).await.unwrap().is_empty(),
            "files_max repeats nothing"
        );
        fs::remove_file(path(dir, 3, "")).unwrap();
        append(&mut files, 4).await;
        append(&mut files, 5).await;
        assert_eq!(read(4).unwrap(), "4\n5\n");
        assert_eq!(fs::read_dir(dir).unwrap().count(), 3);

        std::os::unix::fs::symlink(path(dir, 4, ""), path(dir, 6, "")).unwrap();
        append(&mut files, 6).await;
        assert_eq!(fs::read_to_string(path(dir, 6, ".1")).unwrap(), "6\n");
        assert_eq!(read(4), None, "the oldest file has left");
    }

    #[tokio::test]
    async fn a_link_is_never_followed() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, other) = (temp.path(), temp.path().join("any file of the node"));
        fs::write(&other, "").unwrap();
        for mark in (1..=COPY_MAX).map(|copy| format!(".{copy}")).chain([String::new()]) {
            std::os::unix::fs::symlink(&other, path(dir, 0, &mark)).unwrap();
        }
        assert!(files_in(dir, 99, None).append(0, &[(0, "0".into())]).await.is_err());
        assert_eq!(fs::read(other).unwrap(), b"");
    }

    #[tokio::test]
    async fn the_last_events_of_a_file_that_is_taken_away_are_repeated_once() {
        let actions: [fn(&Path) -> io::Result<()>; 5] = [
            |file| fs::remove_file(file),
            |file| fs::write(file, ""),
            |file| fs::rename(file, file.with_extension("1")),
            |file| fs::rename(file, file.with_extension("1")).and(fs::write(file, "of logrotate")),
            |file| fs::rename(file.parent().unwrap(), file.parent().unwrap().with_extension("1")),
        ];
        for take_away in actions {
            let temp = tempfile::tempdir().unwrap();
            let (dir, start) = (temp.path().join("events"), Instant::now());
            let mut files = files_in(&dir, 99, None);
            append(&mut files, 0).await;
            assert!(
                files.take_endangered(Instant::now() + ENDANGERED_TIME).await.unwrap().is_empty()
            );
            append(&mut files, 1).await;
            append(&mut files, 2).await;
            take_away(&path(&dir, 0, "")).unwrap();
            append(&mut files, 3).await;
            assert_eq!(fs::read_to_string(path(&dir, 3, "")).unwrap(), "3\n");

            assert_eq!(files.take_endangered(start).await.unwrap(), 1..3);
            append(&mut files, 1).await;
            append(&mut files, 2).await;
            assert_eq!(fs::read_to_string(path(&dir, 1, ".1")).unwrap(), "1\n2\n");
            fs::remove_file(path(&dir, 1, ".1")).unwrap();
            assert!(files.take_endangered(start).await.unwrap().is_empty());
        }
    }

    #[tokio::test]
    async fn an_old_file_that_cannot_be_deleted_stops_no_event_and_no_other_deletion() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        fs::write(path(dir, 0, ".1"), "").unwrap();
        fs::create_dir(path(dir, 1, "")).unwrap();
        let mut files = files_in(dir, 1, Some(2));
        fs::write(path(dir, 2, ""), "").unwrap();
        append(&mut files, 3).await;
        assert!(path(dir, 3, "").exists() && !path(dir, 0, ".1").exists());
    }
}
