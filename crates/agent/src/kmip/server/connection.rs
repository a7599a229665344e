//! One connection: the handshake, and then one request after another.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_pki::PinnedKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::rustls::{self, CertificateError};
use tokio_rustls::server::TlsStream;
use zeroize::Zeroizing;

use super::credentials::Credentials;
use super::warnings::Warnings;
use crate::kmip::engine::Engine;
use crate::kmip::wire::{HEADER_LEN, body_len};

/// The limit on the connections of pinned clients.
const CONNECTIONS_MAX: usize = 256;
/// Covers the handshake, a request from its first byte, and a response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Long, because some clients keep a connection and never open another.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a closing connection discards input. Unread input would reset the connection, and the
/// client could lose the last response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

const NOT_PINNED: &str = "its certificate is not pinned by --kmip-client";

/// What all connections share.
pub(super) struct Service {
    engine: Arc<Engine>,
    pub(super) credentials: Credentials,
    /// About pinned clients.
    pub(super) failures: Warnings,
    /// About everybody else. A queue of their own keeps these from displacing the others.
    pub(super) refusals: Warnings,
    /// About the agent's own limits, which it reaches just when the other queues are full.
    pub(super) overload: Warnings,
    free_connections: Semaphore,
    pub(super) is_stopping: watch::Sender<bool>,
}

/// A connection whose client has proved a pinned key.
pub(super) struct Connection {
    service: Arc<Service>,
    stream: TlsStream<TcpStream>,
    peer: SocketAddr,
    key: PinnedKey,
}

impl Service {
    pub(super) fn new(engine: Arc<Engine>, credentials: Credentials) -> Self {
        Self {
            engine,
            credentials,
            failures: Warnings::new(100, Duration::from_millis(100)),
            refusals: Warnings::new(3, Duration::from_secs(1)),
            overload: Warnings::new(3, Duration::from_secs(1)),
            free_connections: Semaphore::new(CONNECTIONS_MAX),
            is_stopping: watch::Sender::new(false),
        }
    }
}

impl Connection {
    /// Runs the handshake. A client that leaves or stalls is not reported, because load balancers
    /// check a port in this way.
    pub(super) async fn accept(
        service: Arc<Service>,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<Self> {
        let _ = stream.set_nodelay(true);
        let handshake = service.credentials.acceptor()?.accept(stream);
        let stream = match timeout(TRANSFER_TIMEOUT, handshake).await.ok()? {
            Ok(stream) => stream,
            Err(error) => {
                let cause = explain_refusal(error.get_ref()?.downcast_ref::<rustls::Error>()?);
                service.refusals.push(format!("refused {peer}: {cause}"));
                return None;
            }
        };
        let key = PinnedKey::of_certificate(stream.get_ref().1.peer_certificates()?.first()?)?;
        Some(Self { service, stream, peer, key })
    }

    /// Serves until the client leaves or loses its pin, or the agent stops.
    pub(super) async fn run(mut self) {
        let service = Arc::clone(&self.service);
        let Ok(_permit) = service.free_connections.try_acquire() else {
            service.overload.push(format!(
                "refused {}: the clients have {CONNECTIONS_MAX} open connections; start another agent",
                self.peer
            ));
            return;
        };
        if let Err(error) = self.serve_requests().await
            && error.kind() == io::ErrorKind::TimedOut
        {
            service.failures.push(format!("closed {}: it has stalled within a message", self.peer));
        }
        let closing = async {
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(LINGER_TIMEOUT, closing).await;
    }

    async fn serve_requests(&mut self) -> io::Result<()> {
        while let Some(first_byte) = self.await_request().await {
            let request = timeout(TRANSFER_TIMEOUT, self.read_request(first_byte)).await??;
            let peer = self.peer;
            let Some(client) = self.service.credentials.find_client(&self.key) else {
                self.service.refusals.push(format!("refused {peer}: {NOT_PINNED}"));
                break;
            };
            // The operations finish even if the client leaves, so that their failures are logged.
            let reply = self.service.engine.execute(&request.bytes).await;
            for failure in &reply.failures {
                self.service.failures.push(format!("{} at {peer}: {failure}", client.display()));
            }
            let sending = async {
                self.stream.write_all(&reply.bytes).await?;
                self.stream.flush().await
            };
            timeout(TRANSFER_TIMEOUT, sending).await??;
            if !request.is_whole {
                break;
            }
        }
        Ok(())
    }

    /// Returns the first byte of the next request.
    async fn await_request(&mut self) -> Option<u8> {
        let mut is_stopping = self.service.is_stopping.subscribe();
        tokio::select! {
            biased;
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => None,
            read = timeout(IDLE_TIMEOUT, self.stream.read_u8()) => read.ok()?.ok(),
        }
    }

    async fn read_request(&mut self, first_byte: u8) -> io::Result<RequestBytes> {
        let mut header = [first_byte; HEADER_LEN];
        self.stream.read_exact(&mut header[1..]).await?;
        let len = body_len(header).ok();
        let mut bytes = Zeroizing::new(vec![0; HEADER_LEN + len.unwrap_or(0)]);
        bytes[..HEADER_LEN].copy_from_slice(&header);
        self.stream.read_exact(&mut bytes[HEADER_LEN..]).await?;
        Ok(RequestBytes { bytes, is_whole: len.is_some() })
    }
}

struct RequestBytes {
    bytes: Zeroizing<Vec<u8>>,
    /// False after an unacceptable header. The engine then explains the refusal, and the connection
    /// must close, because the start of the next request is unknown.
    is_whole: bool,
}

fn explain_refusal(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            NOT_PINNED.to_owned()
        }
        rustls::Error::NoCertificatesPresented => {
            "it has presented no certificate; give the client one, and pin it with --kmip-client"
                .to_owned()
        }
        rustls::Error::AlertReceived(alert) => format!(
            "it has ended the handshake with the alert {alert:?}; check that it trusts the certificate of --kmip-tls-cert, under the name that it dials"
        ),
        _ => format!("the TLS handshake has failed: {error}"),
    }
}
