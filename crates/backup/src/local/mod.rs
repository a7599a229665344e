//! A repository in a directory, which may be a network mount that hangs.
//!
//! `files` has the system calls. Each runs on a thread of the directory's own, and long work is
//! split into short calls, so the deadline limits a stall and not a whole copy.
//!
//! A call that has timed out may still take effect. That is harmless: a file gets its name only
//! when it is complete, a name never gets other content, and only unneeded files are deleted.

mod files;

use std::io::{self, Cursor};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use conclave_archive::listing::Listing;
use conclave_neighbour::Neighbour;
use futures::StreamExt;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

use self::files::RootDir;
use crate::neighbours::{Handle, call};

/// The bytes that one call reads or writes.
const CHUNK_BYTES: u64 = 1 << 20;

/// An open directory. It stays the same directory even if a mount over its path comes or goes.
#[derive(Clone, Debug)]
pub(crate) struct LocalStorage {
    root: Arc<Handle<RootDir>>,
    neighbour: Neighbour,
    wait_max: Duration,
}

impl LocalStorage {
    /// Blocks. Each later call fails after `wait_max` without progress.
    pub(crate) fn open(path: &Path, neighbour: Neighbour, wait_max: Duration) -> io::Result<Self> {
        let root = Arc::new(Handle::new(RootDir::open(path)?));
        Ok(Self { root, neighbour, wait_max })
    }

    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Listing> {
        let subfolder = subfolder.to_owned();
        let mut rest = self.run(move |root| Ok(root.list(&subfolder)?.map(Handle::new))).await?;
        let mut files = Listing::default();
        while let Some(listing) = rest {
            let step = self.run(move |_| {
                let rest = listing.into_inner().read_some(&mut files)?;
                Ok((rest.map(Handle::new), files))
            });
            (rest, files) = step.await?;
        }
        Ok(files)
    }

    /// Returns the length too. The reader keeps no file open.
    pub(crate) async fn read(
        &self,
        object: &str,
    ) -> io::Result<(impl AsyncBufRead + Send + Unpin + use<>, u64)> {
        let object = object.to_owned();
        let name = object.clone();
        let bytes = self.run(move |root| root.length(&name)).await?;
        let storage = self.clone();
        let starts = futures::stream::iter((0..bytes).step_by(CHUNK_BYTES as usize));
        let chunks = starts.then(move |start| {
            let range = start..bytes.min(start.saturating_add(CHUNK_BYTES));
            let storage = storage.clone();
            let object = object.clone();
            async move { storage.run(move |root| root.read(&object, range).map(Cursor::new)).await }
        });
        Ok((StreamReader::new(chunks.boxed()), bytes))
    }

    pub(crate) async fn write(
        &self,
        object: &str,
        mut content: impl AsyncRead + Unpin,
    ) -> io::Result<()> {
        let object = object.to_owned();
        let mut file = self.run(move |root| root.create(&object).map(Handle::new)).await?;
        loop {
            let mut chunk = Vec::new();
            (&mut content).take(CHUNK_BYTES).read_to_end(&mut chunk).await?;
            if (chunk.len() as u64) < CHUNK_BYTES {
                return self.run(move |_| file.into_inner().append(&chunk)?.commit()).await;
            }
            file = self.run(move |_| file.into_inner().append(&chunk).map(Handle::new)).await?;
        }
    }

    pub(crate) async fn delete(&self, object: &str) -> io::Result<()> {
        let object = object.to_owned();
        self.run(move |root| root.delete(&object)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RootDir) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let root = Arc::clone(&self.root);
        call(&self.neighbour, self.wait_max, move || work(root.get())).await?
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn long_files_and_long_listings_stay_whole_across_calls() {
        let dir = tempfile::tempdir().unwrap();
        let storage =
            LocalStorage::open(dir.path(), Neighbour::new("a directory"), Duration::MAX).unwrap();
        for bytes in [1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let content = Vec::from_iter((0..bytes).map(|at| (at % 251) as u8));
            storage.write("a/file", &content[..]).await.unwrap();
            let (mut reader, length) = storage.read("a/file").await.unwrap();
            let mut stored = Vec::new();
            reader.read_to_end(&mut stored).await.unwrap();
            assert!(stored == content && length == bytes);
        }
        for number in 0..200 {
            fs::write(dir.path().join(format!("a/{number}")), "").unwrap();
        }
        assert_eq!(storage.list("a").await.unwrap().objects.len(), 201);
    }

    #[tokio::test]
    async fn a_write_goes_to_the_directory_that_was_opened() {
        let dir = tempfile::tempdir().unwrap();
        let [mount_point, server] = ["mount", "server"].map(|name| dir.path().join(name));
        fs::create_dir(&mount_point).unwrap();
        let storage =
            LocalStorage::open(&mount_point, Neighbour::new("a directory"), Duration::MAX).unwrap();
        fs::rename(&mount_point, &server).unwrap();
        fs::create_dir(&mount_point).unwrap();
        storage.write("a/file", &b"key"[..]).await.unwrap();
        assert_eq!(fs::read(server.join("a/file")).unwrap(), b"key");
        assert_eq!(fs::read_dir(mount_point).unwrap().count(), 0);
    }
}
