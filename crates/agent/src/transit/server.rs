//! HTTP, TLS and the check of the token.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_pki::ServerCertificate;
use futures::future::OptionFuture;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response, StatusCode};
use tokio_rustls::TlsAcceptor;

use super::body::{BodyBudget, Reservation, discard};
use super::engine::Engine;
use super::token::{TOKEN, Token};
use super::wire::{Reply, Result, TransitError, invalid};
use crate::error::SetupError;
use crate::followed_file::FollowedFile;
use crate::net::{
    HttpHandler, Listener, ReservedPort, check_port, check_socket, open_certificate,
    refusing_config, serve_http,
};

/// Where the agent listens.
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Address {
    /// Plain HTTP, only on a loopback address.
    Loopback(SocketAddr),
    /// HTTPS, with the chain in `cert` and the private key in `key`.
    Tls { address: SocketAddr, cert: PathBuf, key: PathBuf },
    /// A Unix socket with mode 600, or 660.
    Socket { path: PathBuf, allow_group: bool },
}

impl Address {
    async fn open_certificate(&self) -> Option<FollowedFile<ServerCertificate>> {
        let Self::Tls { cert, key, .. } = self else { return None };
        Some(open_certificate("transit", cert.clone(), key.clone()).await)
    }

    fn require_privacy(&self) -> Result<(), SetupError> {
        if let Self::Loopback(address) = self
            && !address.ip().is_loopback()
        {
            return Err(SetupError::Invalid(format!(
                "on {address}, tokens and plaintexts would cross the network in clear; give a loopback address, or TLS with --transit-tls-cert and --transit-tls-key"
            )));
        }
        Ok(())
    }
}

/// An open port or socket, with its token.
pub struct Entrance {
    listener: Listener,
    credentials: Credentials,
}

impl Entrance {
    /// Creates a missing token file before the listener opens, because scripts wait for the listener.
    pub async fn open(address: &Address, token_file: PathBuf) -> Result<Self, SetupError> {
        address.require_privacy()?;
        let (certificate, token) = tokio::join!(address.open_certificate(), TOKEN.open(token_file));
        let listener = match address {
            Address::Loopback(address) | Address::Tls { address, .. } => {
                ReservedPort::reserve(*address)?.open()?
            }
            Address::Socket { path, allow_group } => {
                Listener::on_socket(path.clone(), *allow_group).await?
            }
        };
        Ok(Self { listener, credentials: Credentials { token, certificate } })
    }

    /// The problems that a start would meet.
    pub async fn check(address: &Address, token_file: PathBuf) -> Vec<String> {
        let mut problems = TOKEN.check(token_file).await;
        problems.extend(address.open_certificate().await.iter().flat_map(FollowedFile::problems));
        let listener = match address {
            Address::Loopback(address) | Address::Tls { address, .. } => check_port(*address),
            Address::Socket { path, .. } => check_socket(path).await,
        };
        problems.extend(address.require_privacy().and(listener).err().map(|it| it.to_string()));
        problems
    }

    /// The value for `VAULT_ADDR`.
    pub fn endpoint(&self) -> String {
        match self.credentials.certificate {
            Some(_) => self.listener.endpoint().replacen("http", "https", 1),
            None => self.listener.endpoint(),
        }
    }
}

/// Serves until `stop` completes, and then drains the connections. `log` gets the warnings.
pub async fn serve(
    Entrance { listener, credentials }: Entrance,
    engine: Engine,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) {
    let handler = Arc::new(Handler { credentials, engine, budget: BodyBudget::new() });
    tokio::select! {
        () = serve_http(listener, Arc::clone(&handler), log, stop) => {}
        () = handler.credentials.reload_forever(log) => {}
    }
}

/// The token and the certificate, which follow their files.
struct Credentials {
    token: FollowedFile<Token>,
    /// `None` for an address without TLS.
    certificate: Option<FollowedFile<ServerCertificate>>,
}

