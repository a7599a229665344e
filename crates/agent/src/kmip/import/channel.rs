//! The connection to the other server, and the framing of its responses.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use crate::kmip::wire::{HEADER_LEN, Tag};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Enough for the identifiers of a full parent.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A response in TTLV. It may hold a key.
pub type ExchangeResult = io::Result<Zeroizing<Vec<u8>>>;

/// A connection to a KMIP server.
pub trait Channel: Send {
    /// Sends a request in TTLV, and returns the response.
    fn exchange<'a>(&'a mut self, request: &'a [u8]) -> BoxFuture<'a, ExchangeResult>;
}

impl Channel for TlsStream<TcpStream> {
    fn exchange<'a>(&'a mut self, request: &'a [u8]) -> BoxFuture<'a, ExchangeResult> {
        Box::pin(exchange_over(self, request))
    }
}

/// Writes a request to `stream`, and reads one response.
pub(super) async fn exchange_over<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    request: &[u8],
) -> ExchangeResult {
    let exchanging = async move {
        stream.write_all(request).await?;
        stream.flush().await?;
        let header = stream.read_u64().await?.to_be_bytes();
        let [_, _, _, _, len @ ..] = header;
        let len = u32::from_be_bytes(len) as usize;
        if !header.starts_with(&Tag::RESPONSE_MESSAGE.0) || len > RESPONSE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "its response is no KMIP message of at most {RESPONSE_BYTES_MAX} bytes"
            )));
        }
        let mut response = Zeroizing::new(vec![0; HEADER_LEN + len]);
        response[..HEADER_LEN].copy_from_slice(&header);
        stream.read_exact(&mut response[HEADER_LEN..]).await?;
        Ok(response)
    };
    timeout(CALL_TIMEOUT, exchanging).await?
}
