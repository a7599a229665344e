//! A directory as the client for macOS and Windows uses it: only to read an audit archive.

use std::fs::FileType;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use conclave_neighbour::Neighbour;
use tokio::fs::{self, File};
use tokio::io::{AsyncRead, BufReader};

/// Has the methods of the type in `local`. It serves only commands, which a person can interrupt,
/// so it waits for a hanging directory.
#[derive(Debug)]
pub(crate) struct LocalStorage(PathBuf);

impl LocalStorage {
    pub(crate) fn open(path: &Path, _: Neighbour, _: Duration) -> io::Result<Self> {
        path.read_dir().map(|_| Self(path.to_owned()))
    }

    pub(crate) async fn list(&self, dir: &str) -> io::Result<Vec<(String, SystemTime)>> {
        self.list_type(dir, FileType::is_file).await
    }

    pub(crate) async fn list_folders(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(self.list_type(dir, FileType::is_dir).await?.into_iter().map(|(path, _)| path).collect())
    }

    // Blocking: no node or agent runs this code.
    async fn list_type(
        &self,
        dir: &str,
        is_wanted: fn(&FileType) -> bool,
    ) -> io::Result<Vec<(String, SystemTime)>> {
        let mut listed = Vec::new();
        let mut entries = match fs::read_dir(self.0.join(dir)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(listed),
            entries => entries?,
        };
        while let Some(entry) = entries.next_entry().await? {
            let found = match entry.metadata().await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
            if is_wanted(&found.file_type())
                && let Some(name) = entry.file_name().to_str()
            {
                listed.push((format!("{dir}/{name}"), found.modified()?));
            }
        }
        Ok(listed)
    }

    // Blocking: no node or agent runs this code.
    pub(crate) async fn read(&self, object: &str) -> io::Result<(BufReader<File>, u64)> {
        let path = self.0.join(object);
        match fs::symlink_metadata(&path).await? {
            found if found.is_file() => Ok((BufReader::new(File::open(path).await?), found.len())),
            _ => Err(io::Error::other("not a regular file")),
        }
    }

    pub(crate) async fn write(&self, _: &str, _: impl AsyncRead) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "writing needs Linux"))
    }

    pub(crate) async fn delete(&self, _: &str) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "deleting needs Linux"))
    }
}
