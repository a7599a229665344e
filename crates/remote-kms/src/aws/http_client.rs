//! The limits and the messages of the seal's HTTP requests.

use std::path::Path;
use std::time::Duration;

use conclave_transport::{
    Outbound, OutboundError, OutboundLimits, OutboundResponse, OutboundSetupError, Resolver,
};

use crate::error::KmsError;
use crate::files::{blocking, read_pem};
use crate::settings::ServiceUrl;

const LIMITS: OutboundLimits = OutboundLimits {
    connect_timeout: Duration::from_secs(3),
    // Two attempts fit into an operation.
    request_timeout: Duration::from_secs(7),
    // Temporary credentials have a few KiB.
    response_bytes_max: 64 * 1024,
};

/// What all HTTP clients of an operation share.
#[derive(Clone, Copy)]
pub(super) struct HttpOptions<'a> {
    /// Replaces the CAs of the system.
    pub(super) ca: Option<&'a Path>,
    pub(super) resolver: &'a Resolver,
}

pub(super) struct HttpClient {
    client: Outbound,
    url: ServiceUrl,
}

impl HttpClient {
    pub(super) async fn new(url: &ServiceUrl, options: HttpOptions<'_>) -> Result<Self, KmsError> {
        let url = url.clone();
        let ca = options.ca.filter(|_| url.is_https()).map(Path::to_owned);
        let resolver = options.resolver.clone();
        blocking(options.ca.unwrap_or(Path::new("/etc/ssl/certs")), move || {
            let pem = ca.as_deref().map(read_pem).transpose()?;
            let pem = pem.as_ref().map(|pem| pem.as_bytes());
            let client = Outbound::new(url.as_url(), pem, LIMITS, &resolver).map_err(|error| {
                KmsError::new(match (error, &ca) {
                    (OutboundSetupError::NoCertificate, Some(path)) => {
                        format!("{} has no PEM certificate; correct `ca`", path.display())
                    }
                    (cause, _) => {
                        format!("no TLS for {url}: {cause}; install ca-certificates, or set `ca`")
                    }
                })
            })?;
            Ok(Self { client, url })
        })
        .await
    }

    pub(super) async fn send(
        &self,
        request: http::Result<http::Request<Vec<u8>>>,
    ) -> Result<OutboundResponse, KmsError> {
        let url = &self.url;
        self.client.send(request).await.map_err(|error| {
            KmsError::new(match error {
                OutboundError::TooLarge(bytes_max) => {
                    format!("{url} sent more than {} KiB; check the endpoint", bytes_max / 1024)
                }
                cause => {
                    format!(
                        "cannot reach {url}: {cause}; check the endpoint, its CA and the network"
                    )
                }
            })
        })
    }
}
