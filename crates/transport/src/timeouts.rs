//! Deadlines against slow or stalled peers.
//!
//! Each wait for the peer sets a [`Deadline`]: for the HTTP/2 preface or an HTTP/1.1 request head,
//! for a request body, for flow control on a response, and for a blocked socket. The connection's task checks the deadlines
//! periodically and closes an overdue connection, so requests need no timers. hyper's HTTP/2 pings
//! detect the remaining cases: a dead peer, or a peer stuck within a frame.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::fair_share::FairShare;

/// The length of the HTTP/2 preface plus the header of the first SETTINGS frame (RFC 9113 section
/// 3.4).
const PREFACE_BYTES: u64 = 24 + 9;

/// The time limits for the peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// For the HTTP/2 preface or the first HTTP/1.1 request head, from the handshake on. For a
    /// later HTTP/1.1 request head, from its first byte on.
    pub(crate) head: Duration,
    /// For sending a whole request body. `None` allows streaming requests.
    pub(crate) body: Option<Duration>,
    /// For accepting the next part of a response, and for reading from the socket.
    pub(crate) stall: Duration,
}

/// The running deadlines of a connection.
pub(crate) struct DeadlineTracker {
    began: Instant,
    timeouts: Timeouts,
    is_http_2: bool,
    head: Deadline,
    preface_bytes_read: AtomicU64,
    writing: Deadline,
    requests: Mutex<Slab<Arc<Deadline>>>,
}

/// The end of a wait, in milliseconds since the connection began. 0 means that nothing is awaited.
#[derive(Debug, Default)]
struct Deadline(AtomicU64);

/// The deadline missed by the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutKind {
    /// The peer did not send the HTTP/2 preface, or did not finish an HTTP/1.1 request head.
    Head,
    /// The peer stopped reading from the socket, so a write is blocked.
    Reading,
    /// The peer did not finish a request body, or did not accept the next part of a response.
    Request,
}

impl DeadlineTracker {
    pub(crate) fn new(timeouts: Timeouts, is_http_2: bool) -> Arc<Self> {
        let tracker = Self {
            began: Instant::now(),
            timeouts,
            is_http_2,
            head: Deadline::default(),
            preface_bytes_read: AtomicU64::new(0),
            writing: Deadline::default(),
            requests: Mutex::default(),
        };
        tracker.set(&tracker.head, timeouts.head);
        Arc::new(tracker)
    }

    /// Returns a missed deadline, if any.
    pub(crate) fn find_timeout(&self) -> Option<TimeoutKind> {
        let now = self.now_ms();
        if self.head.has_passed(now) {
            return Some(TimeoutKind::Head);
        }
        if self.writing.has_passed(now) {
            return Some(TimeoutKind::Reading);
        }
        let late = self.requests().iter().any(|(_, request)| request.has_passed(now));
        late.then_some(TimeoutKind::Request)
    }

    /// Starts tracking a request after its head has arrived.
    pub(crate) fn track_request(
        self: &Arc<Self>,
        body: Incoming,
    ) -> (TrackedRequest, InFlightRequest) {
        self.head.clear();
        let deadline = Arc::new(Deadline::default());
        let key = self.requests().insert(Arc::clone(&deadline));
        let has_response = AtomicBool::new(false);
        let in_flight = InFlightRequest(Arc::new(InFlightState {
            tracker: Arc::clone(self),
            deadline,
            has_response,
            key,
        }));
        if let Some(limit) = self.timeouts.body
            && !body.is_end_stream()
        {
            self.set(&in_flight.0.deadline, limit);
        }
        (TrackedRequest { inner: body, in_flight: in_flight.clone() }, in_flight)
    }

    fn track_read(&self, bytes: u64) {
        if self.is_http_2 {
            if self.head.is_set()
                && self.preface_bytes_read.fetch_add(bytes, Ordering::Relaxed) + bytes
                    >= PREFACE_BYTES
            {
                self.head.clear();
            }
        } else if bytes > 0 && !self.head.is_set() && self.requests().is_empty() {
            self.set(&self.head, self.timeouts.head);
        }
    }

