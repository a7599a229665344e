//! File system helpers for durability and against symbolic links.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

/// The end of each error about damaged or missing files.
pub(crate) const REMEDY: &str = "If files were only moved, put them back. Otherwise keep the data \
    directory, which may be the last copy of the domain. If the other nodes have a quorum, move \
    the directory aside, and run `conclave node replace`. If not, see docs/guides/recover.md";

/// Options that refuse a symbolic link. An attacker who writes to the data directory could link to
/// a file with a secret.
pub(crate) fn no_follow() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags(OFlags::NOFOLLOW.bits() as i32);
    options
}

/// Like [`File::open`], but refuses a symbolic link.
pub(crate) fn open_file(path: &Path) -> io::Result<File> {
    no_follow().read(true).open(path)
}

/// Like [`File::create`], but refuses a symbolic link.
pub(crate) fn create_file(path: &Path) -> io::Result<File> {
    no_follow().write(true).create(true).truncate(true).open(path)
}

/// Replaces the file `path` atomically, by way of `temp_path`. The new name is durable only after a
/// [`sync_dir`].
pub(crate) fn replace_file(path: &Path, temp_path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let mut file = create_file(temp_path).on(temp_path)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).on(temp_path)?;
    std::fs::rename(temp_path, path).on(path)
}

/// Makes names created, renamed or removed in `dir` durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates a directory, and makes its name durable.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    match dir.parent() {
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}

/// Whether an error may go away without repair, such as a lack of disk space, file descriptors or
/// memory.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, OutOfMemory, QuotaExceeded, StorageFull};
    const TOO_MANY_FILES: [i32; 2] = [23, 24];
    matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory | Interrupted)
        || error.raw_os_error().is_some_and(|code| TOO_MANY_FILES.contains(&code))
}

/// Whether the disk or a quota is full.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// An I/O error with its path.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct FileError {
    /// The file or directory.
    pub path: PathBuf,
    /// The error from the operating system.
    pub source: io::Error,
}

pub(crate) trait OnFile<T> {
    /// Adds the path to the error.
    fn on(self, path: &Path) -> Result<T, FileError>;
}

impl<T> OnFile<T> for io::Result<T> {
    fn on(self, path: &Path) -> Result<T, FileError> {
        self.map_err(|source| FileError { path: path.to_owned(), source })
    }
}
