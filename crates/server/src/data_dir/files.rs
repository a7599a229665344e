//! File helpers: atomic writes, bounded reads, and protection against links.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use conclave_seal::StartCode;
use conclave_seal::stored::STORED_SHARE_LEN_MAX;
use prost::Message;

use crate::data_dir::error::{DataDirError, damaged, io_at};

/// The format number of all files.
pub(crate) const FORMAT: u32 = 1;
/// The largest of the small files, in bytes: a share.
const FILE_LEN_MAX: u64 = STORED_SHARE_LEN_MAX as u64;

/// Writes the line `NAME CODE` to `path`, or removes the file if the node has no code to show.
/// Operators read the start code from this file to authenticate the node's process.
pub(crate) fn put_start_code(
    path: &Path,
    name: &str,
    code: Option<&StartCode>,
) -> Result<(), DataDirError> {
    let Some(code) = code else { return remove_if_present(path) };
    path.parent()
        .map_or(Ok(()), create_private_dir)
        .and_then(|()| write_atomically(path, format!("{name} {code}\n").as_bytes()))
        .map_err(|error| DataDirError::Setting("start_code_file", Box::new(error)))
}

/// Creates the node's private directory in `cache_dir`.
pub(crate) fn create_cache_dir(path: &Path) -> Result<(), DataDirError> {
    create_private_dir(path).map_err(|error| DataDirError::Setting("cache_dir", Box::new(error)))
}

pub(super) fn remove_if_present(path: &Path) -> Result<(), DataDirError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_at(path)),
    }
}

/// Removes the directory `path` with its contents, if the directory exists.
pub(super) fn remove_tree(path: &Path) -> Result<(), DataDirError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_at(path)),
    }
}

pub(super) fn exists(path: &Path) -> Result<bool, DataDirError> {
    path.try_exists().map_err(io_at(path))
}

/// Refuses links in `path`.
pub(super) fn refuse_links(path: &Path) -> Result<(), DataDirError> {
    let metadata = path.symlink_metadata().map_err(io_at(path))?;
    if metadata.is_dir() {
        let mut entries = fs::read_dir(path).map_err(io_at(path))?;
        return entries.try_for_each(|entry| refuse_links(&entry.map_err(io_at(path))?.path()));
    }
    match metadata.is_file() && metadata.nlink() == 1 {
        true => Ok(()),
        false => Err(DataDirError::Link { path: path.to_owned() }),
    }
}

pub(super) fn create_private_dir(path: &Path) -> Result<(), DataDirError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io_at(path))
}

pub(super) fn sync_dir(path: &Path) -> Result<(), DataDirError> {
    match File::open(path) {
        Ok(dir) => dir.sync_all().map_err(io_at(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(DataDirError::Io { path: path.to_owned(), source }),
    }
}

pub(super) fn read_file(path: &Path) -> Result<Option<Vec<u8>>, DataDirError> {
    read_file_up_to(path, FILE_LEN_MAX)
}

pub(super) fn read_file_up_to(path: &Path, len_max: u64) -> Result<Option<Vec<u8>>, DataDirError> {
    let length = match fs::metadata(path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(DataDirError::Io { path: path.to_owned(), source }),
    };
    if length > len_max {
        return Err(damaged(path, "it is too large"));
    }
    fs::read(path).map(Some).map_err(io_at(path))
}

/// Writes a whole file or nothing: under another name, then synced and renamed.
pub(super) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), DataDirError> {
    let temporary = path.with_extension("new");
    // Always create a new file: an attacker may have planted a link while the node was stopped.
    remove_if_present(&temporary)?;
    let mut file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(&temporary)
        .map_err(io_at(&temporary))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(io_at(&temporary))?;
    fs::rename(&temporary, path).map_err(io_at(path))?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

pub(super) fn decode_file<M: Message + Default>(
    path: &Path,
    bytes: &[u8],
) -> Result<M, DataDirError> {
    M::decode(bytes).map_err(|_| damaged(path, "it does not parse"))
}

pub(super) fn check_format(path: &Path, format: u32) -> Result<(), DataDirError> {
    if format == FORMAT {
        Ok(())
    } else {
        Err(damaged(path, "its format is not known to this version"))
    }
}
