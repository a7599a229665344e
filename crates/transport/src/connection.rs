//! The identity of the caller, as seen by request handlers.

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_pki::{ConnectionClock, Identity, SENT_HEADER};
use hyper::header::{HeaderMap, HeaderName};
use tokio::sync::{Notify, mpsc};
use tonic::metadata::MetadataMap;

static SENT_NAME: HeaderName = HeaderName::from_static(SENT_HEADER);

/// The longest accepted transit time of a client's request.
const DELAY_MAX: Duration = Duration::from_secs(3);

/// The source of a connection. Displays as the client's address.
#[derive(Clone, Copy, Debug)]
pub struct RemoteAddress {
    /// From the PROXY header, or else from the socket.
    pub client: SocketAddr,
    /// The load balancer that has named the client.
    pub proxy: Option<SocketAddr>,
}

impl RemoteAddress {
    pub(crate) fn direct(client: SocketAddr) -> Self {
        Self { client, proxy: None }
    }
}

impl fmt::Display for RemoteAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}

/// The authenticated remote end of a connection. Every request has a copy in its extensions.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The subject of the peer's certificate.
    pub identity: Arc<Identity>,
    /// The source address.
    pub remote: RemoteAddress,
    pub(crate) remote_text: Arc<str>,
    /// Whether the certificate was refused at the start of the connection.
    pub(crate) was_refused: bool,
    pub(crate) delay_check: DelayCheck,
}

/// Detects the requests of a connection that were held back in the network.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelayCheck {
    /// Measures the transit time of requests. Only Conclave's own clients send timestamps.
    pub(crate) clock: Option<ConnectionClock>,
    /// Closes the connection after a delayed request.
    pub(crate) late: Arc<Notify>,
}

/// The remote end of a connection without a client certificate. The type differs from
/// [`Connection`], so a handler that needs a certificate cannot accept such a request by mistake.
#[derive(Clone, Debug)]
pub struct AnonymousConnection {
    /// The source address.
    pub remote: RemoteAddress,
    pub(crate) authenticated: mpsc::Sender<String>,
    pub(crate) delay_check: DelayCheck,
}

impl AnonymousConnection {
    /// A connection without a listener, for tests of protocols.
    pub fn detached(remote: RemoteAddress) -> Self {
        Self { remote, authenticated: mpsc::channel(1).0, delay_check: DelayCheck::default() }
    }

    /// See [`Connection::close_if_delayed`].
    #[must_use]
    pub fn close_if_delayed(&self, metadata: &MetadataMap) -> bool {
        self.delay_check.close_if_delayed(metadata)
    }

    /// Reports a request with valid credentials of `name`. The first report moves the connection
    /// from the quota of strangers to the quota of this name.
    pub fn mark_authenticated(&self, name: &str) {
        if let Ok(slot) = self.authenticated.try_reserve() {
            slot.send(name.to_owned());
        }
    }
}

/// The clients that share limits, so that an account gains nothing from having many principals.
/// In a domain with a single account, no client has a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaGroup {
    /// The clients of the first account.
    FirstAccount,
    /// The clients of the further account with this number.
    Account(u64),
    /// The refused credentials of a further account, which must not spend the account's limits.
    Refused(u64),
}

impl QuotaGroup {
    /// A group's limit is so many times a client's, so that one client cannot exhaust it.
    pub const FACTOR: usize = 2;

    /// Whether work beyond the group's limits is refused. The first account's work only waits,
    /// because the creation of an account must not make existing applications fail.
    pub fn is_capped(self) -> bool {
        self != Self::FirstAccount
    }
}

/// The start of a [`refused_quota_name`].
pub const REFUSED_PREFIX: &str = "refused/";

/// The name whose quotas a refused credential uses, in place of those of `name`'s rightful owner.
pub fn refused_quota_name(name: &str) -> String {
    format!("{REFUSED_PREFIX}{name}")
}

pub(crate) fn quota_name(peer: &Identity, is_refused: bool) -> Cow<'_, str> {
    match is_refused {
        true => refused_quota_name(peer.name()).into(),
        false => peer.name().into(),
    }
}

impl Connection {
    /// The source address as it is displayed, formatted once for all requests.
    pub fn remote_text(&self) -> &str {
        &self.remote_text
    }

    /// The name whose quotas and rate limits the requests of this connection use.
    pub fn quota_name(&self) -> Cow<'_, str> {
        quota_name(&self.identity, self.was_refused)
    }

    /// Whether a request was held back in the network. The handler must refuse such a request: the
    /// client has given up or has retried, and a late execution could undo the client's later
    /// changes.
    ///
    /// The client stamps each request with the time since the start of the connection, so a slow
    /// clock at the client also looks like a delay. A delayed request therefore closes the
    /// connection, and a new connection resets the measurement.
    #[must_use]
    pub fn close_if_delayed(&self, metadata: &MetadataMap) -> bool {
        self.delay_check.close_if_delayed(metadata)
    }
}

impl DelayCheck {
    fn close_if_delayed(&self, metadata: &MetadataMap) -> bool {
        let Some(clock) = &self.clock else { return false };
        let headers: &HeaderMap = metadata.as_ref();
        let sent = headers.get(&SENT_NAME).map(|sent| sent.to_str().unwrap_or_default());
        let is_delayed = clock.delay(sent) > DELAY_MAX;
        if is_delayed {
            self.late.notify_one();
        }
        is_delayed
    }
}
