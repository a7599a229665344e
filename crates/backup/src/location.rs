//! The address of a repository or an archive: a directory, or a prefix in an S3 bucket.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use conclave_neighbour::Neighbour;
use conclave_platform::files::create_private_dirs;

use crate::error::BackupError;
use crate::neighbours::{NODE_WAIT_MAX, call};
#[cfg(feature = "s3")]
use crate::s3::{S3Storage, has_credentials};
use crate::storage::{LocalStorage, Storage};

/// The address of a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A folder on this machine.
    Folder(PathBuf),
    /// `s3://BUCKET/PREFIX`. The variables `AWS_*` give the endpoint and the credentials.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The common start of the object keys. May be empty.
        prefix: String,
    },
}

impl FromStr for Location {
    type Err = BackupError;

    fn from_str(text: &str) -> Result<Self, BackupError> {
        let invalid = || BackupError::InvalidLocation(format!("{text:?}"));
        match text.split_once("://") {
            Some(("s3", path)) => {
                let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
                let is_valid = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
                if bucket.is_empty() || !bucket.chars().all(is_valid) {
                    return Err(invalid());
                }
                Ok(Self::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
            }
            None if !text.is_empty() => Ok(Self::Folder(text.into())),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

impl Location {
    /// Creates a missing folder with mode 700. Blocks.
    pub(crate) fn create_folder(&self) -> Result<(), BackupError> {
        let Self::Folder(path) = self else { return Ok(()) };
        create_private_dirs(path).map_err(|error| self.failed("create", error))
    }

    /// Runs `open` on a thread of the directory, or of the files that a client for S3 loads.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        neighbour_of: fn(&Path) -> Neighbour,
        open: impl FnOnce(&Self) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let neighbour = match self {
            Self::Folder(path) => neighbour_of(path),
            Self::S3 { .. } => Neighbour::new(format!("the CA bundle for {self}")),
        };
        let location = self.clone();
        let runtime = tokio::runtime::Handle::current();
        let opened = call(&neighbour, NODE_WAIT_MAX, move || {
            let _entered = runtime.enter();
            open(&location)
        });
        opened.await.map_err(|error| self.failed("open", error))?
    }

    /// Blocks. Each later call to a directory fails after `wait_max` without progress.
    pub(crate) fn open_storage(
        &self,
        neighbour_of: fn(&Path) -> Neighbour,
        wait_max: Duration,
    ) -> Result<Storage, BackupError> {
        let storage = match self {
            Self::Folder(path) => {
                LocalStorage::open(path, neighbour_of(path), wait_max).map(Storage::Folder)
            }
            #[cfg(not(feature = "s3"))]
            Self::S3 { .. } => return Err(BackupError::BuiltWithoutS3(self.to_string())),
            #[cfg(feature = "s3")]
            Self::S3 { bucket, prefix } if has_credentials() => {
                S3Storage::open(bucket, prefix).map(Into::into).map(Storage::S3)
            }
            #[cfg(feature = "s3")]
            Self::S3 { .. } => return Err(BackupError::NoCredentials(self.to_string())),
        };
        storage.map_err(|error| self.failed("open", error))
    }

    pub(crate) fn failed(&self, verb: &'static str, reason: impl ToString) -> BackupError {
        let advice = match self {
            Self::Folder(_) => "; check the location, the permissions and the free space",
            // Each failure of S3 has its own advice.
            Self::S3 { .. } => "",
        };
        BackupError::Storage {
            verb,
            location: self.to_string(),
            reason: reason.to_string() + advice,
        }
    }
}
