//! The gRPC channel of an attempt (a single request to a single node). The wrapper has two jobs.
//!
//! First, the wrapper records whether the request has left the client. If an attempt times out
//! while the request still waits for a connection, the request is withdrawn. The client can then
//! report "not applied" instead of "outcome unknown".
//!
//! Second, the wrapper ends each request with its last data frame. By default, tonic detects the
//! end of a body only on the next poll, and sends END_STREAM in a separate frame. The extra frame
//! costs a TLS record, a system call and a wake-up on both sides.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use conclave_proto::codec::BytesCodec;
use http::uri::PathAndQuery;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::{Request, Response, Status, body::Body, client::Grpc};
use tower::Service;

use crate::limits::MESSAGE_BYTES_MAX;
use crate::recovery_time::NodeChannel;

/// A channel whose requests must pass a [`SendGate`].
#[derive(Clone)]
pub(crate) struct AttemptChannel(pub(crate) NodeChannel, pub(crate) SendGate);

/// Decides once whether a request is sent (`true`) or withdrawn (`false`). A request that still
/// waits for a connection can be withdrawn, and then certainly has no effect.
#[derive(Clone, Default)]
pub(crate) struct SendGate(Arc<OnceLock<bool>>);

impl SendGate {
    /// Withdraws the request. False: the request was already sent.
    pub(crate) fn withdraw(&self) -> bool {
        !*self.0.get_or_init(|| false)
    }

    /// Lets the request leave. False: the request was already withdrawn.
    pub(crate) fn pass(&self) -> bool {
        *self.0.get_or_init(|| true)
    }
}

impl Service<http::Request<Body>> for AttemptChannel {
    type Response = <NodeChannel as Service<http::Request<Body>>>::Response;
    type Error = <NodeChannel as Service<http::Request<Body>>>::Error;
    type Future = <NodeChannel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let gate = self.1.clone();
        self.0
            .call(request.map(|body| Body::new(EagerEndOfStream { inner: body, gate, next: None })))
    }
}

impl AttemptChannel {
    /// Calls a unary method with an encoded message.
    pub(crate) async fn unary(
        self,
        path: PathAndQuery,
        message: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        self.into_ready().await?.unary(message, path, BytesCodec).await
    }

    /// Like [`Self::unary`], but builds the message only when a connection is ready to take it.
    pub(crate) async fn unary_deferred(
        self,
        path: PathAndQuery,
        build: Request<impl FnOnce() -> Bytes + Send + 'static>,
    ) -> Result<Response<Bytes>, Status> {
        // On the wire, a stream of one message is a unary call.
        let request = build.map(std::iter::once_with).map(futures::stream::iter);
        self.into_ready().await?.client_streaming(request, path, BytesCodec).await
    }

    async fn into_ready(self) -> Result<Grpc<Self>, Status> {
        let mut grpc = Grpc::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        grpc.ready()
            .await
            .map_err(|error| Status::unknown(format!("the connection failed: {error}")))?;
        Ok(grpc)
    }
}

/// A body that polls one frame ahead, so that the last frame can carry END_STREAM.
struct EagerEndOfStream<B: HttpBody> {
    inner: B,
    gate: SendGate,
    /// The result of polling ahead, if the result was ready.
    next: Option<PolledFrame<B>>,
}

type PolledFrame<B> = Option<Result<Frame<<B as HttpBody>::Data>, <B as HttpBody>::Error>>;

impl<B: HttpBody<Error = Status> + Unpin> HttpBody for EagerEndOfStream<B>
where
    B::Data: Unpin,
{
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PolledFrame<B>> {
        if !self.gate.pass() {
            return Poll::Ready(Some(Err(Status::cancelled("the request was withdrawn"))));
        }
        let frame = match self.next.take() {
            Some(next) => next,
            None => ready!(Pin::new(&mut self.inner).poll_frame(cx)),
        };
        if let Some(Ok(_)) = frame
            && let Poll::Ready(next) = Pin::new(&mut self.inner).poll_frame(cx)
        {
            self.next = Some(next);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.next {
            Some(next) => next.is_none(),
            None => self.inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::{StreamExt, stream};
    use http_body_util::StreamBody;

    use super::*;

    fn eager_body(
        frames: impl futures::Stream<Item = &'static str> + Send + 'static,
    ) -> EagerEndOfStream<impl HttpBody<Data = Bytes, Error = Status> + Unpin> {
        let frames = frames.map(|text| Ok(Frame::data(Bytes::from_static(text.as_bytes()))));
        EagerEndOfStream {
            inner: StreamBody::new(frames.boxed()),
            gate: SendGate::default(),
            next: None,
        }
    }

    async fn text<B>(body: &mut EagerEndOfStream<B>) -> Option<Bytes>
    where
        B: HttpBody<Data = Bytes, Error = Status> + Unpin,
    {
        let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await?;
        Some(frame.unwrap().into_data().unwrap())
    }

    #[tokio::test]
    async fn the_last_frame_is_known_to_be_the_last() {
        let mut body = eager_body(stream::iter(["one", "two"]));
        assert_eq!(text(&mut body).await.unwrap(), "one");
        assert!(!body.is_end_stream());
        assert_eq!(text(&mut body).await.unwrap(), "two");
        assert!(body.is_end_stream());
        assert_eq!(text(&mut body).await, None);
    }

    #[tokio::test]
    async fn a_frame_does_not_wait_for_the_next() {
        let (give, frames) = tokio::sync::mpsc::unbounded_channel();
        let frames = stream::unfold(frames, |mut frames| async {
            let frame = frames.recv().await?;
            Some((frame, frames))
        });
        let mut body = eager_body(frames);
        for given in ["one", "two"] {
            give.send(given).unwrap();
            assert_eq!(text(&mut body).await.unwrap(), given);
            assert!(!body.is_end_stream());
        }
        drop(give);
        assert_eq!(text(&mut body).await, None);
    }
}
