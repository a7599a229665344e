//! Lists, reads, writes and deletes objects under a prefix in an S3 bucket.
//!
//! `object_store` signs the requests, and gets the credentials. The rest is here:
//!
//! - `variables`: the `AWS_*` variables.
//! - `transport` and `trust`: HTTP with a limit for stalls, and the trusted certificates.
//! - `retry` and `hedging`: repeats of a request that fails, and copies of one that gets no response.
//! - `token_file`: credentials from a file that may hang.
//! - `failure` and `xml`: the cause of a failure, and listings with foreign objects.
//! - `versions`: what is behind delete markers.

mod failure;
mod hedging;
mod retry;
#[cfg(test)]
mod tests;
mod token_file;
mod transport;
mod trust;
mod variables;
mod versions;
pub mod xml;

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use conclave_archive::Absence;
use conclave_archive::listing::{Form, Listing, StoredObject};
use futures::StreamExt;
use futures::future::try_join_all;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::{Path, PathPart};
use object_store::{GetOptions, MultipartId, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncSeek, AsyncSeekExt};
use tokio_util::io::StreamReader;

use self::failure::{Failure, FailureKind};
use self::retry::with_retries;
use self::token_file::isolate_token_file;
use self::transport::Transport;
pub(crate) use self::variables::has_credentials;
use self::variables::{Variables, read_variables};
use self::versions::{HiddenKeys, VersionLister};
use self::xml::ListedKeys;
use crate::root::Root;