impl Credentials {
    async fn reload_forever(&self, log: &dyn Fn(&str)) {
        let certificate = self.certificate.as_ref().map(|file| file.follow(log));
        tokio::join!(self.token.follow(log), OptionFuture::from(certificate));
    }
}

struct Handler {
    credentials: Credentials,
    engine: Engine,
    budget: BodyBudget,
}

impl HttpHandler for Handler {
    type Body = Full<Bytes>;

    fn tls(&self) -> Option<TlsAcceptor> {
        // `None` means plain HTTP, which an unusable certificate must never cause.
        let certificate = self.credentials.certificate.as_ref()?.content();
        Some(certificate.map_or_else(refusing_config, |it| Arc::clone(&it.config)).into())
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        is_authenticated: &AtomicBool,
    ) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let (Reply { status, body }, room) = self.answer(&head, body, is_authenticated).await;
        let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let mut response = Response::new(Full::new(room.hold_for(bytes)));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

impl Handler {
    async fn answer(
        &self,
        head: &Parts,
        mut body: Incoming,
        is_authenticated: &AtomicBool,
    ) -> (Reply, Reservation) {
        let method = head.method.as_str();
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        if let Some(reply) = self.engine.answer_status(method, target) {
            return (reply, Reservation::default());
        }
        let (bytes, room) = match self.admit_and_read(head, &mut body, is_authenticated).await {
            Ok(read) => read,
            Err(error) => {
                if error.status != StatusCode::REQUEST_TIMEOUT {
                    discard(body).await;
                }
                return (error.into(), Reservation::default());
            }
        };
        let reply = match is_form(&head.headers) {
            true => self.engine.execute_form(method, target, &bytes).await,
            false => self.engine.execute(method, target, &bytes).await,
        };
        (reply, room)
    }

    async fn admit_and_read(
        &self,
        head: &Parts,
        body: &mut Incoming,
        is_authenticated: &AtomicBool,
    ) -> Result<(Vec<u8>, Reservation)> {
        let is_admitted =
            self.credentials.token.content().is_some_and(|token| token.admits(&head.headers));
        if !is_admitted {
            return Err(TransitError::new(StatusCode::FORBIDDEN, explain_refusal(head)));
        }
        is_authenticated.store(true, Ordering::Relaxed);
        check_headers(&head.headers)?;
        self.budget.read(body).await
    }
}

/// The message for a request without the token. It depends on nothing but the request itself.
fn explain_refusal(head: &Parts) -> &'static str {
    let path = head.uri.path();
    let authorization = head.headers.get(AUTHORIZATION);
    if authorization.is_some_and(|value| value.as_bytes().starts_with(b"AWS4-")) {
        "permission denied: this address serves Vault's transit API; for AWS clients, start the agent with --listen"
    } else if path.starts_with("/v1/auth/") && path.split('/').any(|segment| segment == "login") {
        "permission denied: the agent has no login methods; send the token from its --transit-token-file"
    } else {
        "permission denied"
    }
}

fn is_form(headers: &HeaderMap) -> bool {
    let media_type =
        headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    media_type
        .is_some_and(|name| name.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
}

/// Ignoring these headers would mix the keys of tenants, or show a plaintext to a mere courier.
fn check_headers(headers: &HeaderMap) -> Result<()> {
    let is_root = |value: &HeaderValue| matches!(value.as_bytes(), b"" | b"/" | b"root" | b"root/");
    if !headers.get_all("x-vault-namespace").iter().all(is_root) {
        return Err(invalid(
            "the agent has no namespaces; unset VAULT_NAMESPACE, and use a mount such as TEAM/transit",
        ));
    }
    if headers.get_all("x-vault-wrap-ttl").iter().any(|value| !value.is_empty()) {
        return Err(invalid("the agent cannot wrap a response; send no X-Vault-Wrap-TTL"));
    }
    Ok(())
}
