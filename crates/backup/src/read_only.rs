//! A directory as the client for macOS and Windows uses it: only to read an audit archive.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_archive::listing::{Form, Listing, StoredObject};
use conclave_neighbour::Neighbour;
use tokio::fs::{self, File};
use tokio::io::{AsyncRead, BufReader};

use crate::error::NotAFile;

/// Has the methods of the type in `local`. It serves only commands, which a person can interrupt,
/// so it waits for a hanging directory.
#[derive(Clone, Debug)]
pub(crate) struct LocalStorage(PathBuf);

impl LocalStorage {
    pub(crate) fn open(path: &Path, _: Neighbour, _: Duration) -> io::Result<Self> {
        path.read_dir().map(|_| Self(path.to_owned()))
    }

    // Blocking: no node or agent runs this code.
    pub(crate) async fn list(&self, dir: &str) -> io::Result<Listing> {
        let mut listed = Listing::default();
        let mut entries = match fs::read_dir(self.0.join(dir)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(listed),
            entries => entries?,
        };
        while let Some(entry) = entries.next_entry().await? {
            let found = match entry.metadata().await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
            let path = format!("{dir}/{}", entry.file_name().to_string_lossy());
            if found.is_dir() {
                listed.folders.push(path);
            } else {
                let form = if found.is_file() { Form::File } else { Form::Link };
                listed.objects.push(StoredObject { path, changed: found.modified()?, form });
            }
        }
        Ok(listed)
    }

    // Blocking: no node or agent runs this code.
    pub(crate) async fn read(&self, object: &str) -> io::Result<(BufReader<File>, u64)> {
        let path = self.0.join(object);
        match fs::symlink_metadata(&path).await? {
            found if found.is_file() => Ok((BufReader::new(File::open(path).await?), found.len())),
            _ => Err(NotAFile(object.to_owned()).into()),
        }
    }

    pub(crate) async fn write(&self, _: &str, _: impl AsyncRead) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "writing needs Linux"))
    }

    pub(crate) async fn delete(&self, _: &str) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "deleting needs Linux"))
    }
}
