//! Connects to the first address of a name that completes a handshake, as in RFC 8305.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::name_state::LookupError;
use super::resolver::Resolver;

/// The head start of an address over the next address, so a silent address delays only briefly.
const HEAD_START: Duration = Duration::from_millis(500);

/// A new TCP connection, without Nagle's algorithm.
pub struct TcpConnection {
    /// Nothing has been sent or received.
    pub stream: TcpStream,
    /// The duration of the TCP handshake.
    pub round_trip: Duration,
}

/// Why no connection was made. With several addresses, the attempt that got furthest counts.
#[derive(Debug)]
pub enum DialError<E> {
    /// The name has no known address.
    Lookup(LookupError),
    /// The address is unreachable, or refuses connections.
    Tcp(io::Error),
    /// The address has not answered within the limit.
    TcpTimeout(Duration),
    /// The address has accepted TCP, but the handshake has exceeded the limit.
    HandshakeTimeout(Duration),
    /// The caller's handshake has failed.
    Handshake(E),
}

impl<E> DialError<E> {
    fn progress(&self) -> u8 {
        match self {
            Self::Lookup(_) | Self::Tcp(_) => 0,
            Self::TcpTimeout(_) => 1,
            Self::HandshakeTimeout(_) => 2,
            Self::Handshake(_) => 3,
        }
    }
}

impl From<DialError<io::Error>> for io::Error {
    fn from(error: DialError<Self>) -> Self {
        match error {
            DialError::Lookup(error) => error.into(),
            DialError::Tcp(error) | DialError::Handshake(error) => error,
            DialError::TcpTimeout(limit) | DialError::HandshakeTimeout(limit) => {
                Self::new(io::ErrorKind::TimedOut, format!("no connection within {limit:?}"))
            }
        }
    }
}

impl Resolver {
    /// Looks up `host`, and then tries its addresses until `handshake` succeeds. `limit` applies to
    /// each address, for TCP and the handshake together, and does not include the lookup.
    ///
    /// # Errors
    /// If the name has no address, or every address fails.
    pub async fn connect<T, E, F>(
        &self,
        host: &str,
        port: u16,
        limit: Duration,
        handshake: impl Fn(TcpConnection) -> F,
    ) -> Result<T, DialError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut waiting = self.resolve(host).await.map_err(DialError::Lookup)?.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            if let Some(mut address) = waiting.next() {
                address.set_port(port);
                attempts.push(try_address(address, limit, &handshake));
            }
            match timeout(HEAD_START, attempts.next()).await {
                Ok(Some(Ok((address, connection)))) => {
                    self.prefer(host, address.ip());
                    return Ok(connection);
                }
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        Err(failures.into_iter().max_by_key(DialError::progress).expect("a name has an address"))
    }
}

async fn try_address<T, E, F>(
    address: SocketAddr,
    limit: Duration,
    handshake: &impl Fn(TcpConnection) -> F,
) -> Result<(SocketAddr, T), DialError<E>>
where
    F: Future<Output = Result<T, E>>,
{
    let began = Instant::now();
    let deadline = began + limit;
    let stream = timeout_at(deadline, TcpStream::connect(address)).await;
    let stream = stream.map_err(|_| DialError::TcpTimeout(limit))?.map_err(DialError::Tcp)?;
    stream.set_nodelay(true).map_err(DialError::Tcp)?;
    let shaking = handshake(TcpConnection { stream, round_trip: began.elapsed() });
    let shaken = timeout_at(deadline, shaking).await;
    let shaken = shaken.map_err(|_| DialError::HandshakeTimeout(limit))?;
    Ok((address, shaken.map_err(DialError::Handshake)?))
}
