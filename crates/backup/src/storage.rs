//! Lists, reads, writes and deletes objects, in a folder or in an S3 bucket.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::buffered::{BufReader, BufWriter};
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWriteExt};

use crate::local::LocalStorage;
use crate::s3_variables::read_variables;

/// The size of one request to S3. Each request must end within 30 seconds.
const TRANSFER_BYTES: usize = 8 << 20;

pub(crate) type ObjectReader = Box<dyn AsyncBufRead + Send + Unpin>;

/// A missing object is the error [`io::ErrorKind::NotFound`].
#[derive(Debug)]
pub(crate) enum Storage {
    Folder(Arc<LocalStorage>),
    S3(Arc<dyn ObjectStore>),
}

impl Storage {
    pub(crate) fn s3(bucket: &str, prefix: &str) -> io::Result<Self> {
        let retry_timeout = Duration::from_secs(60);
        let retry = RetryConfig { max_retries: 4, retry_timeout, ..RetryConfig::default() };
        let s3 = read_variables(std::env::vars_os())?
            .with_bucket_name(bucket)
            .with_retry(retry)
            .build()?;
        Ok(Self::S3(Arc::new(PrefixStore::new(s3, prefix))))
    }

    /// The objects in a subfolder, with the time of their last change.
    pub(crate) async fn list(
        &self,
        subfolder: &'static str,
    ) -> io::Result<Vec<(String, SystemTime)>> {
        match self {
            Self::Folder(folder) => in_folder(folder, subfolder, LocalStorage::list).await,
            Self::S3(s3) => {
                let objects = s3.list_with_delimiter(Some(&subfolder.into())).await?.objects;
                let objects = objects.into_iter();
                Ok(objects.map(|it| (it.location.into(), it.last_modified.into())).collect())
            }
        }
    }

    /// Opens an object, and returns the length too.
    pub(crate) async fn read(&self, object: &str) -> io::Result<(ObjectReader, u64)> {
        match self {
            Self::Folder(folder) => {
                let (file, bytes) = in_folder(folder, object, LocalStorage::read).await?;
                let file = tokio::fs::File::from_std(file);
                Ok((Box::new(tokio::io::BufReader::with_capacity(1 << 20, file)), bytes))
            }
            Self::S3(s3) => {
                let meta = s3.head(&object.into()).await?;
                let reader = BufReader::with_capacity(Arc::clone(s3), &meta, TRANSFER_BYTES);
                Ok((Box::new(reader), meta.size))
            }
        }
    }

    /// Writes an object atomically and durably.
    pub(crate) async fn write(
        &self,
        object: &str,
        content: impl AsyncRead + Unpin,
    ) -> io::Result<()> {
        let mut content = tokio::io::BufReader::with_capacity(1 << 20, content);
        match self {
            Self::Folder(folder) => {
                let (new, file) = in_folder(folder, object, LocalStorage::create).await?;
                let mut file = tokio::fs::File::from_std(file);
                tokio::io::copy_buf(&mut content, &mut file).await?;
                file.flush().await?;
                let file = file.into_std().await;
                blocking(move || new.commit(&file)).await
            }
            Self::S3(s3) => {
                let writer =
                    BufWriter::with_capacity(Arc::clone(s3), object.into(), TRANSFER_BYTES);
                let mut writer = writer.with_max_concurrency(2);
                if let Err(error) = tokio::io::copy_buf(&mut content, &mut writer).await {
                    // The store may be unreachable, so the first error is the one to report.
                    let _ = writer.abort().await;
                    return Err(error);
                }
                writer.shutdown().await
            }
        }
    }

    pub(crate) async fn delete(&self, object: &str) -> io::Result<()> {
        match self {
            Self::Folder(folder) => in_folder(folder, object, LocalStorage::delete).await,
            Self::S3(s3) => Ok(s3.delete(&object.into()).await?),
        }
    }
}

/// Whether the environment names a source of credentials. Without a source, `object_store` would
/// ask the metadata service of a cloud, which the operator may not intend.
pub(crate) fn has_s3_credentials() -> bool {
    let sources: [&[&str]; 5] = [
        &["AWS_ACCESS_KEY_ID"],
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
        &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
        &["AWS_METADATA_ENDPOINT"],
    ];
    sources.iter().any(|names| names.iter().all(|name| std::env::var_os(name).is_some()))
}

/// Runs blocking work outside the threads that serve requests.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only a shutdown of the runtime cancels the work, and then drops this task too.
        Err(_) => std::future::pending().await,
    }
}

async fn in_folder<T: Send + 'static>(
    folder: &Arc<LocalStorage>,
    name: &str,
    method: fn(&LocalStorage, &str) -> T,
) -> T {
    let (folder, name) = (Arc::clone(folder), name.to_owned());
    blocking(move || method(&folder, &name)).await
}
