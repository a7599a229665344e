//! The HTTP client for other people's servers: a KMS, an identity provider, a Vault.
//!
//! Requests may carry secrets, so the client follows no redirect, and shows no plain HTTP to a
//! proxy. It sends no credentials of its own. Each user states its limits on time and size.

use std::error::Error;
use std::time::Duration;

use hyper::{Request, StatusCode, http};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client};
use url::{Host, Url};
use zeroize::Zeroizing;

use crate::Resolver;

/// Some firewalls refuse a request without this header.
const USER_AGENT: &str = concat!("conclave/", env!("CARGO_PKG_VERSION"));

/// The limits on each request of an [`Outbound`].
#[derive(Clone, Copy, Debug)]
pub struct OutboundLimits {
    /// Covers the lookup, TCP and TLS. The addresses of a name share this time. If it is too short
    /// for a slow name server, use [`Resolver::repeat_after_slow_lookups`].
    pub connect_timeout: Duration,
    /// Covers a whole request, with the body of the response.
    pub request_timeout: Duration,
    /// The largest body of a response.
    pub response_bytes_max: usize,
}

/// An HTTP/1.1 client for one server.
pub struct Outbound {
    client: Client,
    response_bytes_max: usize,
}

/// A complete response.
pub struct OutboundResponse {
    /// May be a failure or a redirect.
    pub status: StatusCode,
    /// May hold a secret.
    pub body: Zeroizing<Vec<u8>>,
}

/// Why there is no client. The caller adds the name of its setting.
#[derive(Debug, thiserror::Error)]
pub enum OutboundSetupError {
    /// The given CA is not PEM, or has no certificate.
    #[error("the CA has no certificate in PEM")]
    NoCertificate,
    /// The root cause. Usually, the system has no CAs.
    #[error("{0}")]
    NoTls(String),
}

/// Why a request failed. No message has the URL, or text from the server's body.
#[derive(Debug, thiserror::Error)]
pub enum OutboundError {
    /// The root cause of a missing or incomplete response.
    #[error("{0}")]
    Unreachable(String),
    /// The limit that the body exceeds, in bytes.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The status, where only 200 will do.
    #[error("the server answered with status {}{}", .0, redirect_note(.0))]
    Status(StatusCode),
}

impl Outbound {
    /// A client for the server of `url`. `ca_pem` replaces the CAs of the system. Opens no
    /// connection, but may read the system's CAs from the disk.
    ///
    /// # Errors
    /// If there is no usable CA.
    pub fn new(
        url: &Url,
        ca_pem: Option<&[u8]>,
        limits: OutboundLimits,
        resolver: &Resolver,
    ) -> Result<Self, OutboundSetupError> {
        let is_https = url.scheme() == "https";
        let mut builder = Client::builder()
            .redirect(Policy::none())
            .http1_only()
            .user_agent(USER_AGENT)
            .dns_resolver(resolver.clone())
            .connect_timeout(limits.connect_timeout)
            .timeout(limits.request_timeout);
        if !may_use_proxy(url) {
            builder = builder.no_proxy();
        }
        if let Some(pem) = ca_pem {
            let cas = Certificate::from_pem_bundle(pem).ok().filter(|cas| !cas.is_empty());
            builder = builder.tls_certs_only(cas.ok_or(OutboundSetupError::NoCertificate)?);
        } else if !is_https {
            // A container may have no CAs at all.
            builder = builder.tls_certs_only([]);
        }
        let client =
            builder.build().map_err(|error| OutboundSetupError::NoTls(root_cause(&error)))?;
        Ok(Self { client, response_bytes_max: limits.response_bytes_max })
    }

    /// Fetches the document at `url`.
    ///
    /// # Errors
    /// Like [`Self::send`], and for every status but 200.
    pub async fn get(&self, url: &str) -> Result<Zeroizing<Vec<u8>>, OutboundError> {
        let response = self.client.get(url).send().await.map_err(failed)?;
        match response.status() {
            StatusCode::OK => self.read_body(response).await,
            status => Err(OutboundError::Status(status)),
        }
    }

