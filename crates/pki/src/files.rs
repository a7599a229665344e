//! Certificate and key files. Writes are durable and never overwrite; reads have a size limit.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use conclave_input::{Input, InputError};
use conclave_platform::Visibility;
use conclave_platform::files::{create_new, sync_file, sync_name};
use thiserror::Error;
use zeroize::Zeroizing;

/// Creates and syncs a file readable only by the owner (mode 0600 on Unix).
///
/// # Errors
/// If the file exists, or cannot be written and synced. A partly written file is removed.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    create(path, bytes, Visibility::Private)
}

/// Creates and syncs a file that others may read (mode 0644 on Unix, less the umask).
///
/// # Errors
/// See [`write_private`].
pub fn write_public(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    create(path, bytes, Visibility::Public)
}

/// Why a file could not be read or written.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum FileError {
    /// The file exists, and is never overwritten.
    #[error("{} exists already and was left as it is; move it away or choose another path", .0.display())]
    Exists(PathBuf),
    /// A system call failed.
    #[error("cannot write {}: {source}; check the path and its permissions", path.display())]
    Write { path: PathBuf, source: io::Error },
    /// The file is unreadable, too large, not text, or a key that every user can open.
    #[error(transparent)]
    Read(#[from] InputError),
}

fn create(path: &Path, bytes: &[u8], visibility: Visibility) -> Result<(), FileError> {
    let mut file = match create_new(path, visibility) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(FileError::Exists(path.to_owned()));
        }
        Err(error) => return Err(write_error(path, error)),
    };
    let written =
        file.write_all(bytes).and_then(|()| sync_file(&file)).and_then(|()| sync_name(path));
    written.map_err(|error| {
        // Leave no partial key behind. If the removal fails too, the write error matters more.
        let _ = std::fs::remove_file(path);
        write_error(path, error)
    })
}

pub(crate) fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, FileError> {
    read_pem(Input::open(path)?)
}

/// Reads a PEM file with a private key.
///
/// # Errors
/// If the file cannot be read, is too large, or is accessible to every user.
pub fn read_private(path: &Path) -> Result<Zeroizing<Vec<u8>>, FileError> {
    read_pem(Input::open_private(path)?)
}

fn read_pem(input: Input<'_>) -> Result<Zeroizing<Vec<u8>>, FileError> {
    Ok(Zeroizing::new(input.pem()?.as_bytes().to_vec()))
}

fn write_error(path: &Path, source: io::Error) -> FileError {
    FileError::Write { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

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
        write_public(&path, &vec![b'x'; conclave_input::PEM_FILE.bytes_max + 1]).unwrap();
        assert!(matches!(read(&path), Err(FileError::Read(InputError::TooLarge { .. }))));
        assert!(matches!(
            read(&dir.path().join("none")),
            Err(FileError::Read(InputError::Io { .. }))
        ));
    }
}
