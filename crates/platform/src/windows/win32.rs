//! The conventions of the Windows API for errors and strings.

use std::ffi::OsStr;
use std::io;
use std::os::windows::ffi::OsStrExt;
use std::path::{Component, Path, Prefix};

/// The longest path that every call takes without the prefix `\\?\`.
const PLAIN_PATH_LEN_MAX: usize = 247;

/// For a call that returns zero after a failure.
pub(super) fn check_bool(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// For a call that returns its error code.
pub(super) fn check_code(code: u32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

/// UTF-16 with a terminating zero.
pub(super) fn to_wide(text: impl AsRef<OsStr>) -> io::Result<Vec<u16>> {
    let mut wide: Vec<u16> = text.as_ref().encode_wide().collect();
    if wide.contains(&0) {
        return Err(io::ErrorKind::InvalidFilename.into());
    }
    wide.push(0);
    Ok(wide)
}

/// Like [`to_wide`], for a path of any length.
pub(super) fn to_wide_path(path: &Path) -> io::Result<Vec<u16>> {
    let path = std::path::absolute(path)?;
    let mut wide = to_wide(&path)?;
    if path.as_os_str().len() > PLAIN_PATH_LEN_MAX
        && let Some(Component::Prefix(prefix)) = path.components().next()
    {
        let (old, new) = match prefix.kind() {
            Prefix::Disk(_) => ("", r"\\?\"),
            Prefix::DeviceNS(_) => (r"\\.\", r"\\?\"),
            Prefix::UNC(..) => (r"\\", r"\\?\UNC\"),
            _ => return Ok(wide),
        };
        wide.splice(..old.len(), new.encode_utf16());
    }
    Ok(wide)
}