/// The size of one request to S3. A broken connection costs at most this many bytes.
const TRANSFER_BYTES: usize = 8 << 20;
/// The number of parts of an upload that are on their way at once.
const PARALLEL_PARTS: usize = 2;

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
    versions: VersionLister,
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
        let versions = VersionLister::new(&builder, client.clone(), transport.clone());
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
            versions,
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

    /// The current objects.
    pub(crate) async fn list(&self, subfolder: &str) -> io::Result<Listing> {
        let prefix = self.key_prefix(subfolder);
        let mut listing = Listing::default();
        let mut page_token = None;
        loop {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token,
                ..PaginatedListOptions::default()
            };
            let page = with_retries(|| self.client.list_paginated(Some(&prefix), options.clone()));
            let mut page = page.await?;
            // The library has seen only the plain keys.
            let keys: ListedKeys = page.result.extensions.remove().unwrap_or_default();
            let dated =
                page.result.objects.iter().map(|it| (it.location.as_ref(), it.last_modified));
            let times: HashMap<_, _> = dated.collect();
            for (key, is_cold) in keys.objects {
                let changed =
                    times.get(key.as_str()).map_or(SystemTime::UNIX_EPOCH, |it| (*it).into());
                let form = if is_cold { Form::Cold } else { Form::File };
                add_key(&mut listing, subfolder, key.strip_prefix(&prefix), changed, form);
            }
            for key in keys.folders {
                add_key(
                    &mut listing,
                    subfolder,
                    key.strip_prefix(&prefix),
                    SystemTime::UNIX_EPOCH,
                    Form::File,
                );
            }
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(listing.sorted());
            }
        }
    }

    /// The hidden objects, and all subfolders. Empty if the store shows no versions.
    pub(crate) async fn list_hidden(&self, subfolder: &str) -> io::Result<Listing> {
        let prefix = self.key_prefix(subfolder);
        let HiddenKeys { versions, folders } =
            self.versions.find_keys(&prefix).await?.unwrap_or_default();
        let hidden = versions.into_keys().map(|key| (key, Form::Hidden));
        let mut listing = Listing::default();
        for (key, form) in hidden.chain(folders.into_iter().map(|key| (key, Form::File))) {
            add_key(
                &mut listing,
                subfolder,
                key.strip_prefix(&prefix),
                SystemTime::UNIX_EPOCH,
                form,
            );
        }
        Ok(listing)
    }

    /// The ids of the versions that a delete marker hides, oldest first. `None` if the store shows no
    /// versions.
    pub(crate) async fn find_hidden(&self, object: &str) -> io::Result<Option<Vec<String>>> {
        let key = self.path(object).to_string();
        let found = self.versions.find_keys(&key).await?;
        Ok(found.map(|mut found| found.versions.remove(&key).unwrap_or_default().into()))
    }

    /// Whether the bucket keeps versions, but has refused to list them.
    pub(crate) fn has_unseen_versions(&self) -> bool {
        self.versions.is_refused() && self.keeps_versions()
    }

    /// Reads the current version, or else the given one. Returns the length too. The download begins
    /// with the first read.
    pub(crate) async fn read(
        &self,
        object: &str,
        version: Option<String>,
    ) -> io::Result<(impl AsyncBufRead + Send + Unpin + use<>, u64)> {
        let (client, path) = (self.client.clone(), self.path(object));
        let options = GetOptions { version, ..GetOptions::default() };
        let head = || client.get_opts(&path, GetOptions { head: true, ..options.clone() });
        let bytes = match with_retries(head).await {
            Ok(response) => response.meta.size,
            Err(failure)
                if matches!(failure.kind, FailureKind::Denied | FailureKind::Unsupported) =>
            {
                // The response to HEAD has no body, and so does not name the cause.
                get_range(&client, &path, &options, 0..1).await?;
                with_retries(head).await?.meta.size
            }
            Err(failure) => return Err(failure.into()),
        };
        let ranges = futures::stream::iter((0..bytes).step_by(TRANSFER_BYTES)).then(move |start| {
            let range = start..bytes.min(start.saturating_add(TRANSFER_BYTES as u64));
            let (client, path, options) = (client.clone(), path.clone(), options.clone());
            async move { get_range(&client, &path, &options, range).await }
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
            Err(failure) if !matches!(failure.kind, FailureKind::Missing | FailureKind::Hidden) => {
                Err(failure.into())
            }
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

    /// The start of the keys in a subfolder, whose name may be as odd as any key.
    fn key_prefix(&self, subfolder: &str) -> String {
        let (root, name) = match Root::split(subfolder) {
            (Root::Given, name) => (&self.prefix, name),
            (Root::Encoded, name) => (&self.encoded_prefix, name),
        };
        if root.as_ref().is_empty() { format!("{name}/") } else { format!("{root}/{name}/") }
    }
}

/// What the store has said about the object, if `error` is such an answer.
pub(crate) fn find_absence(error: &io::Error) -> Option<Absence> {
    match FailureKind::of(error)? {
        FailureKind::Hidden => Some(Absence::Hidden),
        FailureKind::Cold => Some(Absence::Cold),
        _ => None,
    }
}

/// Whether a request has failed for a reason that has nothing to do with its object.
pub(crate) fn is_outage(error: &io::Error) -> bool {
    use FailureKind::{Permanent, Stalled, Transient};
    matches!(FailureKind::of(error), Some(Transient | Stalled | Permanent))
}

/// Adds the object or the folder that a key stands for. `rest` follows the subfolder in the key.
fn add_key(
    listing: &mut Listing,
    subfolder: &str,
    rest: Option<&str>,
    changed: SystemTime,
    form: Form,
) {
    // Consoles make a folder by writing an empty object with its name.
    let Some(rest) = rest.filter(|rest| !rest.is_empty()) else { return };
    match rest.split_once('/') {
        Some((folder, _)) => listing.folders.push(format!("{subfolder}/{folder}")),
        None => listing.objects.push(StoredObject {
            path: format!("{subfolder}/{rest}"),
            changed,
            form,
        }),
    }
}

async fn get_range(
    client: &AmazonS3,
    path: &Path,
    options: &GetOptions,
    range: Range<u64>,
) -> Result<Bytes, Failure> {
    let options = GetOptions { range: Some(range.into()), ..options.clone() };
    with_retries(|| async { client.get_opts(path, options.clone()).await?.bytes().await }).await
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
    FailureKind::of(error) == Some(FailureKind::Unsupported)
}
