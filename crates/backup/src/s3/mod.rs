//! Lists, reads, writes and deletes objects under a prefix in an S3 bucket.

mod variables;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use object_store::buffered::{BufReader, BufWriter};
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::io::{AsyncBufRead, AsyncWriteExt};

pub(crate) use self::variables::has_credentials;
use self::variables::read_variables;

/// The size of one request to S3. Each request must end within 30 seconds.
const TRANSFER_BYTES: usize = 8 << 20;

/// A missing object is the error [`io::ErrorKind::NotFound`].
#[derive(Debug)]
pub(crate) struct S3Storage(Arc<dyn ObjectStore>);

impl S3Storage {
    pub(crate) fn open(bucket: &str, prefix: &str) -> io::Result<Self> {
        let retry_timeout = Duration::from_secs(60);
        let retry = RetryConfig { max_retries: 4, retry_timeout, ..RetryConfig::default() };
        let s3 = read_variables(std::env::vars_os())?
            .with_bucket_name(bucket)
            .with_retry(retry)
            .build()?;
        Ok(Self(Arc::new(PrefixStore::new(s3, prefix))))
    }

    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Vec<(String, SystemTime)>> {
        let objects = self.0.list_with_delimiter(Some(&subfolder.into())).await?.objects;
        Ok(objects.into_iter().map(|it| (it.location.into(), it.last_modified.into())).collect())
    }

    pub(crate) async fn read(&self, object: &str) -> io::Result<(BufReader, u64)> {
        let meta = self.0.head(&object.into()).await?;
        Ok((BufReader::with_capacity(Arc::clone(&self.0), &meta, TRANSFER_BYTES), meta.size))
    }

    pub(crate) async fn write(
        &self,
        object: &str,
        mut content: impl AsyncBufRead + Unpin,
    ) -> io::Result<()> {
        let writer = BufWriter::with_capacity(Arc::clone(&self.0), object.into(), TRANSFER_BYTES);
        let mut writer = writer.with_max_concurrency(2);
        if let Err(error) = tokio::io::copy_buf(&mut content, &mut writer).await {
            // The store may be unreachable, so the first error is the one to report.
            let _ = writer.abort().await;
            return Err(error);
        }
        writer.shutdown().await
    }

    pub(crate) async fn delete(&self, object: &str) -> io::Result<()> {
        Ok(self.0.delete(&object.into()).await?)
    }
}
