//! Lists, reads, writes and deletes objects, in a folder or in an S3 bucket.

use std::io;

use conclave_archive::Absence;
use conclave_archive::listing::Listing;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek};

use crate::error::NotAFile;
#[cfg(target_os = "linux")]
pub(crate) use crate::local::LocalStorage;
#[cfg(not(target_os = "linux"))]
pub(crate) use crate::read_only::LocalStorage;
#[cfg(feature = "s3")]
use crate::s3::S3Storage;

pub(crate) type ObjectReader = Box<dyn AsyncBufRead + Send + Unpin>;
/// Says whether the content of a small object is what its name promises.
pub(crate) type VersionCheck<'a> = dyn Fn(&[u8]) -> bool + Sync + 'a;

/// A missing object is the error [`io::ErrorKind::NotFound`].
#[derive(Clone, Debug)]
pub(crate) enum Storage {
    Folder(LocalStorage),
    #[cfg(feature = "s3")]
    S3(std::sync::Arc<S3Storage>),
}

impl Storage {
    /// Whether objects can be under [`crate::root::Root::Encoded`].
    pub(crate) fn has_encoded_root(&self) -> bool {
        match self {
            Self::Folder(_) => false,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.has_encoded_root(),
        }
    }

    /// Whether the storage has shown that deleted objects stay as old versions.
    pub(crate) fn keeps_versions(&self) -> bool {
        match self {
            Self::Folder(_) => false,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.keeps_versions(),
        }
    }

    /// A clause for the reader if the bucket keeps versions, but has refused to list them.
    pub(crate) fn describe_unseen(&self, location: &dyn std::fmt::Display) -> Option<String> {
        let has_unseen = match self {
            Self::Folder(_) => false,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.has_unseen_versions(),
        };
        has_unseen.then(|| format!(
            "{location} keeps versions, but refuses to list them, so files behind delete markers were not seen; allow s3:ListBucketVersions and s3:GetObjectVersion"
        ))
    }

    /// The current objects and the folders in a subfolder.
    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Listing> {
        match self {
            Self::Folder(folder) => Ok(folder.list(subfolder).await?.sorted()),
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.list(subfolder).await,
        }
    }

    /// Like [`Self::list`], and with the objects behind delete markers.
    pub(crate) async fn list_all(&self, subfolder: &str) -> io::Result<Listing> {
        match self {
            Self::Folder(_) => self.list(subfolder).await,
            #[cfg(feature = "s3")]
            Self::S3(s3) => {
                // In this order, an object that is deleted in between is in both listings.
                let mut listing = s3.list(subfolder).await?;
                let hidden = s3.list_hidden(subfolder).await?;
                listing.objects.extend(hidden.objects);
                listing.folders.extend(hidden.folders);
                Ok(listing.sorted())
            }
        }
    }

    /// Like [`Self::read`], for a version behind a delete marker. `None` if the storage shows no versions.
    ///
    /// An attacker can put junk on top of a locked object before hiding it. So this takes the oldest
    /// version, or among several the oldest one that `is_valid` accepts.
    #[cfg_attr(
        not(feature = "s3"),
        expect(unused_variables, clippy::unused_async, reason = "only S3 has versions")
    )]
    pub(crate) async fn read_hidden(
        &self,
        object: &str,
        is_valid: Option<&VersionCheck<'_>>,
    ) -> Option<io::Result<(ObjectReader, u64)>> {
        match self {
            Self::Folder(_) => None,
            #[cfg(feature = "s3")]
            Self::S3(s3) => {
                let versions = s3.find_hidden(object).await.transpose()?;
                let read = async {
                    let version = choose_version(s3, object, versions?, is_valid).await?;
                    let (reader, bytes) = s3.read(object, Some(version)).await?;
                    Ok((Box::new(reader) as ObjectReader, bytes))
                };
                Some(read.await)
            }
        }
    }

    /// Opens an object, and returns the length too.
    pub(crate) async fn read(&self, object: &str) -> io::Result<(ObjectReader, u64)> {
        match self {
            Self::Folder(folder) => {
                let (reader, bytes) = folder.read(object).await?;
                Ok((Box::new(reader), bytes))
            }
            #[cfg(feature = "s3")]
            Self::S3(s3) => {
                let (reader, bytes) = s3.read(object, None).await?;
                Ok((Box::new(reader), bytes))
            }
        }
    }

    /// Writes an object atomically and durably.
    pub(crate) async fn write(
        &self,
        object: &str,
        content: impl AsyncRead + AsyncSeek + Unpin,
    ) -> io::Result<()> {
        match self {
            Self::Folder(folder) => folder.write(object, content).await,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.write(object, content).await,
        }
    }

    pub(crate) async fn delete(&self, object: &str) -> io::Result<()> {
        match self {
            Self::Folder(folder) => folder.delete(object).await,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.delete(object).await,
        }
    }
}

#[cfg(feature = "s3")]
async fn choose_version(
    s3: &S3Storage,
    object: &str,
    versions: Vec<String>,
    is_valid: Option<&VersionCheck<'_>>,
) -> io::Result<String> {
    use tokio::io::AsyncReadExt;
    const TRIES_MAX: usize = 8;
    const BYTES_MAX: u64 = 64 << 20;
    if let Some(is_valid) = is_valid.filter(|_| versions.len() > 1) {
        for version in versions.iter().take(TRIES_MAX) {
            let mut content = Vec::new();
            let (reader, _) = s3.read(object, Some(version.clone())).await?;
            reader.take(BYTES_MAX).read_to_end(&mut content).await?;
            if is_valid(&content) {
                return Ok(version.clone());
            }
        }
        if versions.len() > TRIES_MAX {
            return Err(io::Error::other(format!(
                "a delete marker hides {} versions, and the oldest {TRIES_MAX} are invalid; copy a valid one on top",
                versions.len()
            )));
        }
    }
    versions.into_iter().next().ok_or(io::ErrorKind::NotFound.into())
}

/// What the storage has said about an object, if the failed read is such an answer.
pub(crate) fn find_absence(error: &io::Error) -> Option<Absence> {
    let named = error.get_ref().and_then(|inner| inner.downcast_ref::<NotAFile>());
    let named = named.map(|_| Absence::Linked);
    #[cfg(feature = "s3")]
    let named = named.or_else(|| crate::s3::find_absence(error));
    named.or((error.kind() == io::ErrorKind::NotFound).then_some(Absence::Missing))
}

/// Whether a read has failed for a reason that has nothing to do with its object.
pub(crate) fn is_outage(error: &io::Error) -> bool {
    use io::ErrorKind::*;
    #[cfg(feature = "s3")]
    if crate::s3::is_outage(error) {
        return true;
    }
    matches!(
        error.kind(),
        TimedOut
            | WouldBlock
            | ResourceBusy
            | StaleNetworkFileHandle
            | NotConnected
            | ConnectionAborted
            | HostUnreachable
            | NetworkUnreachable
            | NetworkDown
            | OutOfMemory
    )
}

/// Runs long computations outside the threads that serve requests.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only a shutdown of the runtime cancels the work, and then drops this task too.
        Err(_) => std::future::pending().await,
    }
}
