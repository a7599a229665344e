//! Certificate and key files. Writes are durable and never overwrite; reads have a size limit.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use thiserror::Error;
use zeroize::Zeroizing;

/// The size limit for reading. A certificate chain has only a few kilobytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Creates and syncs a file readable only by the owner (mode 0600).
///
/// # Errors
/// If the file exists, or cannot be written and synced. A partly written file is removed.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    create(path, bytes, 0o600)
}

/// Creates and syncs a world-readable file (mode 0644, less the umask).
///
/// # Errors
/// See [`write_private`].
pub fn write_public(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    create(path, bytes, 0o644)
}

/// Why a file could not be read or written.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum FileError {
    /// The file exists, and is never overwritten.
    #[error("{} exists already and was left as it is; move it away or choose another path", .0.display())]
    Exists(PathBuf),
    /// A system call failed.
    #[error("cannot {verb} {}: {source}; check the path and its permissions", path.display())]
    Io {
        /// Either "read" or "write".
        verb: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Larger than any certificate or key file.
    #[error("{} is larger than {FILE_BYTES_MAX} bytes; it is not a PEM file of certificates or a key", .0.display())]
    TooLarge(PathBuf),
    /// A private key is accessible to every user of the machine.
    #[error("the private key {} is open to every user (mode {mode:03o}); run `chmod 600` on it", path.display())]
    OpenToAll { path: PathBuf, mode: u32 },
}

fn create(path: &Path, bytes: &[u8], mode: u32) -> Result<(), FileError> {
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(mode).open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(FileError::Exists(path.to_owned()));
        }
        Err(error) => return Err(io_error("write", path, error)),
    };
    let written = file
        .write_all(bytes)
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(parent_dir(path))?.sync_all());
    written.map_err(|error| {
        // Leave no partial key behind. If the removal fails too, the write error matters more.
        let _ = std::fs::remove_file(path);
        io_error("write", path, error)
    })
}

fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    }
}

pub(crate) fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let file = File::open(path).map_err(|error| io_error("read", path, error))?;
    read_open(path, &file)
}

/// Reads a private key, and rejects a file accessible to every user. Group access is allowed,
/// because orchestrators use groups to mount secrets.
///
/// # Errors
/// If the file cannot be read, is too large, or is accessible to every user.
pub fn read_private(path: &Path) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let file = File::open(path).map_err(|error| io_error("read", path, error))?;
    let metadata = file.metadata().map_err(|error| io_error("read", path, error))?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o007 != 0 {
        return Err(FileError::OpenToAll { path: path.to_owned(), mode });
    }
    read_open(path, &file)
}

fn read_open(path: &Path, file: &File) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let size = file.metadata().map_err(|error| io_error("read", path, error))?.len();
    // Allocate the full size now, because a growing buffer leaves copies of the key behind.
    let capacity = usize::try_from(size.min(FILE_BYTES_MAX) + 1).unwrap_or_default();
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| io_error("read", path, error))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileError::TooLarge(path.to_owned()));
    }
    Ok(bytes)
}

fn io_error(verb: &'static str, path: &Path, source: io::Error) -> FileError {
    FileError::Io { verb, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn keys_are_private_and_nothing_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key.pem");
        write_private(&key, b"secret").unwrap();
        assert_eq!(mode(&key), 0o600);
        assert_eq!(read_private(&key).unwrap().as_slice(), b"secret");
        assert!(matches!(write_private(&key, b"other"), Err(FileError::Exists(_))));
        assert!(matches!(write_public(&key, b"other"), Err(FileError::Exists(_))));
        assert_eq!(read(&key).unwrap().as_slice(), b"secret");

        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();
        let error = read_private(&key).unwrap_err().to_string();
        assert!(error.contains("mode 644") && error.contains("chmod 600"), "{error}");
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o640)).unwrap();
        read_private(&key).unwrap();
    }

    #[test]
    fn reading_has_a_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large.pem");
        write_public(&path, &vec![b'x'; FILE_BYTES_MAX as usize + 1]).unwrap();
        assert!(matches!(read(&path), Err(FileError::TooLarge(_))));
        assert!(matches!(read(&dir.path().join("none")), Err(FileError::Io { .. })));
    }
}
