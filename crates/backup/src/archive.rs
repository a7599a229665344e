//! The location of the audit archive. `conclave_audit::archive` has the formats.

use std::io::{Cursor, ErrorKind};

use conclave_audit::archive::FILE_BYTES_MAX;
use tokio::io::AsyncReadExt;

use crate::error::BackupError;
use crate::location::Location;
use crate::neighbours::{NODE_WAIT_MAX, archive_neighbour};
use crate::storage::{ObjectReader, Storage};

/// An open archive. It has no way to delete a file.
#[derive(Debug)]
pub struct ArchiveStore {
    location: Location,
    storage: Storage,
}

impl ArchiveStore {
    /// Opens the location without blocking. With `creates`, a missing directory gets mode 700.
    pub async fn connect(location: &Location, creates: bool) -> Result<Self, BackupError> {
        let opened = location.call(archive_neighbour, move |location| {
            if creates {
                location.create_folder()?;
            }
            location.open_storage(archive_neighbour, NODE_WAIT_MAX)
        });
        Ok(Self { location: location.clone(), storage: opened.await? })
    }

    /// The address under which the archive was opened.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Whether the file exists.
    pub async fn has(&self, path: &str) -> Result<bool, BackupError> {
        Ok(self.open(path).await?.is_some())
    }

    /// `None` for a missing file. An oversized file is cut off, and so fails its verification.
    pub async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let Some((reader, bytes)) = self.open(path).await? else { return Ok(None) };
        let bytes = bytes.min(FILE_BYTES_MAX);
        let mut content = Vec::with_capacity(bytes as usize);
        let read = reader.take(bytes).read_to_end(&mut content).await;
        read.map_err(|error| self.location.failed("read", error))?;
        Ok(Some(content))
    }

    /// Writes a file atomically and durably.
    pub async fn write(&self, path: &str, content: &[u8]) -> Result<(), BackupError> {
        let written = self.storage.write(path, Cursor::new(content)).await;
        written.map_err(|error| self.location.failed("write to", error))
    }

    /// The sorted paths of the days in `folder`.
    pub async fn list_days(&self, folder: &str) -> Result<Vec<String>, BackupError> {
        let listed = self.storage.list_folders(folder).await;
        let mut days = listed.map_err(|error| self.location.failed("list", error))?;
        days.retain(|path| path.contains("/date="));
        days.sort_unstable();
        Ok(days)
    }

    /// The sorted paths of the complete files of a day.
    pub async fn list_files(&self, day: &str) -> Result<Vec<String>, BackupError> {
        let listed = self.storage.list(day).await;
        let listed = listed.map_err(|error| self.location.failed("list", error))?;
        let mut paths: Vec<_> = listed.into_iter().map(|(path, _)| path).collect();
        paths.retain(|path| path.rsplit('.').next() == Some("gz"));
        paths.sort_unstable();
        Ok(paths)
    }

    async fn open(&self, path: &str) -> Result<Option<(ObjectReader, u64)>, BackupError> {
        match self.storage.read(path).await {
            Ok(opened) => Ok(Some(opened)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.location.failed("read", error)),
        }
    }
}
