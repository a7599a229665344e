//! Advisory locks between our own processes. They never keep anybody from reading a file.

#![expect(unsafe_code, reason = "the standard library locks only whole files")]

use std::fs::{File, TryLockError};
use std::io;
use std::os::windows::io::AsRawHandle;
use std::path::Path;

use windows_sys::Win32::Foundation::ERROR_LOCK_VIOLATION;
use windows_sys::Win32::Storage::FileSystem::LockFile;

use super::files::{create_new, open_private_log};
use super::permissions::copy_access;
use super::win32::check_bool;
use crate::access::Visibility;

/// The upper half of the offset of the locked byte. Windows refuses reads of a locked range, so
/// the byte lies beyond the end of any file.
const OFFSET_HIGH: u32 = 1 << 30;

/// The lock of [`try_lock_path`]. A drop releases it.
#[derive(Debug)]
pub struct PathLock {
    _file: File,
}

/// Opens the file whose lock stands for the file or directory `path`. That is a separate file,
/// because Windows locks no directory, and may refuse to replace an open file.
pub fn open_lock_file(path: &Path) -> io::Result<File> {
    if path.is_dir() {
        return open_private_log(&path.join(".lock"));
    }
    let lock = path.with_added_extension("lock");
    match create_new(&lock, Visibility::Private) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => File::open(lock),
        // Whoever may open `path` may lock it, such as a service after an administrator.
        created => created.and_then(|file| copy_access(path, &file).map(|()| file)),
    }
}

/// Locks `file` exclusively until it is closed.
pub fn try_lock_file(file: &File) -> Result<(), TryLockError> {
    // SAFETY: the handle is open.
    match check_bool(unsafe { LockFile(file.as_raw_handle(), 0, OFFSET_HIGH, 1, 0) }) {
        Err(error) if error.raw_os_error() == Some(ERROR_LOCK_VIOLATION.cast_signed()) => {
            Err(TryLockError::WouldBlock)
        }
        locked => locked.map_err(TryLockError::Error),
    }
}

/// Locks a file exclusively, through its `file` of [`open_lock_file`]. A rename of the file leaves
/// the lock in place.
pub fn try_lock_path(file: File, _: &Path) -> Result<PathLock, TryLockError> {
    try_lock_file(&file)?;
    Ok(PathLock { _file: file })
}
