//! Creates files and directories, and makes their names durable.
//!
//! A private file gets its ACL in the call that creates it. With a later change, another user could
//! open the file in between, and would keep that handle.

#![expect(unsafe_code, reason = "the standard library creates no file with an ACL")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::{AsRawHandle, FromRawHandle};
use std::path::{Component, Path, PathBuf, Prefix};
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION,
    GENERIC_READ, GENERIC_WRITE, INVALID_HANDLE_VALUE,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, CREATE_NEW, CreateDirectoryW, CreateFileW,
    FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, FILE_SHARE_DELETE, FILE_SHARE_READ,
    FILE_SHARE_WRITE, GetFileInformationByHandle, WRITE_DAC,
};

use super::descriptor::Descriptor;
use super::win32::{check_bool, to_wide_path};
use crate::access::Visibility;
use crate::paths::parent_dir;

/// The identity of a file, which is the same through every link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileId {
    volume: u32,
    index: [u32; 2],
}

impl FileId {
    /// Follows links.
    pub fn of(path: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.access_mode(0).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)?;
        let mut found = BY_HANDLE_FILE_INFORMATION::default();
        // SAFETY: the handle is open, and `found` is writable.
        check_bool(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &mut found) })?;
        let index = [found.nFileIndexHigh, found.nFileIndexLow];
        Ok(Self { volume: found.dwVolumeSerialNumber, index })
    }
}

/// Creates a file for writing, and fails if the name exists.
pub fn create_new(path: &Path, visibility: Visibility) -> io::Result<File> {
    if visibility == Visibility::Public {
        return File::create_new(path);
    }
    let descriptor = Descriptor::for_private_file()?;
    let path = to_wide_path(path)?;
    // SAFETY: the path ends with a zero, and the descriptor outlives the call.
    let handle = unsafe {
        CreateFileW(
            path.as_ptr(),
            // `copy_access` needs the right to change the ACL.
            GENERIC_READ | GENERIC_WRITE | WRITE_DAC,
            FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE,
            &descriptor.attributes(),
            CREATE_NEW,
            // A dangling link counts as an existing name.
            FILE_FLAG_OPEN_REPARSE_POINT,
            null_mut(),
        )
    };
    if handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the handle is new, so we are its only owner.
    Ok(unsafe { File::from_raw_handle(handle) })
}

/// Opens a file to read, truncate and continue it. A missing file is created as a private one. Seek
/// to the end before the first write.
pub fn open_private_log(path: &Path) -> io::Result<File> {
    match create_new(path, Visibility::Private) {
        // A handle that only appends could not truncate.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().read(true).write(true).open(path)
        }
        created => created,
    }
}

/// Creates a private directory with its missing parents. An existing directory stays as it is.
pub fn create_private_dirs(path: &Path) -> io::Result<()> {
    let descriptor = Descriptor::for_private_dir()?;
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    for dir in missing.into_iter().rev() {
        let wide = to_wide_path(dir)?;
        // SAFETY: the path ends with a zero, and the descriptor outlives the call.
        match check_bool(unsafe { CreateDirectoryW(wide.as_ptr(), &descriptor.attributes()) }) {
            Err(error) if !dir.is_dir() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Always `None`, because Windows has no files without a name.
pub fn create_unnamed(_: &Path, _: Visibility) -> Option<File> {
    None
}

/// Always fails; see [`create_unnamed`].
pub fn link_unnamed(_: &File, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the content and the metadata of `file` durable.
pub fn sync_file(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Like [`sync_file`], but may leave out metadata that a read does not need.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Makes the creation or renaming of `path` durable, unless Windows refuses to flush the directory,
/// as it does on network drives and for a user who may not write to it.
pub fn sync_name(path: &Path) -> io::Result<()> {
    const REFUSALS: [u32; 4] =
        [ERROR_ACCESS_DENIED, ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION];
    let is_refusal = |code: i32| REFUSALS.contains(&code.cast_unsigned());
    let mut options = OpenOptions::new();
    let dir = options.write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(parent_dir(path));
    match dir.and_then(|dir| dir.sync_all()) {
        Err(error) if error.raw_os_error().is_some_and(is_refusal) => Ok(()),
        synced => synced,
    }
}

/// Makes the content of a file durable that another program has written. Needs the right to write.
pub fn sync_content(path: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).open(path)?.sync_all()
}

/// Whether `path` is a directory, or a device such as `NUL`. A rename must never replace it.
pub fn is_special(path: &Path) -> bool {
    let absolute = std::path::absolute(path).unwrap_or_default();
    if let Some(Component::Prefix(prefix)) = absolute.components().next()
        && let Prefix::DeviceNS(device) = prefix.kind()
        // `\\.\C:\file` is an ordinary file.
        && !device.as_encoded_bytes().ends_with(b":")
    {
        return true;
    }
    fs::metadata(path).is_ok_and(|found| !found.is_file())
}

/// The absolute path without links, in the form that people know.
pub fn resolve_path(path: &Path) -> io::Result<PathBuf> {
    dunce::canonicalize(path)
}
