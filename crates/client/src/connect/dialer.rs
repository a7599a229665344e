//! The way to one endpoint: the lookup of its name, and the time limits of a connection.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use conclave_transport::{DialError, LookupError, Resolver, TcpConnection};
use tokio::time::{sleep, timeout};

use crate::endpoint::Endpoint;

/// Covers TCP, TLS and the domain proof together, but not the lookup of the name.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit after a handshake has been too slow. A node waits equally long.
const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first lookup of a name keeps the retry loop from going on.
const LOOKUP_HEAD_START: Duration = Duration::from_secs(1);

/// Opens the connections to one endpoint.
pub(crate) struct Dialer {
    pub(crate) endpoint: Endpoint,
    resolver: Resolver,
    lookup_began: OnceLock<Instant>,
    /// Whether the first lookup has ended. Later lookups delay nobody.
    is_looked_up: AtomicBool,
    /// Whether the last handshake took longer than [`CONNECT_TIMEOUT`].
    is_slow: AtomicBool,
}

impl Dialer {
    pub(crate) fn new(endpoint: Endpoint, resolver: Resolver) -> Self {
        Self {
            endpoint,
            resolver,
            lookup_began: OnceLock::new(),
            is_looked_up: false.into(),
            is_slow: false.into(),
        }
    }

    /// Waits up to `limit` for the first lookup of the name. The lookup goes on after the limit.
    pub(crate) async fn await_first_lookup(&self, limit: Duration) -> Result<(), LookupError> {
        if self.is_looked_up.load(Ordering::Relaxed) {
            return Ok(());
        }
        let host = self.endpoint.host();
        // The box keeps the future of every call small.
        let resolved = Box::pin(timeout(limit, self.resolver.resolve(host))).await;
        let resolved = resolved.map_err(|_| LookupError::Unanswered { host: host.to_owned() })?;
        self.is_looked_up.store(true, Ordering::Relaxed);
        resolved.map(drop)
    }

    /// The rest of [`LOOKUP_HEAD_START`], which begins with the first call.
    pub(crate) fn lookup_head_start(&self) -> Duration {
        LOOKUP_HEAD_START.saturating_sub(self.lookup_began.get_or_init(Instant::now).elapsed())
    }

    /// Connects, and runs `handshake`. The first limit is short, so that a hanging node costs little.
    /// A node that is only slow gets more time at the next attempt.
    pub(super) async fn connect<T, E, F>(
        &self,
        handshake: impl Fn(TcpConnection) -> F,
    ) -> Result<T, DialError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let Self { endpoint, resolver, .. } = self;
        let dial = |limit| resolver.connect(endpoint.host(), endpoint.port(), limit, &handshake);
        let began = Instant::now();
        let was_slow = self.is_slow.load(Ordering::Relaxed);
        // A proxy may have swallowed the slow connection, so new attempts go on beside it.
        let further_attempts = async {
            sleep(CONNECT_TIMEOUT).await;
            loop {
                match dial(CONNECT_TIMEOUT).await {
                    Err(DialError::TcpTimeout(_) | DialError::HandshakeTimeout(_)) => {}
                    outcome => return outcome,
                }
            }
        };
        let limit = if was_slow { SLOW_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        let outcome = tokio::select! {
            outcome = dial(limit) => outcome,
            outcome = further_attempts, if was_slow => outcome,
        };
        let is_slow = match &outcome {
            Ok(_) => was_slow && began.elapsed() > CONNECT_TIMEOUT,
            Err(error) => matches!(error, DialError::HandshakeTimeout(_)),
        };
        self.is_slow.store(is_slow, Ordering::Relaxed);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_slow_handshake_gets_more_time_at_the_second_attempt() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let dialer = Dialer::new(endpoint, Resolver::system());
        let slow_handshake = |_| async {
            sleep(CONNECT_TIMEOUT + Duration::from_millis(50)).await;
            Ok::<_, ()>(())
        };
        let first = dialer.connect(slow_handshake).await;
        assert!(matches!(first, Err(DialError::HandshakeTimeout(_))), "{first:?}");
        dialer.connect(slow_handshake).await.unwrap();
    }
}
