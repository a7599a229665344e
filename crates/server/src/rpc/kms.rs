//! The gRPC service `conclave.v1.Kms`. All methods are unary, and share a single handler.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use conclave_aws::REQUEST_BYTES_MAX;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::kms_server::SERVICE_NAME;
use futures::FutureExt;
use futures::future::BoxFuture;
use tonic::Status;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tower::{Service, service_fn};

use crate::execute::caller::{CallMeta, caller_of};
use crate::execute::request::execute_request;
use crate::node::Node;
use crate::rpc::codec::{Codec, Codecs, find_codecs};
use crate::rpc::metadata::{client_of, put_revision};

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
            handle_request(Arc::clone(&node), find_codecs(name), request).boxed()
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
    let executed = execute_request(&node, &caller, meta.age, request).await?;
    let mut response = tonic::Response::new(encode(executed.response)?.into());
    put_revision(response.metadata_mut(), &executed.domain, executed.revision);
    Ok(response)
}
