//! The routes. Every request but a health check passes the checks of Host and Origin, and every call
//! needs a session.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;

use conclave_input::time::now_ms;
use conclave_platform::Shell;
use futures::FutureExt;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use hyper::body::Body;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::api;
use crate::domain::Domain;
use crate::error::CallError;
use crate::sign_in::{Provider, Session, Sessions, SingleUseLink, Ticket};
use crate::web::response::{self, Response};
use crate::web::{Origin, TlsConfig, assets, body, listener, single_header};

/// A shift. A team's session ends with its temporary credentials instead.
const PERSONAL_SESSION_MS: u64 = 12 * 60 * 60_000;
const SIGN_IN_BYTES_MAX: usize = 16 << 10;
/// The largest calls have the rows of a CSV file.
const CALL_BYTES_MAX: usize = 4 << 20;

/// The server of the page.
pub struct Console {
    origin: Origin,
    mode: Mode,
    sessions: Sessions,
}

enum Mode {
    Personal { link: SingleUseLink, domains: Vec<Domain> },
    Team { provider: Box<Provider>, domain: Box<Domain> },
}

#[derive(Deserialize)]
struct LinkRequest {
    token: String,
}

#[derive(Deserialize)]
struct BeginRequest {
    role: String,
}

#[derive(Deserialize)]
struct FinishRequest {
    ticket: Option<Ticket>,
    query: String,
}

impl Console {
    /// A console for one person, and its single-use link. The first domain is the default.
    pub fn personal(origin: Origin, domains: Vec<Domain>) -> (Self, String) {
        let (link, token) = SingleUseLink::generate(now_ms());
        // A fragment reaches no log and no `Referer`, and a link preview does not use it up.
        let url = format!("{origin}/#token={token}");
        let mode = Mode::Personal { link, domains };
        (Self { origin, mode, sessions: Sessions::default() }, url)
    }

    /// A console for the people of `provider`. The client of `domain` must have no certificate.
    pub fn team(origin: Origin, domain: Domain, provider: Provider) -> Self {
        let mode = Mode::Team { provider: Box::new(provider), domain: Box::new(domain) };
        Self { origin, mode, sessions: Sessions::default() }
    }

    /// Accepts connections until the future is dropped.
    pub async fn serve(self, listener: TcpListener, tls: Option<TlsConfig>) -> Infallible {
        let console = Arc::new(self);
        let handler = move |request| {
            let console = Arc::clone(&console);
            async move { console.respond(request).await }.boxed()
        };
        listener::serve(listener, tls, Arc::new(handler)).await
    }

    /// Answers one request.
    pub async fn respond<B>(&self, request: Request<B>) -> Response
    where
        B: Body<Error: Error + Send + Sync + 'static>,
    {
        self.route(request).await.unwrap_or_else(|error| response::outcome(Err(error)))
    }

    async fn route<B>(&self, request: Request<B>) -> Result<Response, CallError>
    where
        B: Body<Error: Error + Send + Sync + 'static>,
    {
        let (head, content) = request.into_parts();
        let path = head.uri.path();
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        // A balancer puts its target's address into `Host`. The answer depends on neither the cluster
        // nor the provider, because the console is needed most during an outage.
        if is_read && path == "/healthz" && matches!(self.mode, Mode::Team { .. }) {
            return Ok(response::file("text/plain", "ok\n"));
        }
        self.origin.check(&head.headers, head.method == Method::POST)?;
        if is_read {
            let (media_type, file) = assets::find(path).ok_or_else(no_such_path)?;
            return Ok(response::file(media_type, file));
        }
        if head.method != Method::POST {
            return Err(CallError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "Usage",
                "Use GET or POST.",
            ));
        }
        if let Some(step) = path.strip_prefix("/sign-in/") {
            return self.sign_in(step, &body::read(content, SIGN_IN_BYTES_MAX).await?).await;
        }
        let session = self.authenticate(&head.headers)?;
        if path == "/sign-out" {
            self.sessions.close(&session, now_ms());
            return Ok(self.with_cookie(Value::Null, ""));
        }
        let name = path.strip_prefix("/api/").ok_or_else(no_such_path)?;
        let domain = single_header(&head.headers, "conclave-domain").unwrap_or_default();
        let browser = single_header(&head.headers, "user-agent").unwrap_or_default();
        let shell = if browser.contains("Windows") { Shell::PowerShell } else { Shell::Posix };
        api::respond(session, domain, shell, name, &body::read(content, CALL_BYTES_MAX).await?)
            .await
    }

    fn authenticate(&self, headers: &HeaderMap) -> Result<Arc<Session>, CallError> {
        let secret = single_header(headers, "conclave-secret").unwrap_or_default();
        let session = self.sessions.find(self.origin.cookies(headers), secret, now_ms());
        session.ok_or_else(CallError::signed_out)
    }

    async fn sign_in(&self, step: &str, content: &[u8]) -> Result<Response, CallError> {
        let reply = |result: Value| Ok(response::outcome(Ok(result)));
        match (&self.mode, step) {
            (Mode::Personal { .. }, "roles") => reply(json!([])),
            (Mode::Personal { link, domains }, "link") => {
                let LinkRequest { token } = body::parse(content)?;
                link.redeem(&token, now_ms())?;
                let expires_ms = now_ms() + PERSONAL_SESSION_MS;
                self.open(Session {
                    principal: String::new(),
                    domains: domains.clone(),
                    expires_ms,
                })
            }
            (Mode::Team { provider, .. }, "roles") => reply(json!(provider.roles())),
            (Mode::Team { provider, .. }, "begin") => {
                let BeginRequest { role } = body::parse(content)?;
                let (url, ticket) = provider.begin(&self.origin, role, now_ms())?;
                reply(json!({ "url": url.as_str(), "ticket": ticket }))
            }
            (Mode::Team { provider, domain }, "finish") => {
                let FinishRequest { ticket, query } = body::parse(content)?;
                self.open(provider.finish(&self.origin, domain, ticket, &query, now_ms()).await?)
            }
            _ => Err(no_such_path()),
        }
    }

    fn open(&self, session: Session) -> Result<Response, CallError> {
        let tokens = self.sessions.open(session, now_ms())?;
        Ok(self.with_cookie(json!(tokens.secret), &tokens.cookie))
    }

    fn with_cookie(&self, result: Value, cookie: &str) -> Response {
        let mut response = response::outcome(Ok(result));
        let value = HeaderValue::try_from(self.origin.set_cookie(cookie));
        response.headers_mut().insert("set-cookie", value.expect("a token has only hex digits"));
        response
    }
}

fn no_such_path() -> CallError {
    CallError::not_found("The console has no such path.")
}
