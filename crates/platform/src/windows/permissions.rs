//! Reads and copies the ACLs of files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::AsRawHandle;
use std::path::Path;

use windows_sys::Win32::Foundation::{GENERIC_ALL, GENERIC_READ, GENERIC_WRITE};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_ADD_FILE, FILE_APPEND_DATA, FILE_FLAG_BACKUP_SEMANTICS, FILE_READ_DATA, FILE_TYPE_CHAR,
    FILE_TYPE_PIPE, FILE_WRITE_DATA, GetFileType, WRITE_DAC, WRITE_OWNER,
};

use super::descriptor::{EVERYONE, FileSecurity, current_user};
use crate::access::{Exposure, FileAccess};
use crate::paths::parent_dir;

/// The rights to change a file, or to give oneself further rights.
const WRITE_RIGHTS: u32 =
    FILE_WRITE_DATA | FILE_APPEND_DATA | WRITE_DAC | WRITE_OWNER | GENERIC_WRITE | GENERIC_ALL;
const READ_RIGHTS: u32 = FILE_READ_DATA | GENERIC_READ;
/// The system and the group Administrators, which can take any file anyway.
const ADMINISTRATORS: [&str; 2] = ["S-1-5-18", "S-1-5-32-544"];
/// In an ACL, this SID stands for the file's owner.
const OWNER_RIGHTS: &str = "S-1-3-4";

/// Takes an open file instead of a path, because another user may swap the file at any time.
pub fn read_access(file: &File) -> io::Result<FileAccess> {
    if is_device(file) {
        return Ok(FileAccess {
            has_trusted_owner: false,
            is_writable_by_others: true,
            exposure: None,
            is_special: true,
        });
    }
    let security = FileSecurity::of(file)?;
    let owner = security.owner()?;
    let user = current_user()?;
    let is_trusted = |sid: &str| sid == user || ADMINISTRATORS.contains(&sid);
    let mut access = FileAccess {
        has_trusted_owner: is_trusted(&owner),
        is_writable_by_others: false,
        exposure: None,
        is_special: false,
    };
    for entry in security.allow_entries()? {
        let is_other = !is_trusted(&entry.sid) && entry.sid != owner && entry.sid != OWNER_RIGHTS;
        access.is_writable_by_others |= is_other && entry.rights & WRITE_RIGHTS != 0;
        if entry.rights & (READ_RIGHTS | WRITE_RIGHTS) != 0
            && let Some(group) = name_group_of_all(&entry.sid)
        {
            access.exposure = Some(Exposure::Group(group));
        }
    }
    Ok(access)
}

/// Gives a new private `file` the ACL of `model`. Its owner stays this user, because naming another
/// one takes a privilege.
pub fn copy_access(model: &Path, file: &File) -> io::Result<()> {
    FileSecurity::of(&File::open(model)?)?.copy_acl_to(file)
}

/// Does nothing: Windows has no umask, and a public file inherits the ACL of its directory.
pub fn allow_all_readers(_: &File) -> io::Result<()> {
    Ok(())
}

/// Fails unless this user may create files in the directory of `path`. Creates nothing.
pub fn require_creatable(path: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.access_mode(FILE_ADD_FILE).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options.open(parent_dir(path)).map(drop)
}

/// Whether a flag of the file is known to forbid its replacement.
pub fn is_immutable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.permissions().readonly())
}

/// The name of a group that takes in users without anybody choosing them.
fn name_group_of_all(sid: &str) -> Option<&'static str> {
    Some(match sid {
        EVERYONE => "Everyone",
        "S-1-2-0" => "Local",
        "S-1-5-2" => "Network",
        "S-1-5-4" => "Interactive",
        "S-1-5-11" => "Authenticated Users",
        "S-1-5-32-545" => "Users",
        "S-1-5-32-546" => "Guests",
        _ if sid.starts_with("S-1-5-21-") && sid.ends_with("-513") => "Domain Users",
        _ => return None,
    })
}

#[expect(unsafe_code, reason = "the standard library takes a pipe for a file")]
fn is_device(file: &File) -> bool {
    // SAFETY: the handle is open.
    matches!(unsafe { GetFileType(file.as_raw_handle()) }, FILE_TYPE_CHAR | FILE_TYPE_PIPE)
}
