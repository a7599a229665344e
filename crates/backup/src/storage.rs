//! Lists, reads, writes and deletes objects, in a folder or in an S3 bucket.

use std::io;
use std::time::SystemTime;

use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek};

#[cfg(target_os = "linux")]
pub(crate) use crate::local::LocalStorage;
#[cfg(not(target_os = "linux"))]
pub(crate) use crate::read_only::LocalStorage;
#[cfg(feature = "s3")]
use crate::s3::S3Storage;

pub(crate) type ObjectReader = Box<dyn AsyncBufRead + Send + Unpin>;

/// A missing object is the error [`io::ErrorKind::NotFound`].
#[derive(Debug)]
pub(crate) enum Storage {
    Folder(LocalStorage),
    #[cfg(feature = "s3")]
    S3(Box<S3Storage>),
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

    /// The objects in a subfolder, with the time of their last change.
    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Vec<(String, SystemTime)>> {
        match self {
            Self::Folder(folder) => folder.list(subfolder).await,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.list(subfolder).await,
        }
    }

    /// The folders in a subfolder.
    pub(crate) async fn list_folders(&self, subfolder: &str) -> io::Result<Vec<String>> {
        match self {
            Self::Folder(folder) => folder.list_folders(subfolder).await,
            #[cfg(feature = "s3")]
            Self::S3(s3) => s3.list_folders(subfolder).await,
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
                let (reader, bytes) = s3.read(object).await?;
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

/// Runs long computations outside the threads that serve requests.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only a shutdown of the runtime cancels the work, and then drops this task too.
        Err(_) => std::future::pending().await,
    }
}
