//! The store of an archive, and the reasons why it may not deliver a file.

use std::fmt;

use conclave_crypto::sha256;
use futures::channel::oneshot;
use futures::future::BoxFuture;

use crate::listing::Listing;

/// A bucket or a directory. It displays as its address, and has no way to delete a file.
pub trait ArchiveFiles: fmt::Display + Send + Sync {
    /// The current content of a file.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Stored, Outage>>;

    /// The oldest version behind a delete marker, because anybody may have written a later one. Nobody
    /// knows a name before the leader writes it, since it has a hash. `None` if the store shows no versions.
    fn read_hidden<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stored>, Outage>>;

    /// Whether the store has the file, without reading it.
    fn has<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, Outage>>;

    /// Lists a folder, also behind delete markers.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Listing, Outage>>;

    /// A clause for the reader if the bucket keeps versions, but has refused to show them.
    fn describe_unseen(&self) -> Option<String>;

    /// Writes a file atomically and durably.
    fn write<'a>(&'a self, path: &'a str, content: &'a [u8]) -> BoxFuture<'a, Result<(), Outage>>;

    /// Runs a long computation where it delays nothing else.
    fn run(&self, work: Computation) -> BoxFuture<'_, Result<(), Outage>>;
}

/// See [`ArchiveFiles::run`].
pub type Computation = Box<dyn FnOnce() + Send>;

/// The content of a file, or why the store, which has answered, delivers none.
pub type Stored = Result<Vec<u8>, Absence>;

/// A request that has failed. The message has the cause and the next step.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Outage(pub String);

/// Why a file was not read. Each message continues the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Absence {
    /// The store does not have the file.
    #[error("is missing")]
    Missing,
    /// The file is gone, and has reached the stated age.
    #[error("has expired")]
    Expired,
    /// The file is gone, and nobody has stated at which age files expire.
    #[error("is missing")]
    ExpiredOrMissing,
    /// A delete marker is the current version.
    #[error("is hidden by a delete marker")]
    Hidden,
    /// The store reads the file only after a restore.
    #[error("is in a cold storage class; restore it there")]
    Cold,
    /// A link is in the place of the file or of its folder.
    #[error("is behind a symbolic link, which Conclave never follows; copy with `cp -L`")]
    Linked,
    /// The file is there without its compression.
    #[error("was unpacked; compress it again with gzip, so that it has this name")]
    Unpacked,
    /// No summary links to these entries.
    #[error("was never written")]
    Unlinked,
}

impl Absence {
    /// Whether the file has left its place. Otherwise it is there, in a form that cannot be read.
    pub fn is_removed(self) -> bool {
        matches!(self, Self::Missing | Self::Expired | Self::ExpiredOrMissing | Self::Hidden)
    }
}

/// Like [`ArchiveFiles::read`], and recognizes a file that a tool has unpacked.
pub(crate) async fn read_packed(files: &dyn ArchiveFiles, path: &str) -> Result<Stored, Outage> {
    const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
    let plain_path = path.strip_suffix(".gz").unwrap_or(path);
    Ok(match files.read(path).await? {
        Ok(content) if content.starts_with(&GZIP_MAGIC) => Ok(content),
        // An export begins with its header, and the name of a summary has the digest of its content.
        Ok(content)
            if content.starts_with(b"{\"")
                || plain_path.contains(&hex::encode(sha256(&[&content]))) =>
        {
            Err(Absence::Unpacked)
        }
        Err(Absence::Missing) if files.has(plain_path).await? => Err(Absence::Unpacked),
        stored => stored,
    })
}

/// Like [`ArchiveFiles::run`], with a result.
pub(crate) async fn compute<T: Send + 'static>(
    files: &dyn ArchiveFiles,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Outage> {
    let (send, result) = oneshot::channel();
    files.run(Box::new(move || drop(send.send(work())))).await?;
    result.await.map_err(|_| Outage("a computation has ended without a result".to_owned()))
}
