//! Lists, reads, writes and deletes objects under a prefix in an S3 bucket.
//!
//! `object_store` signs the requests, and gets the credentials. The rest is here:
//!
//! - `variables`: the `AWS_*` variables.
//! - `transport` and `trust`: HTTP with a limit for stalls, and the trusted certificates.
//! - `hedging`: copies of a small request that gets no response.
//! - `token_file`: credentials from a file that may hang.
//! - `failure` and `xml`: the cause of a failure, and listings with foreign objects.

mod failure;
mod hedging;
#[cfg(test)]
mod tests;
mod token_file;
mod transport;
mod trust;
mod variables;
pub mod xml;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, Checksum};
use object_store::multipart::MultipartStore;
use object_store::path::{Path, PathPart};
use object_store::{MultipartId, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};
use tokio_util::io::StreamReader;

use self::failure::{Failure, FailureKind};
use self::token_file::isolate_token_file;
use self::transport::Transport;
pub(crate) use self::variables::has_credentials;
use self::variables::{Variables, read_variables};
use crate::root::Root;

/// The size of one request to S3. A broken connection costs at most this many bytes.
const TRANSFER_BYTES: usize = 8 << 20;
/// The number of parts of an upload that are on their way at once.
const PARALLEL_PARTS: usize = 2;
/// The pauses between the attempts of a request.
const RETRY_PAUSES_MS: [u64; 4] = [100, 200, 400, 800];

/// A missing object is the error [`io::ErrorKind::NotFound`], and a refusal for a single object is
/// [`io::ErrorKind::PermissionDenied`]. The message of each error has the next step.
#[derive(Debug)]
pub(crate) struct S3Storage {
    client: AmazonS3,
    /// Buckets with Object Lock demand a checksum, and some other stores refuse the header. `None`
    /// if `AWS_CHECKSUM_ALGORITHM` makes the choice.
    checksum_client: Option<AmazonS3>,
    refuses_checksums: AtomicBool,
    transport: Transport,
    prefix: Path,
    encoded_prefix: Path,
}

impl S3Storage {
    /// Sends no request, but blocks while it reads the trusted certificates.
    pub(crate) fn open(bucket: &str, prefix: &str) -> io::Result<Self> {
        Self::open_with(bucket, prefix, read_variables(std::env::vars_os())?)
    }

    fn open_with(bucket: &str, prefix: &str, variables: Variables) -> io::Result<Self> {
        let Variables { builder, http } = variables;
        let transport = Transport::new(&http)?;
        let endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
        let endpoint = endpoint.or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
        if let Some(url) = endpoint.and_then(|url| url.parse().ok()) {
            transport.check_scheme(&url)?;
        }
        // These retries serve the requests for credentials, and errors inside a response of 200.
        let retry = RetryConfig { max_retries: 4, ..RetryConfig::default() };
        let builder = builder
            .with_bucket_name(bucket)
            .with_http_connector(transport.clone())
            .with_retry(retry)
            // Objects are deleted one by one, and not every store has the call for several.
            .with_disable_bulk_delete(true);
        let builder = isolate_token_file(builder, &transport).map_err(Failure::from)?;
        let client = builder.clone().build().map_err(Failure::from)?;
        let checksum_client = match builder.get_config_value(&AmazonS3ConfigKey::Checksum) {
            Some(_) => None,
            None => {
                let builder = builder.with_credentials(client.credentials().clone());
                Some(
                    builder
                        .with_checksum_algorithm(Checksum::SHA256)
                        .build()
                        .map_err(Failure::from)?,
                )
            }
        };
        // A URL cannot have the parts `.` and `..`, so these stay encoded, as do control characters.
        let parts =
            prefix.split('/').map(|part| PathPart::parse(part).unwrap_or_else(|_| part.into()));
        Ok(Self {
            client,
            checksum_client,
            refuses_checksums: AtomicBool::new(false),
            transport,
            prefix: parts.collect(),
            encoded_prefix: Path::from(prefix),
        })
    }

    /// Whether [`Root::Encoded`] differs from [`Root::Given`].
    pub(crate) fn has_encoded_root(&self) -> bool {
        self.prefix != self.encoded_prefix
    }

    /// Whether the responses so far show that deleted objects stay as old versions. Asking for the
    /// bucket's settings would need a further right.
    pub(crate) fn keeps_versions(&self) -> bool {
        self.transport.has_seen_versions()
    }

    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Vec<(String, SystemTime)>> {
        let folder = self.path(subfolder);
        let listing = with_retries(|| self.client.list_with_delimiter(Some(&folder))).await?;
        let mut objects = Vec::new();
        for object in listing.objects {
            if let Some(name) = object.location.filename()
                && folder.clone().join(name) == object.location
            {
                objects.push((format!("{subfolder}/{name}"), object.last_modified.into()));
            }
        }
        Ok(objects)
    }