    /// Sends the result of a request builder, and returns the response, whatever its status.
    ///
    /// # Errors
    /// If no complete response arrives within the limits.
    pub async fn send(
        &self,
        request: http::Result<Request<Vec<u8>>>,
    ) -> Result<OutboundResponse, OutboundError> {
        let request = request.map_err(|error| OutboundError::Unreachable(error.to_string()))?;
        let request = reqwest::Request::try_from(request).map_err(failed)?;
        let response = self.client.execute(request).await.map_err(failed)?;
        Ok(OutboundResponse { status: response.status(), body: self.read_body(response).await? })
    }

    async fn read_body(
        &self,
        mut response: reqwest::Response,
    ) -> Result<Zeroizing<Vec<u8>>, OutboundError> {
        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > self.response_bytes_max {
                return Err(OutboundError::TooLarge(self.response_bytes_max));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}

/// Whether `url` names this machine.
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

/// A proxy may carry TLS to a remote host, but must never see plain HTTP.
fn may_use_proxy(url: &Url) -> bool {
    url.scheme() == "https" && !is_loopback(url)
}

fn redirect_note(status: &StatusCode) -> &'static str {
    if status.is_redirection() { ", and Conclave follows no redirect" } else { "" }
}

fn failed(error: reqwest::Error) -> OutboundError {
    OutboundError::Unreachable(root_cause(&error.without_url()))
}

/// The message of the innermost error. The outer errors add no information.
fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    use super::*;

    const LIMITS: OutboundLimits = OutboundLimits {
        connect_timeout: Duration::from_secs(30),
        request_timeout: Duration::from_secs(30),
        response_bytes_max: 4,
    };

    async fn listen() -> (TcpListener, Url) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/secret-path", listener.local_addr().unwrap());
        (listener, url.parse().unwrap())
    }

    /// Answers one request. The task returns the request's head.
    async fn answer_once(status_and_headers: &str, body: &str) -> (Url, JoinHandle<String>) {
        let (listener, url) = listen().await;
        let response = format!("HTTP/1.1 {status_and_headers}\r\nconnection: close\r\n\r\n{body}");
        let task = tokio::spawn(async move {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            stream.write_all(response.as_bytes()).await.unwrap();
            head
        });
        (url, task)
    }

    async fn get(url: &Url, limits: OutboundLimits) -> Result<Vec<u8>, String> {
        let client = Outbound::new(url, None, limits, &Resolver::system()).unwrap();
        let result = client.get(url.as_str()).await;
        result.map(|body| body.to_vec()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn a_request_names_the_program_and_a_body_may_fill_the_limit() {
        let (url, head) = answer_once("200 OK", "four").await;
        assert_eq!(get(&url, LIMITS).await.unwrap(), b"four");
        assert!(head.await.unwrap().contains("user-agent: conclave/"));
    }

    #[tokio::test]
    async fn an_error_names_the_status_or_the_limit() {
        for (status, expected) in [
            ("200 OK", "the response is larger than 4 bytes"),
            ("503 Busy", "the server answered with status 503 Service Unavailable"),
            (
                "302 Found\r\nlocation: /elsewhere",
                "the server answered with status 302 Found, and Conclave follows no redirect",
            ),
        ] {
            let (url, _) = answer_once(status, "large").await;
            assert_eq!(get(&url, LIMITS).await.unwrap_err(), expected);
        }
    }

    #[tokio::test]
    async fn a_silent_server_runs_into_the_time_limit() {
        let (_listener, url) = listen().await;
        let limits = OutboundLimits { request_timeout: Duration::from_millis(20), ..LIMITS };
        let error = get(&url, limits).await.unwrap_err();
        assert!(error.contains("timed out") && !error.contains("secret-path"), "{error}");
    }

    #[test]
    fn a_ca_without_a_certificate_is_refused() {
        let url = "https://kms.example".parse().unwrap();
        let client = Outbound::new(&url, Some(b"text".as_slice()), LIMITS, &Resolver::system());
        assert!(matches!(client, Err(OutboundSetupError::NoCertificate)));
    }

    #[test]
    fn only_tls_to_another_machine_goes_through_a_proxy() {
        let uses_proxy = |url: &str| may_use_proxy(&url.parse().unwrap());
        assert!(uses_proxy("https://kms.example"));
        for url in ["http://kms.example", "https://localhost", "https://127.0.0.2", "https://[::1]"]
        {
            assert!(!uses_proxy(url), "{url}");
        }
    }
}
