//! Closes an outgoing connection when a proof becomes invalid.
//!
//! At the start of a connection, two nodes prove to hold a common root key. The connection may
//! outlive the proof: this node may be *sealed* (wipe its keys), or may drop the common key after
//! the removal of the peer. `Dialer` wraps each connection in a `ProvenStream`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

/// A connection with a continuous check: reads fail once this node is sealed, or the peer's root
/// key is no longer accepted.
pub(crate) struct ProvenStream<S> {
    stream: S,
    sealed: Pin<Box<WaitForCancellationFutureOwned>>,
    is_proven: Box<dyn Fn() -> bool + Send>,
}

impl<S> ProvenStream<S> {
    pub(crate) fn new(
        stream: S,
        sealed: WaitForCancellationFutureOwned,
        is_proven: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        Self { stream, sealed: Box::pin(sealed), is_proven: Box::new(is_proven) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ProvenStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 always has a pending read, so a check of reads is enough.
        match Pin::new(&mut self.stream).poll_read(cx, buffer) {
            Poll::Pending => {
                ready!(self.sealed.as_mut().poll(cx));
                Poll::Ready(Err(io::Error::other("this node was sealed")))
            }
            _ if !(self.is_proven)() => Poll::Ready(Err(io::Error::other(
                "the other node holds an old root key, or its region is no longer allowed",
            ))),
            read => read,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ProvenStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
