//! Creates files and directories, and makes their names durable.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, fsync, linkat};

use crate::access::Visibility;
use crate::paths::parent_dir;

/// The identity of a file, which is the same through every symbolic link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// Follows links.
    pub fn of(path: &Path) -> io::Result<Self> {
        Ok(Self::from_metadata(&fs::metadata(path)?))
    }

    pub(super) fn from_metadata(found: &fs::Metadata) -> Self {
        Self { device: found.dev(), inode: found.ino() }
    }
}

/// Creates a file for writing, and fails if the name exists.
pub fn create_new(path: &Path, visibility: Visibility) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(mode_of(visibility)).open(path)
}

/// Opens a file to read, truncate and continue it. A missing file is created as a private one. Seek
/// to the end before the first write.
pub fn open_private_log(path: &Path) -> io::Result<File> {
    let mode = mode_of(Visibility::Private);
    OpenOptions::new().read(true).append(true).create(true).mode(mode).open(path)
}

/// Creates a private directory with its missing parents. An existing directory stays as it is.
pub fn create_private_dirs(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates a file that disappears with the process, unless [`link_unnamed`] names it. `None` if the
/// system has no such files, or if the file could not get a name later.
pub fn create_unnamed(dir: &Path, visibility: Visibility) -> Option<File> {
    let flags: Option<i32> = cfg_select! {
        target_os = "linux" => Some(libc::O_TMPFILE),
        _ => None,
    };
    let file =
        OpenOptions::new().write(true).custom_flags(flags?).mode(mode_of(visibility)).open(dir);
    file.ok().filter(|file| descriptor_path(file).exists())
}

/// Gives a file of [`create_unnamed`] a name that does not exist yet.
pub fn link_unnamed(file: &File, path: &Path) -> io::Result<()> {
    Ok(linkat(CWD, descriptor_path(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

/// Makes the content and the metadata of `file` durable.
pub fn sync_file(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| fall_back_to_fsync(file, error))
}

/// Like [`sync_file`], but may leave out metadata that a read does not need.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| fall_back_to_fsync(file, error))
}

/// Makes the creation or renaming of `path` durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    sync_file(&File::open(parent_dir(path))?)
}

/// Makes the content of a file durable that another program has written.
pub fn sync_content(path: &Path) -> io::Result<()> {
    sync_file(&File::open(path)?)
}

/// Whether `path` exists, but is not a regular file. A rename must never replace it.
pub fn is_special(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_file())
}

/// The absolute path without links, in the form that people know.
pub fn resolve_path(path: &Path) -> io::Result<PathBuf> {
    path.canonicalize()
}

/// On macOS, the standard library syncs with `F_FULLFSYNC`, which SMB and other file systems refuse.
/// Any other `error` stands, because a second sync could hide lost data.
fn fall_back_to_fsync(file: &File, error: io::Error) -> io::Result<()> {
    const REFUSALS: [i32; 4] = [libc::ENOTSUP, libc::EOPNOTSUPP, libc::ENOTTY, libc::EINVAL];
    let is_refusal = error.raw_os_error().is_some_and(|code| REFUSALS.contains(&code));
    if cfg!(target_os = "macos") && is_refusal { Ok(fsync(file)?) } else { Err(error) }
}

fn mode_of(visibility: Visibility) -> u32 {
    match visibility {
        Visibility::Private => 0o600,
        Visibility::Public => 0o644,
    }
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
