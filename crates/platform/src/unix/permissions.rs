//! Reads and copies the owner and the permissions of files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::Access;

use crate::access::{Exposure, FileAccess};
use crate::paths::parent_dir;

/// Takes an open file instead of a path, because another user may swap the file at any time.
pub fn read_access(file: &File) -> io::Result<FileAccess> {
    let found = file.metadata()?;
    Ok(FileAccess {
        has_trusted_owner: [0, rustix::process::geteuid().as_raw()].contains(&found.uid()),
        is_writable_by_others: found.mode() & 0o022 != 0,
        exposure: (found.mode() & 0o007 != 0).then(|| Exposure::Mode(found.mode() & 0o777)),
        is_special: !found.is_file() && !found.file_type().is_fifo(),
    })
}

/// Gives a new private `file` the owner, the mode and the ACL of `model`.
pub fn copy_access(model: &Path, file: &File) -> io::Result<()> {
    let found = fs::metadata(model)?;
    fchown(file, Some(found.uid()), Some(found.gid()))?;
    copy_acl(model, file)?;
    file.set_permissions(found.permissions())
}

/// Lets every user read `file`, whatever the umask.
pub fn allow_all_readers(file: &File) -> io::Result<()> {
    const READABLE: u32 = 0o444;
    let mode = file.metadata()?.mode() & 0o777;
    if mode & READABLE == READABLE {
        return Ok(());
    }
    file.set_permissions(fs::Permissions::from_mode(mode | READABLE))
}

/// Fails unless this user may create files in the directory of `path`. Creates nothing.
pub fn require_creatable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(parent_dir(path), Access::WRITE_OK | Access::EXEC_OK)?)
}

/// Whether a flag of the file is known to forbid its replacement.
#[cfg(target_os = "linux")]
pub fn is_immutable(path: &Path) -> bool {
    use rustix::fs::{IFlags, ioctl_getflags};
    let flags = File::open(path).ok().and_then(|file| ioctl_getflags(file).ok());
    flags.is_some_and(|flags| flags.intersects(IFlags::IMMUTABLE | IFlags::APPEND))
}

/// Whether a flag of the file is known to forbid its replacement.
#[cfg(target_os = "macos")]
pub fn is_immutable(path: &Path) -> bool {
    let flags = libc::UF_IMMUTABLE | libc::UF_APPEND | libc::SF_IMMUTABLE | libc::SF_APPEND;
    rustix::fs::stat(path).is_ok_and(|found| found.st_flags & flags != 0)
}

/// With an ACL, the group bits of the mode are a mask, and would give the owning group new rights.
#[cfg(target_os = "linux")]
fn copy_acl(model: &Path, file: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
    use rustix::io::Errno;

    const ATTRIBUTE: &str = "system.posix_acl_access";
    /// The limit of Linux for an extended attribute.
    const ACL_BYTES_MAX: usize = 64 << 10;

    let mut acl = vec![0_u8; ACL_BYTES_MAX];
    let copied = match getxattr(model, ATTRIBUTE, &mut acl[..]) {
        Ok(len) => return Ok(fsetxattr(file, ATTRIBUTE, &acl[..len], XattrFlags::empty())?),
        // The new file may have inherited an ACL from its directory.
        Err(Errno::NODATA) => fremovexattr(file, ATTRIBUTE),
        Err(error) => Err(error),
    };
    if let Err(Errno::NODATA | Errno::NOTSUP) = copied { Ok(()) } else { Ok(copied?) }
}

#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "only the C library copies an ACL")]
fn copy_acl(model: &Path, file: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let model = File::open(model)?;
    let no_state = std::ptr::null_mut();
    // SAFETY: both descriptors stay open during the call, and the state may be null.
    match unsafe {
        libc::fcopyfile(model.as_raw_fd(), file.as_raw_fd(), no_state, libc::COPYFILE_ACL)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
