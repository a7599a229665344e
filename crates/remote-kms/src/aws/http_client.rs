//! An HTTP client for one host, with limits on time and size.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use conclave_transport::Resolver;
use http::StatusCode;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use zeroize::Zeroizing;

use crate::error::KmsError;
use crate::files::{blocking, read_pem};
use crate::settings::ServiceUrl;

/// Covers TCP and TLS. The addresses of a name share this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Covers a whole request, with the body of the response. Two attempts fit into an operation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// The largest response, in bytes. Temporary credentials have a few KiB.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

pub(super) struct HttpResponse {
    pub(super) status: StatusCode,
    pub(super) body: Zeroizing<Vec<u8>>,
}

/// What all HTTP clients of an operation share.
#[derive(Clone, Copy)]
pub(super) struct HttpOptions<'a> {
    /// Replaces the CAs of the system.
    pub(super) ca: Option<&'a Path>,
    pub(super) resolver: &'a Resolver,
}

pub(super) struct HttpClient {
    client: Client,
    url: ServiceUrl,
}

impl HttpClient {
    pub(super) async fn new(url: &ServiceUrl, options: HttpOptions<'_>) -> Result<Self, KmsError> {
        let url = url.clone();
        let ca = options.ca.map(Path::to_owned);
        let resolver = options.resolver.clone();
        blocking(move || {
            // A redirect would take a secret to a host that the configuration does not name.
            let mut builder = Client::builder()
                .redirect(Policy::none())
                .http1_only()
                .dns_resolver(resolver)
                .connect_timeout(CONNECT_TIMEOUT)
                .timeout(REQUEST_TIMEOUT);
            // A proxy may carry TLS to a remote host, but must never see plain HTTP.
            if !url.is_https() || url.is_loopback() {
                builder = builder.no_proxy();
            }
            if !url.is_https() {
                // A container may have no CAs at all.
                builder = builder.tls_certs_only([]);
            } else if let Some(ca) = &ca {
                builder = builder.tls_certs_only(read_cas(ca)?);
            }
            let client = builder.build().map_err(|error| {
                let cause = root_cause(&error);
                KmsError::new(format!(
                    "no TLS for {url}: {cause}; install ca-certificates, or set `ca`"
                ))
            })?;
            Ok(Self { client, url })
        })
        .await
    }

    pub(super) async fn send(
        &self,
        request: http::Result<http::Request<Vec<u8>>>,
    ) -> Result<HttpResponse, KmsError> {
        let url = &self.url;
        let failed = |error: reqwest::Error| {
            let cause = root_cause(&error.without_url());
            KmsError::new(format!(
                "cannot reach {url}: {cause}; check the endpoint, its CA and the network"
            ))
        };
        let request = request.map_err(KmsError::new)?.try_into().map_err(failed)?;
        let mut response = self.client.execute(request).await.map_err(failed)?;
        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(KmsError::new(format!(
                    "{url} sent more than 64 KiB; check the endpoint"
                )));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(HttpResponse { status: response.status(), body })
    }
}

fn read_cas(path: &Path) -> Result<Vec<Certificate>, KmsError> {
    let cas = Certificate::from_pem_bundle(read_pem(path)?.as_bytes()).ok();
    cas.filter(|cas| !cas.is_empty()).ok_or_else(|| {
        KmsError::new(format!("{} has no PEM certificate; correct `ca`", path.display()))
    })
}

/// The message of the innermost error. The outer errors add no information.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
