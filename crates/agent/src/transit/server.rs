//! HTTP, TLS and the check of the token.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_input::time::now_ms;
use conclave_pki::ServerCertificate;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::engine::Engine;
use super::token::Token;
use super::wire::{BODY_BYTES_MAX, Reply, Result, TransitError, invalid};
use crate::error::SetupError;
use crate::net::{HttpHandler, Listener, ReservedPort, serve_http};
use crate::private_file;

const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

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
    fn load_certificate(&self) -> Result<Option<ServerCertificate>, SetupError> {
        let Self::Tls { cert, key, .. } = self else { return Ok(None) };
        let unusable = |error| {
            SetupError::Invalid(format!(
                "cannot serve TLS with {} and {}: {error}",
                cert.display(),
                key.display()
            ))
        };
        ServerCertificate::load(cert, key).map(Some).map_err(unusable)
    }
}

/// An open port or socket, with its token.
pub struct Entrance {
    listener: Listener,
    credentials: Credentials,
}

impl Entrance {
    /// Creates a missing token file before the listener opens, because scripts wait for the listener.
    pub fn open(address: Address, token_file: PathBuf) -> Result<Self, SetupError> {
        if let Address::Loopback(address) = address
            && !address.ip().is_loopback()
        {
            return Err(SetupError::Invalid(format!(
                "on {address}, tokens and plaintexts would cross the network in clear; give a loopback address, or TLS with --transit-tls-cert and --transit-tls-key"
            )));
        }
        let certificate = watch::Sender::new(address.load_certificate()?);
        private_file::create_if_missing(&token_file, |secret| format!("{secret}\n"))?;
        let token = watch::Sender::new(Some(Token::load(&token_file)?));
        let listener = match &address {
            Address::Loopback(address) | Address::Tls { address, .. } => {
                ReservedPort::reserve(*address)?.open()?
            }
            Address::Socket { path, allow_group } => {
                Listener::on_socket(path.clone(), *allow_group)?
            }
        };
        Ok(Self { listener, credentials: Credentials { address, token_file, token, certificate } })
    }

    /// The value for `VAULT_ADDR`.
    pub fn endpoint(&self) -> String {
        match self.credentials.address {
            Address::Tls { .. } => self.listener.endpoint().replacen("http", "https", 1),
            _ => self.listener.endpoint(),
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
    let handler = Arc::new(Handler { credentials, engine });
    tokio::select! {
        () = serve_http(listener, Arc::clone(&handler), log, stop) => {}
        () = handler.credentials.reload_forever(log) => {}
    }
}

/// The token and the certificate, which follow their files.
struct Credentials {
    address: Address,
    token_file: PathBuf,
    /// `None` while the file is unusable, so deleting the file revokes the token.
    token: watch::Sender<Option<Token>>,
    certificate: watch::Sender<Option<ServerCertificate>>,
}

impl Credentials {
    async fn reload_forever(&self, log: &dyn Fn(&str)) {
        let mut reported = Vec::new();
        loop {
            let problems = self.reload();
            for problem in problems.iter().filter(|problem| !reported.contains(*problem)) {
                log(&format!("warning: transit {problem}"));
            }
            reported = problems;
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Returns the problems.
    fn reload(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let token = Token::load(&self.token_file);
        problems.extend(token.as_ref().err().map(|error| format!("refuses all requests: {error}")));
        self.token.send_replace(token.ok());
        match self.address.load_certificate() {
            Ok(certificate) => drop(self.certificate.send_replace(certificate)),
            Err(error) => problems.push(format!("keeps the previous certificate: {error}")),
        }
        let now = (now_ms() / 1000).cast_signed();
        if let Some(certificate) = &*self.certificate.borrow()
            && now > certificate.expiry.renew_after
        {
            let state =
                if now > certificate.expiry.not_after { "has expired" } else { "expires soon" };
            problems.push(format!(
                "has a certificate that {state}; replace the file of --transit-tls-cert"
            ));
        }
        problems
    }
}

struct Handler {
    credentials: Credentials,
    engine: Engine,
}

impl HttpHandler for Handler {
    type Body = Full<Bytes>;

    fn tls(&self) -> Option<TlsAcceptor> {
        self.credentials
            .certificate
            .borrow()
            .as_ref()
            .map(|certificate| Arc::clone(&certificate.config).into())
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        is_authenticated: &AtomicBool,
    ) -> Response<Full<Bytes>> {
        let Reply { status, body } =
            self.execute(request, is_authenticated).await.unwrap_or_else(Reply::from);
        let mut response =
            Response::new(if body.is_null() { Full::default() } else { body.to_string().into() });
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}

impl Handler {
    async fn execute(
        &self,
        request: Request<Incoming>,
        is_authenticated: &AtomicBool,
    ) -> Result<Reply> {
        let (head, body) = request.into_parts();
        let method = head.method.as_str();
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        if let Some(reply) = self.engine.answer_status(method, target) {
            return Ok(reply);
        }
        let mut body = Limited::new(body, BODY_BYTES_MAX);
        let is_admitted = self
            .credentials
            .token
            .borrow()
            .as_ref()
            .is_some_and(|token| token.admits(&head.headers));
        if !is_admitted {
            // A client that is still sending would see a reset, and not the refusal.
            let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
            let _ = tokio::time::timeout(BODY_TIMEOUT, discarding).await;
            return Err(TransitError::new(StatusCode::FORBIDDEN, "permission denied"));
        }
        is_authenticated.store(true, Ordering::Relaxed);
        let body = match tokio::time::timeout(BODY_TIMEOUT, body.collect()).await {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                let message = format!(
                    "the body is larger than {BODY_BYTES_MAX} bytes; encrypt locally, with a key from datakey"
                );
                return Err(TransitError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            }
            Ok(Err(_)) => return Err(invalid("the body is incomplete")),
            Err(_) => {
                return Err(TransitError::new(
                    StatusCode::REQUEST_TIMEOUT,
                    "the body took too long",
                ));
            }
        };
        check_headers(&head.headers)?;
        Ok(match is_form(&head.headers) {
            true => self.engine.execute_form(method, target, &body).await,
            false => self.engine.execute(method, target, &body).await,
        })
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
