//! The HTTP client below `object_store`.
//!
//! The library's own client limits the time of a whole request, which fails on a slow link, and
//! hides the status and the cause of a failure in a text. This client limits stalls, and returns a
//! [`Failure`].

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use conclave_transport::{Resolver, is_loopback};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Uri};
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use tokio::sync::watch;
use tokio::time::timeout;

use super::failure::{Failure, FailureKind, describe};
use super::hedging::Hedging;
use super::trust::tls_config;
use super::variables::{HttpSettings, parse_switch};
use super::xml::{ListedKeys, StoreError, without_foreign_objects};

/// The largest response. Objects are read in smaller ranges, and a listing has 1,000 keys.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// An upload reports its progress in steps of this size.
const CHUNK_BYTES: usize = 64 << 10;
/// The kernel accepts up to this many bytes of an upload before the link has carried them.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// Buffered bytes drain unseen. This many bytes get the time of one further stall limit.
const DRAINED_BYTES_PER_LIMIT: usize = 512 << 10;

/// Clones share the connections and [`Transport::has_seen_versions`].
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: reqwest::Client,
    /// Ignores `http_proxy` and its relatives, which would carry local requests off the machine.
    loopback_client: reqwest::Client,
    resolver: Resolver,
    allows_http: bool,
    stall_limit: Duration,
    request_limit: Option<Duration>,
    has_seen_versions: Arc<AtomicBool>,
    hedging: Arc<Hedging>,
}

impl Transport {
    pub(super) fn new(settings: &HttpSettings) -> io::Result<Self> {
        let mut resolver = Resolver::system();
        if settings.allows_http || settings.accepts_any_certificate {
            // Nothing would expose a stranger that has taken over an old address.
            resolver = resolver.without_kept_addresses();
        }
        let resolver = resolver.scope();
        let tls = (!settings.accepts_any_certificate).then(|| tls_config(&settings.trust));
        let tls = tls.transpose()?;
        let builder = || client_builder(settings, &resolver, tls.clone());
        let (remote, loopback) = match &settings.proxy {
            Some(url) => {
                // The URL may have a password.
                let proxy = reqwest::Proxy::all(url).map_err(|_| {
                    io::Error::other("AWS_PROXY_URL is not a URL; correct the variable")
                })?;
                let proxy = proxy.no_proxy(reqwest::NoProxy::from_string(&settings.proxy_excludes));
                (builder().proxy(proxy.clone()), builder().proxy(proxy))
            }
            None => (builder(), builder().no_proxy()),
        };
        let unusable = |error: reqwest::Error| {
            io::Error::other(format!("{}; check the AWS_* variables", describe(&error)))
        };
        Ok(Self {
            client: remote.build().map_err(unusable)?,
            loopback_client: loopback.build().map_err(unusable)?,
            resolver,
            allows_http: settings.allows_http,
            stall_limit: settings.stall_limit,
            request_limit: settings.request_limit,
            has_seen_versions: Arc::default(),
            hedging: Arc::default(),
        })
    }

    /// The library allows plain HTTP for metadata services, and forbids plain HTTP for STS.
    pub(super) fn with_options(&self, options: &ClientOptions) -> Self {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = allows_http.as_deref().and_then(parse_switch) == Some(true);
        Self { allows_http, ..self.clone() }
    }

    /// Whether a response has shown that the bucket keeps old versions of objects.
    pub(super) fn has_seen_versions(&self) -> bool {
        self.has_seen_versions.load(Ordering::Relaxed)
    }

    pub(super) fn check_scheme(&self, url: &Uri) -> Result<(), Failure> {
        if url.scheme_str() == Some("https") || self.allows_http {
            return Ok(());
        }
        Err(Failure::plain_http(&host_of(url)))
    }

    async fn send_in_time(
        &self,
        request: HttpRequest,
        host: &str,
    ) -> Result<HttpResponse, Failure> {
        let response = self.send(request, host);
        let Some(limit) = self.request_limit else { return response.await };
        timeout(limit, response).await.unwrap_or_else(|_| Err(Failure::too_slow(host, limit)))
    }

    async fn send(&self, request: HttpRequest, host: &str) -> Result<HttpResponse, Failure> {
        self.check_scheme(request.uri())?;
        // The services for credentials get no signature, and `object_store` reads their statuses.
        let is_signed = request.headers().contains_key("x-amz-content-sha256");
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let (mut head, body) = self.exchange(request, host).await?.into_parts();
        if shows_versions(&head.headers) {
            self.has_seen_versions.store(true, Ordering::Relaxed);
        }
        let body = match (head.status.is_success(), is_listing) {
            (false, _) if is_signed => {
                let region =
                    head.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
                let mut failure =
                    Failure::refused(host, head.status, &StoreError::parse(&body), region);
                if failure.kind == FailureKind::Missing && has_delete_marker(&head.headers) {
                    failure.kind = FailureKind::Hidden;
                }
                return Err(failure);
            }
            (true, true) => {
                head.extensions.insert(ListedKeys::parse(&body));
                without_foreign_objects(&body)
                    .ok_or_else(|| Failure::not_s3(host, "something other than a list of objects"))?
                    .into()
            }
            _ => body.into(),
        };
        Ok(HttpResponse::from_parts(head, body))
    }

