//! The framing of a *plain call*: a single uncompressed message that arrives in one piece.
//!
//! Nearly all calls are plain, and need none of tonic's streams and buffers. Any other call goes to
//! tonic unchanged, so tonic alone decides what is malformed.

use bytes::{BufMut, Bytes};
use conclave_aws::REQUEST_BYTES_MAX;
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
static STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// A message begins with a byte of flags, and four bytes with its length.
const PREFIX_LEN: usize = 5;

pub(super) enum Call {
    /// The body is the message, without its prefix.
    Plain(Request<Bytes>),
    /// The body still has all its frames.
    Other(Request<Body>),
}

impl Call {
    /// Reads at most two frames. Like tonic, it waits for the end of the body, because a request that
    /// the client resets must not run.
    pub(super) async fn read(request: Request<Body>) -> Self {
        if request.headers().contains_key(&ENCODING) {
            return Self::Other(request);
        }
        let (head, body) = request.into_parts();
        let mut frames = BodyStream::new(body).fuse();
        let first = frames.next().await;
        let mut second = None;
        let message = first.as_ref().and_then(|frame| plain_message(frame.as_ref().ok()?));
        if let Some(message) = message {
            second = frames.next().await;
            if second.is_none() {
                return Self::Plain(Request::from_parts(head, message));
            }
        }
        let frames = stream::iter(first.into_iter().chain(second)).chain(frames);
        Self::Other(Request::from_parts(head, Body::new(StreamBody::new(frames))))
    }
}

fn plain_message(frame: &Frame<Bytes>) -> Option<Bytes> {
    let data = frame.data_ref()?;
    let len = data.len().checked_sub(PREFIX_LEN).filter(|len| *len <= REQUEST_BYTES_MAX)?;
    data.starts_with(&prefix(len)).then(|| data.slice(PREFIX_LEN..))
}

fn prefix(len: usize) -> [u8; PREFIX_LEN] {
    let len = u32::try_from(len).expect("messages are far below 4 GiB");
    let mut prefix = [0; PREFIX_LEN];
    prefix[1..].copy_from_slice(&len.to_be_bytes());
    prefix
}

/// The response that tonic would send.
pub(super) fn respond(response: tonic::Response<Bytes>) -> Response<Body> {
    let (metadata, message, _) = response.into_parts();
    let mut data = Vec::with_capacity(PREFIX_LEN + message.len());
    data.put_slice(&prefix(message.len()));
    data.put_slice(&message);
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&STATUS, HeaderValue::from_static("0"));
    let frames: [Result<_, Status>; 2] =
        [Ok(Frame::data(Bytes::from(data))), Ok(Frame::trailers(trailers))];
    let mut response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use conclave_proto::codec::BytesCodec;
    use http_body_util::BodyExt;
    use tonic::server::Grpc;
    use tower::service_fn;

    use super::*;
    use crate::grpc::metadata::put_revision_text;

    type Frames = Vec<Result<Frame<Bytes>, Status>>;

    fn data(pieces: &[&[u8]]) -> Frames {
        pieces.iter().map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece)))).collect()
    }

    fn request(frames: Frames) -> Request<Body> {
        Request::new(Body::new(StreamBody::new(stream::iter(frames))))
    }

    fn echo(request: tonic::Request<Bytes>) -> tonic::Response<Bytes> {
        let mut response = tonic::Response::new(request.into_inner());
        put_revision_text(response.metadata_mut(), "eu:1:0".to_owned());
        response
    }

    async fn serve_with_tonic(request: Request<Body>) -> Response<Body> {
        let method = service_fn(|it: tonic::Request<Bytes>| ready(Ok::<_, Status>(echo(it))));
        let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
        grpc.unary(method, request).await
    }

    async fn collect(response: Response<Body>) -> (HeaderMap, Option<HeaderMap>, Bytes) {
        let (head, body) = response.into_parts();
        let body = BodyExt::collect(body).await.unwrap();
        (head.headers, body.trailers().cloned(), body.to_bytes())
    }

    /// Checks that the request gets the response that tonic alone would give.
    async fn is_plain(request: impl Fn() -> Request<Body>) -> bool {
        let (is_plain, response) = match Call::read(request()).await {
            Call::Plain(plain) => (true, respond(echo(tonic::Request::from_http(plain)))),
            Call::Other(other) => (false, serve_with_tonic(other).await),
        };
        assert_eq!(collect(response).await, collect(serve_with_tonic(request()).await).await);
        is_plain
    }

    #[tokio::test]
    async fn a_whole_message_within_the_limit_is_plain() {
        for len in [0, 1, 300, REQUEST_BYTES_MAX, REQUEST_BYTES_MAX + 1] {
            let mut message = prefix(len).to_vec();
            message.resize(PREFIX_LEN + len, 7);
            assert_eq!(is_plain(|| request(data(&[&message]))).await, len <= REQUEST_BYTES_MAX);
        }
    }

    #[tokio::test]
    async fn any_other_call_reaches_tonic_unchanged() {
        const WHOLE: &[u8] = b"\0\0\0\0\x02ab";
        let bodies: [&[&[u8]]; 8] = [
            &[],
            &[b"\0\0"],
            &[b"\0\0\0\0\x03ab"],
            &[b"\0\0\0\0\x01ab"],
            &[b"\x01\0\0\0\x02ab"],
            &[b"\0\0\0\0\x02a", b"b"],
            &[WHOLE, b""],
            &[WHOLE, WHOLE],
        ];
        for body in bodies {
            assert!(!is_plain(|| request(data(body))).await, "{body:?}");
        }
        let reset = || {
            let mut frames = data(&[WHOLE]);
            frames.push(Err(Status::internal("reset")));
            request(frames)
        };
        assert!(!is_plain(reset).await);
        let compressed = || {
            let mut request = request(data(&[WHOLE]));
            request.headers_mut().insert(&ENCODING, HeaderValue::from_static("gzip"));
            request
        };
        assert!(!is_plain(compressed).await);
    }
}