    pub(crate) async fn list_folders(&self, subfolder: &str) -> io::Result<Vec<String>> {
        let folder = self.path(subfolder);
        let listing = with_retries(|| self.client.list_with_delimiter(Some(&folder))).await?;
        let names = listing.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(|name| format!("{subfolder}/{name}")).collect())
    }

    /// Returns the length too. The download begins with the first read.
    pub(crate) async fn read(
        &self,
        object: &str,
    ) -> io::Result<(impl AsyncBufRead + Send + Unpin + use<>, u64)> {
        let (client, path) = (self.client.clone(), self.path(object));
        let bytes = match with_retries(|| client.head(&path)).await {
            Ok(metadata) => metadata.size,
            Err(failure)
                if matches!(failure.kind, FailureKind::Denied | FailureKind::Unsupported) =>
            {
                // The response to HEAD has no body, and so does not name the cause.
                with_retries(|| client.get_range(&path, 0..1)).await?;
                with_retries(|| client.head(&path)).await?.size
            }
            Err(failure) => return Err(failure.into()),
        };
        let ranges = futures::stream::iter((0..bytes).step_by(TRANSFER_BYTES)).then(move |start| {
            let range = start..bytes.min(start.saturating_add(TRANSFER_BYTES as u64));
            let (client, path) = (client.clone(), path.clone());
            async move { with_retries(|| client.get_range(&path, range.clone())).await }
        });
        Ok((StreamReader::new(ranges.boxed()), bytes))
    }

    pub(crate) async fn write(
        &self,
        object: &str,
        mut content: impl AsyncRead + AsyncSeek + Unpin,
    ) -> io::Result<()> {
        let path = self.path(object);
        let Some(checksum_client) = self
            .checksum_client
            .as_ref()
            .filter(|_| !self.refuses_checksums.load(Ordering::Relaxed))
        else {
            return upload(&self.client, &path, &mut content).await;
        };
        let mut outcome = upload(checksum_client, &path, &mut content).await;
        if outcome.as_ref().is_err_and(is_unsupported) {
            // A passing fault can have the same status, and must not turn the checksums off.
            content.rewind().await?;
            outcome = upload(checksum_client, &path, &mut content).await;
        }
        let refusal = match outcome {
            Err(error) if is_unsupported(&error) => error,
            outcome => return outcome,
        };
        content.rewind().await?;
        match upload(&self.client, &path, &mut content).await {
            Ok(()) => {
                self.refuses_checksums.store(true, Ordering::Relaxed);
                Ok(())
            }
            // The second refusal may only be about the missing checksum.
            Err(error) if is_unsupported(&error) && error.to_string() != refusal.to_string() => {
                Err(io::Error::other(format!("{refusal}. Without a checksum: {error}")))
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn delete(&self, object: &str) -> io::Result<()> {
        let path = self.path(object);
        match with_retries(|| self.client.delete(&path)).await {
            // Amazon S3 confirms the deletion of a missing object, and other stores answer 404.
            Err(failure) if failure.kind != FailureKind::Missing => Err(failure.into()),
            _ => Ok(()),
        }
    }

    fn path(&self, object: &str) -> Path {
        let (mut path, name) = match Root::split(object) {
            (Root::Given, name) => (self.prefix.clone(), name),
            (Root::Encoded, name) => (self.encoded_prefix.clone(), name),
        };
        path.extend(name.split('/'));
        path
    }
}

/// Uploads a small object in one request, and a large object in parts.
async fn upload(
    client: &AmazonS3,
    path: &Path,
    content: &mut (impl AsyncRead + Unpin),
) -> io::Result<()> {
    let first = read_batch(content).await?;
    if first.len() <= TRANSFER_BYTES {
        with_retries(|| client.put(path, first.clone().into())).await?;
        return Ok(());
    }
    let id = with_retries(|| client.create_multipart(path)).await?;
    let uploaded = upload_parts(client, path, &id, first, content).await;
    if uploaded.is_err() {
        // The store may be unreachable, so the first error is the one to report.
        let _ = client.abort_multipart(path, &id).await;
    }
    uploaded
}

async fn upload_parts(
    client: &AmazonS3,
    path: &Path,
    id: &MultipartId,
    mut batch: Bytes,
    rest: &mut (impl AsyncRead + Unpin),
) -> io::Result<()> {
    let mut parts = Vec::new();
    while !batch.is_empty() {
        let mut uploads = Vec::new();
        while !batch.is_empty() {
            let index = parts.len() + uploads.len();
            let part = batch.split_to(batch.len().min(TRANSFER_BYTES));
            uploads
                .push(with_retries(move || client.put_part(path, id, index, part.clone().into())));
        }
        parts.extend(try_join_all(uploads).await?);
        batch = read_batch(rest).await?;
    }
    with_retries(|| client.complete_multipart(path, id, parts.clone())).await?;
    Ok(())
}

/// The next parts of an upload. Empty at the end.
async fn read_batch(content: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut batch = Vec::new();
    content.take((PARALLEL_PARTS * TRANSFER_BYTES) as u64).read_to_end(&mut batch).await?;
    Ok(batch.into())
}

fn is_unsupported(error: &io::Error) -> bool {
    let failure = error.get_ref().and_then(|inner| inner.downcast_ref::<Failure>());
    failure.is_some_and(|failure| failure.kind == FailureKind::Unsupported)
}

/// Repeats a request after transient failures, and once after a stall. Each attempt has a new
/// signature, because a signature expires after 15 minutes and a slow attempt can take longer.
async fn with_retries<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = object_store::Result<T>>,
{
    let mut pauses = RETRY_PAUSES_MS.into_iter();
    let mut has_stalled = false;
    loop {
        let failure = match request().await {
            Ok(response) => return Ok(response),
            Err(error) => Failure::from(error),
        };
        match failure.kind {
            FailureKind::Transient => {}
            FailureKind::Stalled if !has_stalled => has_stalled = true,
            _ => return Err(failure),
        }
        let Some(pause_ms) = pauses.next() else { return Err(failure) };
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}
