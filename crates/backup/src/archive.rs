//! The location of the audit archive. `conclave_archive` decides what to do with it.

use std::fmt;
use std::io::{self, Cursor};
use std::sync::Arc;

use conclave_archive::listing::Listing;
use conclave_archive::{Absence, ArchiveFiles, Computation, Outage, Stored};
use conclave_audit::archive::FILE_BYTES_MAX;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;

use crate::error::BackupError;
use crate::location::Location;
use crate::neighbours::{NODE_WAIT_MAX, archive_neighbour};
use crate::storage::{ObjectReader, Storage, blocking, find_absence};

/// An oversized file is cut off here. Its start shows its format, and fails every verification.
const OVERSIZED_START_BYTES: u64 = 8;
/// Readers fetch 16 files at a time, and a file may have 320 MiB. So larger ones than this take turns.
const PARALLEL_BYTES_MAX: u64 = 16 << 20;

/// An open archive. It has no way to delete a file.
#[derive(Clone, Debug)]
pub struct ArchiveStore {
    location: Location,
    storage: Storage,
    large_read: Arc<Mutex<()>>,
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
        Ok(Self { location: location.clone(), storage: opened.await?, large_read: Arc::default() })
    }

    async fn read_opened(&self, opened: io::Result<(ObjectReader, u64)>) -> Result<Stored, Outage> {
        let read = async {
            let (reader, bytes) = opened?;
            let bytes = if bytes > FILE_BYTES_MAX { OVERSIZED_START_BYTES } else { bytes };
            let _turn = match bytes > PARALLEL_BYTES_MAX {
                true => Some(self.large_read.lock().await),
                false => None,
            };
            let mut content = Vec::with_capacity(bytes as usize);
            reader.take(bytes).read_to_end(&mut content).await?;
            Ok(content)
        };
        match read.await {
            Ok(content) => Ok(Ok(content)),
            Err(error) => find_absence(&error).map(Err).ok_or_else(|| self.failed("read", &error)),
        }
    }

    fn failed(&self, verb: &'static str, error: &io::Error) -> Outage {
        Outage(self.location.failed(verb, error).to_string().replace(char::is_control, " "))
    }
}

impl ArchiveFiles for ArchiveStore {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Stored, Outage>> {
        Box::pin(async { self.read_opened(self.storage.read(path).await).await })
    }

    fn read_hidden<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stored>, Outage>> {
        Box::pin(async {
            match self.storage.read_hidden(path, None).await {
                None => Ok(None),
                // The credentials may list versions, but not read them.
                Some(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                    Ok(Some(Err(Absence::Hidden)))
                }
                Some(opened) => self.read_opened(opened).await.map(Some),
            }
        })
    }

    fn has<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, Outage>> {
        Box::pin(async {
            let Err(error) = self.storage.read(path).await else { return Ok(true) };
            find_absence(&error)
                .map(|it| !it.is_removed())
                .ok_or_else(|| self.failed("read", &error))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Listing, Outage>> {
        Box::pin(self.storage.list_all(folder).map_err(|error| self.failed("list", &error)))
    }

    fn describe_unseen(&self) -> Option<String> {
        self.storage.describe_unseen(self)
    }

    fn write<'a>(&'a self, path: &'a str, content: &'a [u8]) -> BoxFuture<'a, Result<(), Outage>> {
        let written = self.storage.write(path, Cursor::new(content));
        Box::pin(written.map_err(|error| self.failed("write to", &error)))
    }

    fn run(&self, work: Computation) -> BoxFuture<'_, Result<(), Outage>> {
        Box::pin(blocking(work).map(Ok))
    }
}

impl fmt::Display for ArchiveStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.location.to_string().trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_start_of_an_oversized_file_is_read() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("entries")).unwrap();
        let file = std::fs::File::create(dir.path().join("entries/large")).unwrap();
        file.set_len(FILE_BYTES_MAX + 1).unwrap();
        let location = Location::Folder(dir.path().to_owned());
        let store = ArchiveStore::connect(&location, false).await.unwrap();
        let content = store.read("entries/large").await.unwrap().unwrap();
        assert_eq!(content.len() as u64, OVERSIZED_START_BYTES);
    }
}
