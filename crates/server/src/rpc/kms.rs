//! The gRPC service `conclave.v1.Kms`. All methods are unary, and share a single handler. Only
//! three methods about certificates have more to do.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::Bytes;
use conclave_aws::REQUEST_BYTES_MAX;
use conclave_kms::Response;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::RevokeCertificateRequest;
use conclave_proto::v1::kms_server::SERVICE_NAME;
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tower::{Service, service_fn};

use crate::certificates::inventory::flush_uses;
use crate::certificates::revoke::revoke_certificate;
use crate::error::{RequestError, internal};
use crate::execute::caller::{CallMeta, caller_of, check_rate};
use crate::execute::request::{ExecutedRequest, execute_request};
use crate::node::Node;
use crate::rpc::codec::{Codec, Codecs, find_codecs};
use crate::rpc::metadata::{client_of, connection_of, put_revision, timely};

const PATH_PREFIX: &str = "/conclave.v1.Kms/";

#[derive(Clone)]
pub(crate) struct KmsService(pub(crate) Arc<Node>);

impl NamedService for KmsService {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for KmsService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (node, uri) = (Arc::clone(&self.0), request.uri().clone());
        let method = service_fn(move |request| {
            let name = uri.path().strip_prefix(PATH_PREFIX).unwrap_or_default();
            let (node, codecs) = (Arc::clone(&node), find_codecs(name));
            match (name, codecs) {
                ("RenewCertificate", Some(codecs)) => renew(node, codecs.grpc, request).boxed(),
                ("RevokeCertificate", Some(codecs)) => revoke(node, codecs.grpc, request).boxed(),
                ("ListCertificates", Some(codecs)) => list(node, codecs.grpc, request).boxed(),
                (_, codecs) => handle_request(node, codecs, request).boxed(),
            }
        });
        let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
        async move { Ok(grpc.unary(method, request).await) }.boxed()
    }
}

async fn handle_request(
    node: Arc<Node>,
    codecs: Option<Codecs>,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let Some(Codecs { grpc: Codec { decode, encode }, .. }) = codecs else {
        return Err(Status::unimplemented("the service conclave.v1.Kms has no such method"));
    };
    let meta = CallMeta::parse(request.metadata())?;
    let caller = caller_of(&client_of(&request)?, &meta);
    let request = decode(request.into_inner())?;
    respond(encode, execute_request(&node, &caller, meta.age, request).await?)
}

/// A node's certificate reaches the decision too, which refuses and audits the request. The real
/// node never calls, so the caller has a stolen TLS key.
async fn renew(
    node: Arc<Node>,
    Codec { decode, encode }: Codec,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let meta = CallMeta::parse(request.metadata())?;
    let connection = timely(connection_of(&request)?, &request)?;
    let mut caller = caller_of(&connection, &meta);
    if let Some(name) = connection.identity.node() {
        caller.principal = format!("node/{name}");
        check_rate(&node, &node.unseal_throttle, &caller.principal)?;
    }
    let request = decode(request.into_inner())?;
    respond(encode, execute_request(&node, &caller, meta.age, request).await?)
}

async fn revoke(
    node: Arc<Node>,
    Codec { decode, encode }: Codec,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let meta = CallMeta::parse(request.metadata())?;
    let caller = caller_of(&client_of(&request)?, &meta);
    let request_bytes = request.into_inner();
    let request = decode(request_bytes.clone())?;
    let message = RevokeCertificateRequest::decode(request_bytes);
    let message = message.map_err(|error| internal(error.to_string()))?;
    respond(encode, revoke_certificate(&node, &caller, meta.age, (&message, request)).await?)
}

/// The list has the uses that this node has seen, and `doctor` soon agrees with the list.
async fn list(
    node: Arc<Node>,
    Codec { decode, encode }: Codec,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let connection = client_of(&request)?;
    let meta = CallMeta::parse(request.metadata())?;
    let request = decode(request.into_inner())?;
    flush_uses(&node).await;
    let executed =
        execute_request(&node, &caller_of(&connection, &meta), meta.age, request).await?;
    node.certificate_log.wants_scan.store(true, Ordering::Relaxed);
    respond(encode, executed)
}

fn respond(
    encode: fn(Response) -> Result<Vec<u8>, RequestError>,
    executed: ExecutedRequest,
) -> Result<tonic::Response<Bytes>, Status> {
    let mut response = tonic::Response::new(encode(executed.response)?.into());
    put_revision(response.metadata_mut(), &executed.domain, executed.revision);
    Ok(response)
}
