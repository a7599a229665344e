//! A node with real TLS and HTTP/2, whose responses come from a closure.

use std::{convert::Infallible, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use conclave_pki::domain;
use conclave_proto::CAUSE_HEADER;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};
use tonic::Code;

/// A request received by the node.
pub(crate) struct Call {
    /// For instance `/conclave.v1.Kms/Encrypt`.
    pub(crate) path: String,
    pub(crate) request_id: String,
    pub(crate) attempt_age_ms: Option<u64>,
    /// The encoded message.
    pub(crate) message: Bytes,
}

impl Call {
    pub(crate) fn decode<M: Message + Default>(&self) -> M {
        M::decode(self.message.clone()).unwrap()
    }
}

/// The reaction of the node to a request.
pub(crate) enum ScriptedResponse {
    /// Messages, one if the call is unary, and a revision.
    Messages(Vec<Vec<u8>>, &'static str),
    /// A status with the error's name and the decision's revision.
    Error(Code, &'static str, &'static str),
    /// The domain has no record of the client's certificate.
    Unrecorded,
    /// The node has no such record, and cannot ask the domain.
    UnrecordedWhileSealed,
    /// The node gets no answer from the key's store.
    StoreFailing,
    /// The node never responds.
    Silence,
}

impl ScriptedResponse {
    pub(crate) fn of(message: &impl Message) -> Self {
        Self::Messages(vec![message.encode_to_vec()], "eu:42:7")
    }

    pub(crate) fn stream<M: Message>(messages: &[M]) -> Self {
        Self::Messages(messages.iter().map(Message::encode_to_vec).collect(), "eu:42:7")
    }
}

pub(crate) type ResponseFn = Arc<dyn Fn(&Call) -> ScriptedResponse + Send + Sync>;
type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Serves for as long as the runtime lives.
pub(crate) async fn serve(listener: TcpListener, tls: Arc<ServerConfig>, response_fn: ResponseFn) {
    let tls = TlsAcceptor::from(tls);
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let (tls, response_fn) = (tls.clone(), response_fn.clone());
        tokio::spawn(async move {
            let Ok(mut stream) = tls.accept(stream).await else { return };
            if stream.get_ref().1.alpn_protocol() == Some(domain::ALPN) {
                // A sealed node proves nothing.
                stream.write_all(&[0]).await.unwrap();
            }
            let service =
                hyper::service::service_fn(move |request| respond(request, response_fn.clone()));
            // Clients may close the connection in any way.
            let _ = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new())
                .http2_only()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn respond(
    request: Request<Incoming>,
    respond: ResponseFn,
) -> Result<Response<Body>, Infallible> {
    if request.uri().path().starts_with("/grpc.health.") {
        return Ok(Response::default());
    }
    let header = |name: &str| Some(request.headers().get(name)?.to_str().unwrap().to_owned());
    let mut call = Call {
        path: request.uri().path().to_owned(),
        request_id: header("conclave-request-id").unwrap(),
        attempt_age_ms: header("conclave-attempt-age-ms").map(|age| age.parse().unwrap()),
        message: Bytes::new(),
    };
    // A frame is one byte of flags, four of length, then the message.
    call.message = request.into_body().collect().await.unwrap().to_bytes().slice(5..);

    let mut response = Response::builder().header("content-type", "application/grpc");
    let mut trailers = HeaderMap::new();
    let mut frames = Vec::new();
    match respond(&call) {
        ScriptedResponse::Messages(messages, revision) => {
            response = response.header("conclave-revision", revision);
            frames.extend(messages.iter().map(|message| Ok(Frame::data(framed(message)))));
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
        }
        ScriptedResponse::Error(code, name, revision) => {
            trailers.insert("grpc-status", HeaderValue::from(code as i32));
            trailers.insert("grpc-message", HeaderValue::from_static("said%20so"));
            trailers.insert("conclave-error", HeaderValue::from_static(name));
            trailers.insert("conclave-revision", HeaderValue::from_static(revision));
        }
        ScriptedResponse::Unrecorded => {
            trailers.insert("grpc-status", HeaderValue::from(Code::PermissionDenied as i32));
            trailers.insert("conclave-error", HeaderValue::from_static("AccessDeniedException"));
            trailers.insert(CAUSE_HEADER, HeaderValue::from_static("unrecorded-certificate"));
        }
        ScriptedResponse::UnrecordedWhileSealed => {
            trailers.insert("grpc-status", HeaderValue::from(Code::Unavailable as i32));
            trailers.insert("conclave-error", HeaderValue::from_static("KMSInternalException"));
            trailers.insert(CAUSE_HEADER, HeaderValue::from_static("unrecorded-certificate"));
        }
        ScriptedResponse::StoreFailing => {
            trailers.insert("grpc-status", HeaderValue::from(Code::Unavailable as i32));
            trailers.insert("conclave-error", HeaderValue::from_static("KeyUnavailableException"));
            trailers.insert(CAUSE_HEADER, HeaderValue::from_static("key-store-failing"));
        }
        ScriptedResponse::Silence => std::future::pending().await,
    }
    frames.push(Ok(Frame::trailers(trailers)));
    let body = StreamBody::new(futures::stream::iter(frames));
    Ok(response.body(body.boxed_unsync()).unwrap())
}

fn framed(message: &[u8]) -> Bytes {
    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(u32::try_from(message.len()).unwrap());
    framed.put_slice(message);
    framed.freeze()
}
