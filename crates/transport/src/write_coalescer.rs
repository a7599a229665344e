//! Coalesces the writes from a single poll of a connection into one system call.
//!
//! hyper flushes before the trailers of a response, and between responses. Each flush would cost a
//! TLS record, a system call and a wake-up of the peer. So [`WriteCoalescer`] ignores flushes, and
//! the connection's task calls the [`Flusher`] when hyper has no more work.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of the largest TLS record.
const BUFFER_BYTES_MAX: usize = 16 * 1024;
/// The buffer capacity kept by an idle connection, in bytes.
const IDLE_CAPACITY_MAX: usize = 4 * 1024;

/// Splits a stream into a handle for hyper and a handle for flushing.
pub(crate) fn coalesce_writes<S>(stream: S) -> (WriteCoalescer<S>, Flusher<S>) {
    let shared = Arc::new(Mutex::new(Shared { stream, buffer: Vec::new(), sent: 0 }));
    (WriteCoalescer(Arc::clone(&shared)), Flusher(shared))
}

pub(crate) struct WriteCoalescer<S>(Arc<Mutex<Shared<S>>>);

pub(crate) struct Flusher<S>(Arc<Mutex<Shared<S>>>);

/// Only the connection's own task locks this.
struct Shared<S> {
    stream: S,
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` already written to the stream.
    sent: usize,
}

fn lock<S>(shared: &Mutex<Shared<S>>) -> MutexGuard<'_, Shared<S>> {
    shared.lock()
}

impl<S: AsyncWrite + Unpin> Shared<S> {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = parts.iter().map(|part| part.len()).sum::<usize>();
        if self.buffer.len() + bytes > BUFFER_BYTES_MAX {
            ready!(self.poll_drain(cx))?;
        }
        if bytes > BUFFER_BYTES_MAX {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        }
        parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        Poll::Ready(Ok(bytes))
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            let rest = &self.buffer[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.sent = 0;
        self.buffer.clear();
        self.buffer.shrink_to(IDLE_CAPACITY_MAX);
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncWrite + Unpin> Flusher<S> {
    /// Writes and flushes the buffer.
    pub(crate) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.0).poll_flush(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteCoalescer<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteCoalescer<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        lock(&self.0).poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        lock(&self.0).poll_write(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        ready!(shared.poll_flush(cx))?;
        Pin::new(&mut shared.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    async fn read(other: &mut DuplexStream, bytes: usize) -> Vec<u8> {
        let mut read = vec![0; bytes];
        other.read_exact(&mut read).await.unwrap();
        read
    }

    #[tokio::test]
    async fn flushed_writes_wait_for_the_flusher_and_leave_in_one_piece() {
        let (stream, mut other) = duplex(1024);
        let (mut writer, flusher) = coalesce_writes(stream);
        for part in ["head, ", "body, ", "trailers"] {
            writer.write_all(part.as_bytes()).await.unwrap();
            writer.flush().await.unwrap();
        }
        assert!(other.read_u8().now_or_never().is_none());
        poll_fn(|cx| flusher.poll_send(cx)).await.unwrap();
        let mut piece = [0; 1024];
        let read = other.read(&mut piece).await.unwrap();
        assert_eq!(&piece[..read], b"head, body, trailers");
    }

    #[tokio::test]
    async fn the_buffer_is_bounded_and_keeps_the_order() {
        let (stream, mut other) = duplex(4 * BUFFER_BYTES_MAX);
        let (mut writer, flusher) = coalesce_writes(stream);
        writer.write_all(&[1; 10]).await.unwrap();
        writer.write_all(&[2; BUFFER_BYTES_MAX]).await.unwrap();
        assert_eq!(read(&mut other, 10).await, [1; 10]);
        assert!(other.read_u8().now_or_never().is_none());
        writer.write_all(&[3; 2 * BUFFER_BYTES_MAX]).await.unwrap();
        assert_eq!(read(&mut other, BUFFER_BYTES_MAX).await, [2; BUFFER_BYTES_MAX]);
        assert_eq!(read(&mut other, 2 * BUFFER_BYTES_MAX).await, [3; 2 * BUFFER_BYTES_MAX]);
        poll_fn(|cx| flusher.poll_send(cx)).await.unwrap();
        assert!(lock(&flusher.0).buffer.capacity() <= IDLE_CAPACITY_MAX);
    }

    #[tokio::test]
    async fn a_slow_reader_is_waited_for_and_a_shutdown_sends_the_rest() {
        let (stream, mut other) = duplex(8);
        let (mut writer, flusher) = coalesce_writes(stream);
        writer.write_all(b"twice eight bytes").await.unwrap();
        assert!(poll_fn(|cx| flusher.poll_send(cx)).now_or_never().is_none());
        let (shut, text) = tokio::join!(writer.shutdown(), read(&mut other, 17));
        shut.unwrap();
        assert_eq!(text, b"twice eight bytes");
        assert_eq!(other.read(&mut [0]).await.unwrap(), 0);
    }
}
