//! Reads the header from a listed address, and refuses a header from any other address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{debug, warn};

use super::header::{HEADER_BYTES_MAX, ProxyHeader, V2_FIXED_BYTES, has_signature};
use super::networks::Network;
use crate::connection::RemoteAddress;

/// A balancer sends the header at once. The time covers two TCP retransmissions.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The connections that wait for their header. No client address is known yet, so these connections
/// are outside the other quotas, and cannot lock out the clients that call directly.
const WAITING_MAX: usize = 512;
/// The shortest time between two warnings of the same kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The PROXY protocol of a listener.
pub struct ProxyReader {
    /// `None` if no setting can make the listener accept a header.
    listed: Option<Vec<Network>>,
    waiting: Arc<Semaphore>,
    /// Separate logs, so that strangers cannot hide the fault of a balancer.
    listed_log: RefusalLog,
    unlisted_log: RefusalLog,
}

impl ProxyReader {
    /// `listed` has the addresses of the load balancers.
    pub fn new(listed: Option<Vec<Network>>) -> Self {
        Self {
            listed,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            listed_log: RefusalLog::default(),
            unlisted_log: RefusalLog::default(),
        }
    }

    /// Whether `peer` must send a header.
    pub(crate) fn is_listed(&self, peer: SocketAddr) -> bool {
        self.listed.iter().flatten().any(|network| network.contains(peer.ip()))
    }

    /// Returns a permit to wait for a header, unless too many connections wait.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.waiting).try_acquire_owned().ok()
    }

    /// Consumes the header of the listed address `peer`. `None`: the connection must close.
    pub(crate) async fn read(
        &self,
        stream: &mut TcpStream,
        peer: SocketAddr,
    ) -> Option<RemoteAddress> {
        let cause = match tokio::time::timeout(HEADER_TIMEOUT, read_header(stream)).await {
            Ok(Ok(ProxyHeader { client: None, .. })) => return Some(RemoteAddress::direct(peer)),
            Ok(Ok(ProxyHeader { client: Some(client), .. })) => {
                return Some(RemoteAddress { client, proxy: Some(peer) });
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
            // A plain TCP health check closes the connection without a header.
            Ok(Err(error)) => {
                debug!(%peer, %error, "a connection ended before its PROXY header");
                return None;
            }
            Err(_) => format!("no whole PROXY header arrived within {HEADER_TIMEOUT:?}"),
        };
        let advice = "this address is in proxy_protocol_from, so turn on the PROXY protocol at the \
                      load balancer, or call from another address";
        self.listed_log.warn(stream, peer, &format!("{cause}; {advice}"));
        None
    }

    /// For a port that makes no use of the client's address: skips a header from a listed address,
    /// if there is one. Returns false if the connection must close. The caller limits the time.
    pub async fn skip_optional(&self, stream: &mut TcpStream, peer: SocketAddr) -> bool {
        if !self.is_listed(peer) {
            return !self.refuses(stream, peer).await;
        }
        // What is no header stays in the socket.
        let _ = read_header(stream).await;
        true
    }

    /// Waits for the first bytes of an unlisted address. Returns whether the bytes are a header.
    /// TLS would refuse a header too, but could not name the cause.
    pub(crate) async fn refuses(&self, stream: &TcpStream, peer: SocketAddr) -> bool {
        let mut start = [0; V2_FIXED_BYTES];
        if !stream.peek(&mut start).await.is_ok_and(|len| has_signature(&start[..len])) {
            return false;
        }
        let cause = match self.listed {
            Some(_) => {
                "a PROXY header from an address that is not in proxy_protocol_from; if the address \
                 is your load balancer, add the address to the setting"
            }
            None => {
                "a PROXY header on the peer port, which never accepts one; nodes must reach each \
                 other without a load balancer"
            }
        };
        self.unlisted_log.warn(stream, peer, cause);
        true
    }
}

/// Peeks before each read, so the bytes of the TLS handshake stay in the socket.
async fn read_header(stream: &mut TcpStream) -> io::Result<ProxyHeader> {
    let mut buffer = vec![0; HEADER_BYTES_MAX];
    let mut consumed = 0;
    loop {
        let seen = consumed + stream.peek(&mut buffer[consumed..]).await?;
        if seen == consumed {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let header = ProxyHeader::parse(&buffer[..seen])
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let end = header.map_or(seen, |header| header.len);
        stream.read_exact(&mut buffer[consumed..end]).await?;
        match header {
            Some(header) => return Ok(header),
            None => consumed = end,
        }
    }
}

/// Warns of refused connections at most once in [`WARNING_INTERVAL`].
#[derive(Default)]
struct RefusalLog(Mutex<LastWarning>);

#[derive(Default)]
struct LastWarning {
    time: Option<Instant>,
    /// The refusals since the warning.
    suppressed: u64,
}

impl RefusalLog {
    fn warn(&self, stream: &TcpStream, peer: SocketAddr, cause: &str) {
        let mut last = self.0.lock();
        if last.time.is_some_and(|time| time.elapsed() < WARNING_INTERVAL) {
            last.suppressed += 1;
            return;
        }
        last.time = Some(Instant::now());
        let suppressed = std::mem::take(&mut last.suppressed);
        drop(last);
        let port = stream.local_addr().ok().map(|address| address.port());
        warn!(remote = %peer, port, suppressed, "refused a connection: {cause}");
    }
}
