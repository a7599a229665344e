//! The HTTP client for the Vault or OpenBao that has the key.

use std::path::Path;
use std::time::Duration;

use conclave_input::{Input, read_pem};
use conclave_transport::{
    Outbound, OutboundError, OutboundLimits, OutboundSetupError, Resolver, is_loopback,
};
use futures::future::BoxFuture;
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Method, Request, StatusCode};
use serde_json::Value;
use url::Url;
use zeroize::Zeroizing;

use super::error::ImportError;
use crate::error::SetupError;
use crate::transit::token::TOKEN_FILE;

const LIMITS: OutboundLimits = OutboundLimits {
    // Long enough for a slow DNS lookup.
    connect_timeout: Duration::from_secs(40),
    request_timeout: Duration::from_secs(60),
    // Far more than 100 versions of the largest key.
    response_bytes_max: 4 << 20,
};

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
    client: Outbound,
    headers: HeaderMap,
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
        let pem = ca.map(read_pem).transpose()?;
        let pem = pem.as_ref().map(|pem| pem.as_bytes());
        let client = Outbound::new(&url, pem, LIMITS, &Resolver::system()).map_err(|error| {
            invalid(&match (error, ca) {
                (OutboundSetupError::NoCertificate, Some(path)) => {
                    format!("{} has no certificate in PEM", path.display())
                }
                (cause, _) => format!("no TLS for Vault: {cause}; give --vault-ca"),
            })
        })?;
        Ok(Self { client, headers, address: url.as_str().trim_end_matches('/').to_owned() })
    }

    /// Reads a file such as `~/.vault-token`.
    pub fn read_token(path: &Path) -> Result<Zeroizing<String>, SetupError> {
        Ok(Input::open_private(path)?.text(TOKEN_FILE)?)
    }

    async fn exchange(&self, method: Method, url: &str, body: Value) -> Result<Value, String> {
        // The parser escapes what a name may contain, and a URI may not.
        let url = Url::parse(url).map_err(|error| error.to_string())?;
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let mut request = Request::builder().method(method).uri(url.as_str());
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let request = request.body(body);
        let response = self.client.send(request).await.map_err(|error| match error {
            OutboundError::TooLarge(_) => format!("{error}; check --vault-addr"),
            _ => format!("{error}; check --vault-addr, its http:// or https://, and --vault-ca"),
        })?;
        parse_response(response.status, &response.body)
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
    if status == StatusCode::TEMPORARY_REDIRECT {
        return Err("the server redirects; give the address of the active node".to_owned());
    }
    let mut body: Value = serde_json::from_slice(bytes).unwrap_or_default();
    // A gateway has JSON too, and its 404 does not mean that the key is missing.
    if ["data", "errors"].iter().all(|field| body.get(field).is_none()) {
        let advice = conclave_transport::explain_foreign_status(status.as_u16());
        return Err(format!("status {status}, without Vault's JSON: {advice}"));
    }
    let errors = body["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let errors = errors.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    match status {
        StatusCode::OK => Ok(body["data"].take()),
        StatusCode::NOT_FOUND if errors.is_empty() => Ok(Value::Null),
        StatusCode::NOT_FOUND => Err(format!("{errors:.500}; check --mount and the namespace")),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_vaults_own_answer_speaks_of_the_key_or_the_token() {
        let parse = |status, body: &str| {
            parse_response(StatusCode::from_u16(status).unwrap(), body.as_bytes())
        };
        assert_eq!(parse(404, r#"{"errors":[]}"#), Ok(Value::Null));
        for (status, body, cause) in [
            (404, r#"{"errors":["no handler for route"]}"#, "check --mount"),
            (403, r#"{"errors":["permission denied"]}"#, "check the token"),
            (503, r#"{"errors":["Vault is sealed"]}"#, "Vault is sealed"),
            (307, "", "the active node"),
            (302, "", "the final address"),
            (404, r#"{"message":"no route"}"#, "another service"),
            (200, r#"{"status":"ok"}"#, "another service"),
            (403, r#"{"message":"Forbidden"}"#, "a proxy or a firewall"),
            (502, "<html></html>", "down or overloaded"),
        ] {
            let error = parse(status, body).unwrap_err();
            assert!(error.contains(cause), "{status} {body}: {error}");
        }
    }
}
