//! The HTTP client for the Vault or OpenBao that has the key.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use conclave_input::{Input, read_pem};
use conclave_transport::Resolver;
use futures::future::BoxFuture;
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::Value;
use url::{Host, Url};
use zeroize::Zeroizing;

use super::error::ImportError;
use crate::error::SetupError;
use crate::transit::token::TOKEN_FILE;

/// Covers a slow DNS lookup, TCP and TLS. The addresses of a name share this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(40);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Far more than 100 versions of the largest key.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A server with a transit engine.
pub trait Source: Sync {
    /// Calls `/v1/PATH`, and returns the `data` of the response: `null` if the path names nothing.
    fn send(
        &self,
        method: Method,
        path: String,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, ImportError>>;
}

/// A running Vault or OpenBao.
pub struct VaultClient {
    client: Client,
    address: String,
}

impl VaultClient {
    /// `ca` replaces the CAs of the system. Opens no connection.
    pub fn new(
        address: &str,
        token: &str,
        namespace: Option<&str>,
        ca: Option<&Path>,
    ) -> Result<Self, SetupError> {
        let invalid = |text: &str| SetupError::Invalid(text.to_owned());
        let url = Url::parse(address).ok().filter(is_safe).ok_or_else(|| {
            invalid("the address of Vault must be https://HOST:PORT; http:// would expose the token, and works only for a loopback address")
        })?;
        let mut headers = HeaderMap::new();
        let mut token = to_header(token)
            .ok_or_else(|| invalid("the token of Vault must be one word in ASCII"))?;
        token.set_sensitive(true);
        headers.insert("x-vault-token", token);
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        if let Some(namespace) = namespace {
            headers.insert(
                "x-vault-namespace",
                to_header(namespace)
                    .ok_or_else(|| invalid("the namespace must be one word in ASCII"))?,
            );
        }
        // A redirect would take the token to a host that the user has not named.
        let mut builder = Client::builder()
            .redirect(Policy::none())
            .dns_resolver(Resolver::system())
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .default_headers(headers);
        if is_loopback(&url) {
            builder = builder.no_proxy();
        }
        if let Some(path) = ca {
            let cas = Certificate::from_pem_bundle(read_pem(path)?.as_bytes())
                .ok()
                .filter(|cas| !cas.is_empty());
            builder = builder.tls_certs_only(cas.ok_or_else(|| {
                invalid(&format!("{} has no certificate in PEM", path.display()))
            })?);
        } else if url.scheme() == "http" {
            // A container may have no CAs at all.
            builder = builder.tls_certs_only([]);
        }
        let client = builder.build().map_err(|error| {
            invalid(&format!("no TLS for Vault: {}; give --vault-ca", root_cause(&error)))
        })?;
        Ok(Self { client, address: url.as_str().trim_end_matches('/').to_owned() })
    }

    /// Reads a file such as `~/.vault-token`.
    pub fn read_token(path: &Path) -> Result<Zeroizing<String>, SetupError> {
        Ok(Input::open_private(path)?.text(TOKEN_FILE)?)
    }

    async fn exchange(&self, method: Method, url: &str, body: Value) -> Result<Value, String> {
        let broken = |error: reqwest::Error| {
            format!(
                "{}; check --vault-addr, its http:// or https://, and --vault-ca",
                root_cause(&error)
            )
        };
        let mut request = self.client.request(method, url);
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        let mut response = request.send().await.map_err(broken)?;
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(broken)? {
            if bytes.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(format!(
                    "the response is larger than {RESPONSE_BYTES_MAX} bytes; check --vault-addr"
                ));
            }
            bytes.extend_from_slice(&chunk);
        }
        parse_response(response.status(), &bytes)
    }
}

impl Source for VaultClient {
    fn send(
        &self,
        method: Method,
        path: String,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, ImportError>> {
        Box::pin(async move {
            let url = format!("{}/v1/{path}", self.address);
            let result = self.exchange(method.clone(), &url, body).await;
            result.map_err(|cause| ImportError::Refused(format!("{method} {url}: {cause}")))
        })
    }
}

fn parse_response(status: StatusCode, bytes: &[u8]) -> Result<Value, String> {
    if status == StatusCode::NO_CONTENT {
        return Ok(Value::Null);
    }
    if status.is_redirection() {
        return Err("the server redirects; give the address of the active node".to_owned());
    }
    let Ok(mut body @ Value::Object(_)) = serde_json::from_slice(bytes) else {
        return Err(format!("status {status}, without Vault's JSON; check --vault-addr"));
    };
    let errors = body["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let errors = errors.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    match status {
        StatusCode::OK => Ok(body["data"].take()),
        StatusCode::NOT_FOUND if errors.is_empty() => Ok(Value::Null),
        StatusCode::FORBIDDEN => {
            Err(format!("{errors:.500}; check the token, and that its policy allows this path"))
        }
        _ => Err(format!("status {status}: {errors:.500}")),
    }
}

fn to_header(text: &str) -> Option<HeaderValue> {
    let word = text.trim();
    let is_word = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic());
    HeaderValue::from_str(word).ok().filter(|_| is_word)
}

fn is_safe(url: &Url) -> bool {
    (url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url)))
        && url.username().is_empty()
        && [url.password(), url.query(), url.fragment()] == [None; 3]
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
