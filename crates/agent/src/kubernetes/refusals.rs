//! Notices the calls that HTTP/2 refuses before the provider sees them.
//!
//! Before 1.32, kube-apiserver sends the socket's path as `:authority`. That is no valid host, so
//! the library `h2` resets the stream, and tells nobody. The reset shows only in the written frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

// The numbers are from RFC 9113.
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];

/// The provider's end of a connection.
pub(super) struct WatchedStream<S> {
    stream: S,
    frames: FrameReader,
    /// Whether the last call on any connection was refused.
    is_refusing: watch::Sender<bool>,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Answered,
    Refused,
}

/// Follows the frames that the provider writes.
#[derive(Default)]
struct FrameReader {
    /// The header of the present frame, and as much of its payload as an error code needs.
    start: [u8; FRAME_HEADER_BYTES + PROTOCOL_ERROR.len()],
    /// The bytes of the present frame so far.
    seen: usize,
}

impl FrameReader {
    /// Returns the outcome of a call, if `byte` ends a frame that tells one.
    fn push(&mut self, byte: u8) -> Option<Outcome> {
        if let Some(kept) = self.start.get_mut(self.seen) {
            *kept = byte;
        }
        self.seen += 1;
        let [high, middle, low, kind, ..] = self.start;
        if self.seen < FRAME_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize {
            return None;
        }
        self.seen = 0;
        match kind {
            HEADERS => Some(Outcome::Answered),
            RST_STREAM if self.start.ends_with(&PROTOCOL_ERROR) => Some(Outcome::Refused),
            _ => None,
        }
    }
}

impl<S> WatchedStream<S> {
    pub(super) fn new(stream: S, is_refusing: watch::Sender<bool>) -> Self {
        Self { stream, frames: FrameReader::default(), is_refusing }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        for byte in &bytes[..written] {
            if let Some(outcome) = self.frames.push(*byte) {
                let is_refused = outcome == Outcome::Refused;
                self.is_refusing
                    .send_if_modified(|last| std::mem::replace(last, is_refused) != is_refused);
            }
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let len = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&len[1..], &[kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_a_reset_for_a_protocol_error_is_a_refusal() {
        let reset = frame(RST_STREAM, &PROTOCOL_ERROR);
        let settings = frame(4, &[]);
        let data_like_resets = frame(0, &reset.repeat(30));
        let cancellation = frame(RST_STREAM, &[0, 0, 0, 8]);
        let written = [settings, frame(HEADERS, &[0x88]), data_like_resets, cancellation, reset];
        let mut frames = FrameReader::default();
        let outcomes: Vec<_> =
            written.concat().into_iter().filter_map(|byte| frames.push(byte)).collect();
        assert_eq!(outcomes, [Outcome::Answered, Outcome::Refused]);
    }
}