    /// Sends the request, and receives the whole response.
    async fn exchange(
        &self,
        request: HttpRequest,
        host: &str,
    ) -> Result<http::Response<Vec<u8>>, Failure> {
        let broken = |error| Failure::of_connection(host, error);
        let stalled = || Failure::stalled(host, self.stall_limit);
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.expect("the body is in memory").to_bytes();
        let (progress, sent) = watch::channel(0);
        let body = if body.len() <= CHUNK_BYTES {
            body.into()
        } else {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
            counted_body(body, progress)
        };
        let request: reqwest::Request =
            http::Request::from_parts(head, body).try_into().map_err(broken)?;
        let client = if is_loopback(request.url()) { &self.loopback_client } else { &self.client };
        let response = self.hedging.execute(client, request);
        let response = until_stall(response, sent, self.stall_limit).await;
        let mut response = response.ok_or_else(stalled)?.map_err(broken)?;

        let mut received = http::Response::new(Vec::new());
        *received.status_mut() = response.status();
        *received.headers_mut() = response.headers().clone();
        loop {
            let chunk = timeout(self.stall_limit, response.chunk()).await.map_err(|_| stalled())?;
            let Some(chunk) = chunk.map_err(broken)? else { return Ok(received) };
            if received.body().len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(Failure::not_s3(host, "a response of more than 16 MiB"));
            }
            received.body_mut().extend_from_slice(&chunk);
        }
    }
}

/// Without `tls`, the client accepts any certificate.
fn client_builder(
    settings: &HttpSettings,
    resolver: &Resolver,
    tls: Option<rustls::ClientConfig>,
) -> reqwest::ClientBuilder {
    // A redirect would take a session token to a host that no variable names.
    let builder = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .http1_only()
        .user_agent(&settings.user_agent)
        .dns_resolver(resolver.clone())
        .connect_timeout(settings.connect_limit);
    // The kernel sees the acknowledgements, and so notices a dead link during an upload.
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(settings.stall_limit.max(Duration::from_secs(30)));
    match tls {
        Some(config) => builder.tls_backend_preconfigured(config),
        None => builder.tls_danger_accept_invalid_certs(true),
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = host_of(request.uri());
        let send = || self.send_in_time(request.clone(), &host);
        let response = self.resolver.repeat_after_slow_lookups(send).await;
        // The library does not repeat a request after this kind of error.
        response.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.with_options(options)))
    }
}

/// The host and the port, without a password.
fn host_of(url: &Uri) -> String {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    authority.rsplit('@').next().unwrap_or_default().to_owned()
}

/// The version `null` marks an object that was written without versioning.
fn shows_versions(headers: &HeaderMap) -> bool {
    match headers.get("x-amz-version-id") {
        Some(version) => version != "null" && !version.is_empty(),
        None => has_delete_marker(headers),
    }
}

fn has_delete_marker(headers: &HeaderMap) -> bool {
    headers.get("x-amz-delete-marker").is_some_and(|marker| marker == "true")
}

/// A body that reports how many bytes the connection has taken.
fn counted_body(body: Bytes, progress: watch::Sender<usize>) -> reqwest::Body {
    let chunks = (0..body.len()).step_by(CHUNK_BYTES).map(move |start| {
        let end = body.len().min(start + CHUNK_BYTES);
        progress.send_replace(end);
        Ok::<_, io::Error>(body.slice(start..end))
    });
    reqwest::Body::wrap_stream(futures::stream::iter(chunks))
}

/// Waits for `response` while the count of `sent` bytes grows. Returns `None` after a stall.
async fn until_stall<T>(
    response: impl Future<Output = T>,
    mut sent: watch::Receiver<usize>,
    limit: Duration,
) -> Option<T> {
    let mut response = pin!(response);
    loop {
        let allowed = allowed_silence(*sent.borrow_and_update(), limit);
        tokio::select! {
            biased;
            response = &mut response => return Some(response),
            Ok(()) = sent.changed() => {}
            () = tokio::time::sleep(allowed) => return None,
        }
    }
}

fn allowed_silence(sent_bytes: usize, limit: Duration) -> Duration {
    let buffered_bytes = sent_bytes.min(BUFFERED_BYTES_MAX);
    limit.saturating_mul(1 + (buffered_bytes / DRAINED_BYTES_PER_LIMIT) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn an_upload_may_outlast_the_limit_while_bytes_flow() {
        let (progress, sent) = watch::channel(0);
        let body = counted_body(vec![0; 7 * CHUNK_BYTES].into(), progress);
        let slow_link = async move {
            let (mut body, mut bytes) = (pin!(body), 0);
            while let Some(frame) = body.frame().await {
                bytes += frame.unwrap().into_data().unwrap().len();
                tokio::time::sleep(LIMIT / 2).await;
            }
            bytes
        };
        assert_eq!(until_stall(slow_link, sent, LIMIT).await, Some(7 * CHUNK_BYTES));
    }

    #[test]
    fn buffered_bytes_get_a_bounded_time_to_drain() {
        let allowed = [0, 1 << 20, 4 << 20, 8 << 20].map(|sent| allowed_silence(sent, LIMIT));
        assert_eq!(allowed, [1, 3, 9, 9].map(|factor| LIMIT * factor));
    }

    #[test]
    fn only_a_real_version_or_a_delete_marker_shows_versioning() {
        let shows = |headers: &[(&'static str, &str)]| {
            let parsed = headers.iter().map(|it| (it.0.parse().unwrap(), it.1.parse().unwrap()));
            shows_versions(&parsed.collect())
        };
        let marker = ("x-amz-delete-marker", "true");
        assert!(shows(&[("x-amz-version-id", "3HL4")]) && shows(&[marker]));
        assert!(!shows(&[]) && !shows(&[marker, ("x-amz-version-id", "null")]));
    }
}
