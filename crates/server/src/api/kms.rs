//! The service `conclave.v1.Kms` over gRPC: a codec and nothing else. Messages become [`Request`]s, and
//! [`Response`]s become messages with their revision.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use conclave_kms::{Refusal, Request, Response};
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::{self, kms_server::SERVICE_NAME};
use conclave_store::Revision;
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tower::{Service, service_fn};

use crate::api::REQUEST_BYTES_MAX;
use crate::listener::Connection;
use crate::meta::{CallMeta, outcome_unknown, put_revision};
use crate::node::Node;
use crate::offload;
use crate::refusals::to_status;
use crate::requests::{caller_of, commit_request, is_authorized};

/// What stands before the name of a method.
const PATH_PREFIX: &str = "/conclave.v1.Kms/";

/// The response to a call of one method: an encoded message.
pub(crate) type Answer = BoxFuture<'static, Result<tonic::Response<Bytes>, Status>>;

/// Answers the methods of the service, all of them unary.
pub(crate) trait Methods: Clone + Send + Sync + 'static {
    /// Calls a method by the name in the proto.
    fn call(&self, method: &str, request: tonic::Request<Bytes>) -> Answer;
}

/// The gRPC service.
#[derive(Clone)]
pub(crate) struct KmsService<M>(pub(crate) M);

impl<M> NamedService for KmsService<M> {
    const NAME: &'static str = SERVICE_NAME;
}

impl<M: Methods> Service<http::Request<Body>> for KmsService<M> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (methods, uri) = (self.0.clone(), request.uri().clone());
        let method = service_fn(move |request| {
            let name = uri.path().strip_prefix(PATH_PREFIX).unwrap_or_default();
            methods.call(name, request)
        });
        let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
        async move { Ok(grpc.unary(method, request).await) }.boxed()
    }
}

/// The methods, executed by a node.
#[derive(Clone)]
pub(crate) struct KmsApi(pub(crate) Arc<Node>);

impl Methods for KmsApi {
    fn call(&self, method: &str, request: tonic::Request<Bytes>) -> Answer {
        let (node, codec) = (Arc::clone(&self.0), codec(method));
        async move {
            let Codec { decode, encode } = codec?;
            let meta = CallMeta::parse(request.metadata())?;
            let connection = Connection::of_client(&request)?;
            let request = decode(request.into_inner())?;
            let executed = execute_request(&node, &connection, &meta, request).await?;
            let mut response = tonic::Response::new(encode(executed.response)?);
            put_revision(response.metadata_mut(), &executed.domain, executed.revision);
            Ok(response)
        }
        .boxed()
    }
}

/// How the messages of one method are read and written.
struct Codec {
    decode: fn(Bytes) -> Result<Request, Status>,
    encode: fn(Response) -> Result<Bytes, Status>,
}

macro_rules! codecs {
    ($($name:ident $method:ident $request:ident $response:ident;)*) => {
        fn codec(method: &str) -> Result<Codec, Status> {
            match method {
                $(stringify!($name) => Ok(Codec {
                    decode: decode_protobuf::<v1::$request>,
                    encode: encode_protobuf::<v1::$response>,
                }),)*
                _ => Err(Status::unimplemented("the service conclave.v1.Kms has no such method")),
            }
        }
    };
}
conclave_proto::operations!(codecs);

fn decode_protobuf<Q>(message: Bytes) -> Result<Request, Status>
where
    Q: Message + Default,
    Request: TryFrom<Q, Error = Refusal>,
{
    let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
    from_message(message)
}

fn encode_protobuf<R>(response: Response) -> Result<Bytes, Status>
where
    R: Message + TryFrom<Response>,
{
    into_message::<R>(response).map(|message| message.encode_to_vec().into())
}

/// Parses a message into a checked request.
pub(crate) fn from_message<Q>(message: Q) -> Result<Request, Status>
where
    Request: TryFrom<Q, Error = Refusal>,
{
    Request::try_from(message).map_err(|refusal| to_status(&refusal))
}

/// The message for a response.
pub(crate) fn into_message<R: TryFrom<Response>>(response: Response) -> Result<R, Status> {
    R::try_from(response).map_err(|_| Status::internal("the response is of another operation"))
}

/// The response to a request, with the revision at which the operation took effect.
pub(crate) struct ExecutedRequest {
    pub(crate) response: Response,
    pub(crate) domain: String,
    pub(crate) revision: Revision,
}

/// Executes a request of a client.
pub(crate) async fn execute_request(
    node: &Node,
    connection: &Connection,
    meta: &CallMeta,
    request: Request,
) -> Result<ExecutedRequest, Status> {
    let hosted = node.require_quorum()?;
    let _request_guard = node.gate.enter()?;
    let caller = caller_of(connection, meta);
    // Only a caller who may have a key pair gets one generated.
    let request = if request.is_slow() && is_authorized(&hosted, &caller, &request) {
        offload::prepare_in_pool(&caller.principal, request).await?
    } else {
        request
    };
    let counters = &node.request_counters;
    let committed_request = tokio::select! {
        biased;
        committed_request = commit_request(&hosted, counters, &caller, meta.age, &request) => committed_request?,
        () = hosted.replica.quorum_lost(), if hosted.is_open() => {
            counters.outcome_unknown.fetch_add(1, Ordering::Relaxed);
            return Err(outcome_unknown("this node lost its quorum during the request"));
        }
    };
    let domain = hosted.domain_name();
    let (response, revision) = committed_request.into_response(&domain)?;
    Ok(ExecutedRequest { response, domain, revision })
}