    fn requests(&self) -> MutexGuard<'_, Slab<Arc<Deadline>>> {
        self.requests.lock()
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn set(&self, deadline: &Deadline, after: Duration) {
        let after = u64::try_from(after.as_millis()).unwrap_or(u64::MAX);
        deadline.0.store(self.now_ms().saturating_add(after).max(1), Ordering::Relaxed);
    }
}

impl Deadline {
    fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed) != 0
    }

    fn has_passed(&self, now_ms: u64) -> bool {
        let deadline = self.0.load(Ordering::Relaxed);
        deadline != 0 && deadline < now_ms
    }
}

/// A handle on a request's deadline. Dropping the last handle ends the tracking.
#[derive(Clone)]
pub(crate) struct InFlightRequest(Arc<InFlightState>);

struct InFlightState {
    tracker: Arc<DeadlineTracker>,
    deadline: Arc<Deadline>,
    has_response: AtomicBool,
    key: usize,
}

impl InFlightRequest {
    /// Switches the deadline from the request to the response.
    pub(crate) fn track_response(
        self,
        body: Body,
        share: Option<Arc<FairShare>>,
    ) -> TrackedResponse {
        self.0.has_response.store(true, Ordering::Relaxed);
        self.0.tracker.set(&self.0.deadline, self.0.tracker.timeouts.stall);
        TrackedResponse { inner: body, in_flight: self, share }
    }
}

impl Drop for InFlightState {
    fn drop(&mut self) {
        self.tracker.requests().try_remove(self.key);
    }
}

/// The body of a request. Its deadline ends with the last byte, or when the handler stops reading.
pub(crate) struct TrackedRequest {
    inner: Incoming,
    in_flight: InFlightRequest,
}

impl TrackedRequest {
    fn clear_deadline(&self) {
        // Once the response has started, the deadline belongs to the response.
        if !self.in_flight.0.has_response.load(Ordering::Relaxed) {
            self.in_flight.0.deadline.clear();
        }
    }
}

impl HttpBody for TrackedRequest {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) || self.inner.is_end_stream() {
            self.clear_deadline();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for TrackedRequest {
    fn drop(&mut self) {
        self.clear_deadline();
    }
}

/// The body of a response. hyper polls for the next frame only when its send buffer has room. So
/// the deadline runs from each frame until the next poll, and pauses while the handler has no frame
/// ready.
pub(crate) struct TrackedResponse {
    inner: Body,
    in_flight: InFlightRequest,
    share: Option<Arc<FairShare>>,
}

impl HttpBody for TrackedResponse {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        let in_flight = &self.in_flight.0;
        match &polled {
            Poll::Ready(Some(Ok(_))) => {
                in_flight.tracker.set(&in_flight.deadline, in_flight.tracker.timeouts.stall)
            }
            Poll::Ready(_) | Poll::Pending => in_flight.deadline.clear(),
        }
        let Some(share) = &self.share else { return polled };
        // hyper takes a frame before the client can accept it, so a client that reads one byte at a
        // time would keep any amount of memory.
        let count = |frame: Frame<Bytes>| match frame.into_data() {
            Ok(data) => (share.count_unread(data).map(Frame::data))
                .ok_or_else(|| axum::Error::new("the client has too many unread responses")),
            Err(trailers) => Ok(trailers),
        };
        polled.map(|frame| frame.map(|frame| frame.and_then(count)))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// The connection's bytes, after TLS. Reads update the `head` deadline, and a blocked write sets
/// the `writing` deadline.
pub(crate) struct TrackedStream<S> {
    inner: S,
    tracker: Arc<DeadlineTracker>,
}

impl<S> TrackedStream<S> {
    pub(crate) fn new(inner: S, tracker: &Arc<DeadlineTracker>) -> Self {
        Self { inner, tracker: Arc::clone(tracker) }
    }

    /// Notes whether a write waits for the peer.
    fn track_write<T>(&self, polled: Poll<T>) -> Poll<T> {
        let writing = &self.tracker.writing;
        match &polled {
            Poll::Ready(_) => writing.clear(),
            Poll::Pending if !writing.is_set() => {
                self.tracker.set(writing, self.tracker.timeouts.stall);
            }
            Poll::Pending => {}
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TrackedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(cx, buffer);
        self.tracker.track_read((buffer.filled().len() - before) as u64);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.track_write(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(cx);
        self.track_write(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.track_write(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(cx, parts);
        self.track_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
