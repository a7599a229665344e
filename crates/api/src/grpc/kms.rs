//! The gRPC service `conclave.v1.Kms`. All methods are unary, and all but `Batch` share a handler.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use conclave_aws::REQUEST_BYTES_MAX;
use conclave_kms::Caller;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::kms_server::SERVICE_NAME;
use conclave_transport::Connection;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Uri;
use tonic::Status;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tower::{Service, service_fn};

use super::batch::serve_batch;
use super::metadata::{put_outcome, timely};
use super::plain_call::{Call, respond};
use super::session::client_caller;
use crate::caller::{CallMeta, caller_of};
use crate::codec::{Codec, Codecs, find_codecs};
use crate::service::KeyService;

const PATH_PREFIX: &str = "/conclave.v1.Kms/";

/// The service, behind a listener that adds a [`Connection`] or a [`super::SessionCall`] to each call.
pub struct KmsService<S>(pub Arc<S>);

impl<S> Clone for KmsService<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S> NamedService for KmsService<S> {
    const NAME: &'static str = SERVICE_NAME;
}

impl<S: KeyService> Service<http::Request<Body>> for KmsService<S> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = Arc::clone(&self.0);
        if method_name(request.uri()) == "Batch" {
            let served = serve_batch(service, request);
            return served.map(|served| Ok(served.unwrap_or_else(Status::into_http))).boxed();
        }
        async move {
            let request = match Call::read(request).await {
                Call::Plain(request) => request,
                Call::Other(request) => return Ok(serve_with_tonic(service, request).await),
            };
            let method = Method::find(request.uri());
            let handled = handle_request(service, method, tonic::Request::from_http(request)).await;
            Ok(handled.map_or_else(Status::into_http, respond))
        }
        .boxed()
    }
}

fn method_name(uri: &Uri) -> &str {
    uri.path().strip_prefix(PATH_PREFIX).unwrap_or_default()
}

struct Method {
    /// `None` if the service has no such method.
    codecs: Option<Codecs>,
    admits_nodes: bool,
}

impl Method {
    fn find(uri: &Uri) -> Self {
        let name = method_name(uri);
        // The decision refuses and audits a node's renewal. The real node never calls, so the
        // caller has a stolen TLS key.
        Self { codecs: find_codecs(name), admits_nodes: name == "RenewCertificate" }
    }
}

/// Boxed to keep the future of a plain call small.
fn serve_with_tonic<S: KeyService>(
    service: Arc<S>,
    request: http::Request<Body>,
) -> BoxFuture<'static, http::Response<Body>> {
    let uri = request.uri().clone();
    let method = service_fn(move |request| {
        handle_request(Arc::clone(&service), Method::find(&uri), request).boxed()
    });
    let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(REQUEST_BYTES_MAX);
    async move { grpc.unary(method, request).await }.boxed()
}

async fn handle_request(
    service: Arc<impl KeyService>,
    method: Method,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let Some(Codecs { grpc: Codec { decode, encode }, .. }) = method.codecs else {
        return Err(Status::unimplemented("the service conclave.v1.Kms has no such method"));
    };
    let meta = CallMeta::parse(request.metadata())?;
    let connection = request.extensions().get::<Connection>().filter(|_| method.admits_nodes);
    let caller = match connection.and_then(|it| Some((it, it.identity.node()?))) {
        Some((connection, name)) => Caller {
            principal: format!("node/{name}"),
            ..caller_of(&timely(connection.clone(), &request)?, &meta)
        },
        None => client_caller(&request, &meta)?,
    };
    let request = decode(request.into_inner())?;
    let executed = service.execute(&caller, meta.age, request).await?;
    let mut response = tonic::Response::new(encode(executed.response)?.into());
    put_outcome(response.metadata_mut(), &executed.domain, executed.revision, executed.is_unsaved);
    Ok(response)
}
