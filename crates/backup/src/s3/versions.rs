//! Finds the objects behind delete markers.
//!
//! Object Lock protects versions, not names: anybody who may delete can still put a *delete marker*
//! on top of a locked object, which hides it from every ordinary request. `object_store` cannot list
//! versions, so this module makes that request, with the library's credentials and signature.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer};
use object_store::client::{HttpRequestBody, HttpService};
use object_store::path::Path;
use object_store::signer::Signer;

use super::failure::FailureKind;
use super::retry::with_retries;
use super::transport::Transport;
use super::variables::parse_switch;
use super::xml::VersionsPage;

/// Makes the request ListObjectVersions.
#[derive(Debug)]
pub(super) struct VersionLister {
    client: AmazonS3,
    transport: Transport,
    region: String,
    is_requester_paying: bool,
    /// Whether the store has refused to list versions.
    is_refused: AtomicBool,
}

/// The hidden objects with one prefix.
#[derive(Default)]
pub(super) struct HiddenKeys {
    /// The ids of each key's versions, oldest first.
    pub(super) versions: BTreeMap<String, VecDeque<String>>,
    /// The common prefixes, also those of visible objects.
    pub(super) folders: Vec<String>,
}

impl VersionLister {
    pub(super) fn new(builder: &AmazonS3Builder, client: AmazonS3, transport: Transport) -> Self {
        let setting = |key| builder.get_config_value(&key);
        let payer = setting(AmazonS3ConfigKey::RequestPayer).unwrap_or_default();
        Self {
            client,
            transport,
            region: setting(AmazonS3ConfigKey::Region).unwrap_or_else(|| "us-east-1".to_owned()),
            is_requester_paying: parse_switch(&payer).unwrap_or(payer == "requester"),
            is_refused: AtomicBool::new(false),
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// `None` if the store shows no versions.
    pub(super) async fn find_keys(&self, prefix: &str) -> io::Result<Option<HiddenKeys>> {
        let mut found = HiddenKeys::default();
        let mut marked = HashSet::new();
        let mut after = None;
        while !self.is_refused() {
            let page = match with_retries(|| self.request_page(prefix, after.as_ref())).await {
                Ok(body) => VersionsPage::parse(&body),
                Err(failure) => match failure.kind {
                    FailureKind::Denied | FailureKind::Unsupported | FailureKind::Missing => None,
                    _ => return Err(failure.into()),
                },
            };
            let Some(page) = page else {
                self.is_refused.store(true, Ordering::Relaxed);
                break;
            };
            marked.extend(page.marked);
            found.folders.extend(page.folders);
            for (key, id) in page.old_versions.into_iter().filter(|(key, _)| marked.contains(key)) {
                found.versions.entry(key).or_default().push_front(id);
            }
            match page.next {
                None => return Ok(Some(found)),
                next if next == after => {
                    return Err(io::Error::other(
                        "the listing of versions does not advance; check the store",
                    ));
                }
                next => after = next,
            }
        }
        Ok(None)
    }

    async fn request_page(
        &self,
        prefix: &str,
        after: Option<&(String, String)>,
    ) -> object_store::Result<Bytes> {
        let failed = |source| object_store::Error::Generic { store: "S3", source };
        // Only a presigned URL reveals the bucket's address. Its query is replaced.
        let mut url =
            self.client.signed_url(Method::GET, &Path::default(), Duration::from_secs(1)).await?;
        let mut query = vec![("versions", ""), ("delimiter", "/"), ("prefix", prefix)];
        if let Some((key, id)) = after {
            query.push(("key-marker", key));
            query.extend((!id.is_empty()).then_some(("version-id-marker", id.as_str())));
        }
        let query =
            url::form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
        url.set_query(Some(&query.replace('+', "%20")));
        let request = http::Request::get(url.as_str()).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| failed(error.into()))?;
        let credential = self.client.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_request_payer(self.is_requester_paying)
            .try_authorize(&mut request, None)?;
        let response = self.transport.call(request).await.map_err(|error| failed(error.into()))?;
        response.into_body().bytes().await.map_err(|error| failed(error.into()))
    }
}
