//! Takes the directory of the Raft log for this process.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::dir::{LogDir, OsDir};
use super::error::OpenError;
use super::format::ids::LogOwner;
use super::format::segment::SEGMENT_BYTES;
use super::journal::create_first_segment;
use crate::disk::sync_dir;

/// The log file of an earlier build, in the parent directory.
const LEGACY_FILE: &str = "raft.redb";

/// Creates a missing log, and locks the directory. Reads no segment.
pub(crate) fn lock_log_dir(path: &Path, owner: LogOwner) -> Result<Arc<dyn LogDir>, OpenError> {
    let failed = |source| OpenError::Io { path: path.to_owned(), source };
    let legacy = path.with_file_name(LEGACY_FILE);
    if legacy.try_exists().map_err(failed)? {
        return Err(OpenError::LegacyFormat { path: legacy });
    }
    if !path.try_exists().map_err(failed)? {
        create_log_dir(path, owner).map_err(failed)?;
    }
    // Sync an existing directory too: its creator may have been killed before the sync.
    sync_dir(parent(path)).map_err(failed)?;
    let dir = OsDir::lock(path).map_err(failed)?;
    let dir = dir.ok_or_else(|| OpenError::InUse { path: path.to_owned() })?;
    Ok(Arc::new(dir))
}

/// Creates a log atomically, so that a directory without segments always means damage.
fn create_log_dir(path: &Path, owner: LogOwner) -> io::Result<()> {
    let unfinished = path.with_added_extension("tmp");
    match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::create_dir(&unfinished)?,
    }
    let dir = OsDir::lock(&unfinished)?;
    let dir = dir.ok_or_else(|| io::Error::from(io::ErrorKind::ResourceBusy))?;
    create_first_segment(&dir, owner, SEGMENT_BYTES)?;
    fs::rename(&unfinished, path)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}
