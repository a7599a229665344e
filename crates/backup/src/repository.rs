//! The place that holds the backups of a domain: a folder, or a prefix in an S3 bucket.

use std::fmt;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::buffered::{BufReader, BufWriter};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::error::{BackupError, Defect};
use crate::manifest::{MANIFEST_BYTES_MAX, SignedManifest};

/// The size of one request to the store. Each request must end within 30 seconds.
const TRANSFER_BYTES: usize = 8 << 20;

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
    fn failed(&self, verb: &'static str, reason: impl ToString) -> BackupError {
        BackupError::Storage { verb, location: self.to_string(), reason: reason.to_string() }
    }
}

/// An open repository.
#[derive(Debug)]
pub struct Repository {
    pub(crate) location: Location,
    store: Arc<dyn ObjectStore>,
}

impl Repository {
    /// Opens an existing repository.
    ///
    /// # Errors
    /// If the folder does not exist, or the `AWS_*` variables are invalid.
    pub fn open(location: &Location) -> Result<Self, BackupError> {
        let failed = |error: object_store::Error| location.failed("open", error);
        let store: Arc<dyn ObjectStore> = match location {
            Location::Folder(path) => {
                path.read_dir().map_err(|error| location.failed("open", error))?;
                Arc::new(LocalFileSystem::new_with_prefix(path).map_err(failed)?.with_fsync(true))
            }
            Location::S3 { bucket, prefix } => {
                let retry_timeout = Duration::from_secs(60);
                let retry = RetryConfig { max_retries: 4, retry_timeout, ..RetryConfig::default() };
                let s3 = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry);
                Arc::new(PrefixStore::new(s3.build().map_err(failed)?, prefix.as_str()))
            }
        };
        Ok(Self { location: location.clone(), store })
    }

    /// Like [`Repository::open`], and creates a missing folder with mode 700.
    ///
    /// # Errors
    /// If the folder cannot be created.
    pub fn open_or_create(location: &Location) -> Result<Self, BackupError> {
        if let Location::Folder(path) = location {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(|error| location.failed("create", error))?;
        }
        Self::open(location)
    }

    /// The ids of all backups, oldest first.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn ids(&self) -> Result<Vec<String>, BackupError> {
        let id = |object: &ObjectMeta| {
            let id = object.location.filename()?.strip_suffix(".manifest")?;
            let (time, log_index) = id.split_once("Z-")?;
            let is_time = time.bytes().all(|byte| byte.is_ascii_digit() || byte == b'T');
            is_time.then_some((time.to_owned(), log_index.parse::<u64>().ok()?, id.to_owned()))
        };
        let mut ids: Vec<_> = self.list("backups").await?.iter().filter_map(id).collect();
        ids.sort();
        Ok(ids.into_iter().map(|(_, _, id)| id).collect())
    }

    /// The ids of all backups, oldest first, or only `wanted`. Never empty.
    ///
    /// # Errors
    /// If no backup matches.
    pub async fn select(&self, wanted: Option<&str>) -> Result<Vec<String>, BackupError> {
        let (ids, location) = (self.ids().await?, self.location.to_string());
        match wanted.map(str::to_owned) {
            _ if ids.is_empty() => Err(BackupError::NoBackup(location)),
            Some(id) if ids.contains(&id) => Ok(vec![id]),
            Some(id) => Err(BackupError::UnknownId { location, id }),
            None => Ok(ids),
        }
    }

    /// Reads the manifest of a backup.
    ///
    /// # Errors
    /// If the manifest is unreadable or malformed, or belongs to another backup.
    pub async fn manifest(&self, id: &str) -> Result<SignedManifest, Defect> {
        let object = manifest_object(id);
        let manifest = SignedManifest::parse(&self.read(&object, MANIFEST_BYTES_MAX).await?)?;
        match &manifest.unauthenticated().id {
            found if found == id => Ok(manifest),
            found => Err(Defect::altered(&object, format!("the file describes backup {found}"))),
        }
    }

    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>, BackupError> {
        let listed = self.store.list_with_delimiter(Some(&folder.into())).await;
        Ok(listed.map_err(|error| self.location.failed("list", error))?.objects)
    }

    /// Opens an object, and returns the length too.
    pub(crate) async fn reader(&self, object: &str) -> Result<(BufReader, u64), Defect> {
        let meta = match self.store.head(&object.into()).await {
            Err(object_store::Error::NotFound { .. }) => {
                return Err(Defect::Missing { object: object.to_owned() });
            }
            meta => meta.map_err(|error| Defect::unreadable(object, error))?,
        };
        if meta.size == 0 {
            return Err(Defect::Empty { object: object.to_owned() });
        }
        Ok((BufReader::with_capacity(Arc::clone(&self.store), &meta, TRANSFER_BYTES), meta.size))
    }

    pub(crate) async fn read(&self, object: &str, bytes_max: u64) -> Result<Vec<u8>, Defect> {
        let (reader, bytes) = self.reader(object).await?;
        if bytes > bytes_max {
            return Err(Defect::altered(object, format!("{bytes} bytes are too many")));
        }
        let mut content = Vec::new();
        let read = reader.take(bytes).read_to_end(&mut content).await;
        read.map_err(|error| Defect::unreadable(object, error))?;
        Ok(content)
    }

    /// Writes an object atomically and durably.
    pub(crate) async fn write(
        &self,
        object: &str,
        mut content: impl AsyncRead + Unpin,
    ) -> Result<(), BackupError> {
        let mut writer =
            BufWriter::with_capacity(Arc::clone(&self.store), object.into(), TRANSFER_BYTES)
                .with_max_concurrency(2);
        if let Err(error) = tokio::io::copy(&mut content, &mut writer).await {
            // The store may be unreachable, so the first error is the one to report.
            let _ = writer.abort().await;
            return Err(self.location.failed("write to", error));
        }
        writer.shutdown().await.map_err(|error| self.location.failed("write to", error))
    }

    pub(crate) async fn delete(&self, object: &str) -> Result<(), BackupError> {
        match self.store.delete(&object.into()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.location.failed("delete old backups in", error)),
        }
    }
}

pub(crate) fn manifest_object(id: &str) -> String {
    format!("backups/{id}.manifest")
}
