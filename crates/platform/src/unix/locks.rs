//! Advisory locks between our own processes. They never keep anybody from reading a file.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use super::files::FileId;

/// Opens the file whose lock stands for the file or directory `path`. Here, that is `path` itself.
pub fn open_lock_file(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Locks `file` exclusively until it is closed.
pub fn try_lock_file(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

/// Whether a file of [`open_lock_file`] still stands for `path`, which a rename may have replaced.
pub fn is_lock_current(lock: &File, path: &Path) -> bool {
    let locked = lock.metadata().map(|found| FileId::from_metadata(&found));
    matches!((locked, FileId::of(path)), (Ok(locked), Ok(named)) if locked == named)
}
