//! Advisory locks between our own processes. They never keep anybody from reading a file.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use super::files::{FileId, create_new};
use crate::access::Visibility;

/// The lock of [`try_lock_path`]. A drop releases it.
#[derive(Debug)]
pub struct PathLock {
    file: File,
    _separate: Option<File>,
}

/// Opens the file whose lock stands for the file or directory `path`. Here, that is `path` itself.
pub fn open_lock_file(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Locks `file` exclusively until it is closed.
pub fn try_lock_file(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

/// Locks the file `path` exclusively, through its `file` of [`open_lock_file`]. Also fails with
/// `WouldBlock` if a rename has replaced `path` in the meantime.
pub fn try_lock_path(file: File, path: &Path) -> Result<PathLock, TryLockError> {
    let lock = match file.try_lock() {
        Ok(()) => PathLock { file, _separate: None },
        // NFS grants an exclusive lock only on a file that is open for writing.
        Err(TryLockError::Error(error)) if error.raw_os_error() == Some(libc::EBADF) => {
            try_lock_separately(path)?
        }
        Err(error) => return Err(error),
    };
    let locked = lock.file.metadata().map(|found| FileId::from_metadata(&found));
    match (locked, FileId::of(path)) {
        (Ok(locked), Ok(named)) if locked == named => Ok(lock),
        _ => Err(TryLockError::WouldBlock),
    }
}

/// Locks `NAME.lock`, because `path` may be read-only. A shared lock on `path` also excludes the
/// programs that lock only `path`, such as those of version 0.5.
fn try_lock_separately(path: &Path) -> Result<PathLock, TryLockError> {
    let name = path.with_added_extension("lock");
    let separate = open_separate(&name, path).map_err(|error| {
        TryLockError::Error(io::Error::new(error.kind(), format!("{}: {error}", name.display())))
    })?;
    separate.try_lock()?;
    let file = File::open(path).map_err(TryLockError::Error)?;
    file.try_lock_shared()?;
    Ok(PathLock { file, _separate: Some(separate) })
}

/// Opens `name` for writing. A new file gets the owner of `model`, so that a service can lock it
/// after root has created it.
fn open_separate(name: &Path, model: &Path) -> io::Result<File> {
    let owner = fs::metadata(model)?.uid();
    let file = match create_new(name, Visibility::Private) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            let mut options = OpenOptions::new();
            return options.read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(name);
        }
        created => created?,
    };
    if let Err(error) = fchown(&file, Some(owner), None) {
        // The file would lock the owner out.
        let _ = fs::remove_file(name);
        return Err(error);
    }
    Ok(file)
}
