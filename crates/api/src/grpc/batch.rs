//! The method `Batch` of the service for keys.

use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::codec::BytesCodec;
use conclave_proto::v1::{BatchResponse, BatchResult};
use conclave_transport::Connection;
use futures::{FutureExt, StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tower::service_fn;

use super::metadata::require_client;
use super::session::{SessionCall, client_caller};
use crate::batch::{BATCH_BYTES_MAX, BatchCall, ItemOutcome};
use crate::caller::CallMeta;
use crate::error::{ErrorKind, RequestError, invalid};
use crate::service::KeyService;

/// Serves a call. The message is larger than other requests, so the caller must have room for the
/// message before the node reads on.
pub(super) async fn serve_batch(
    service: Arc<impl KeyService>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Status> {
    let quota_name = find_quota_name(request.extensions())?;
    let (head, mut body) = request.into_parts();
    let first_frame = body.frame().await.transpose()?;
    let start = first_frame.as_ref().and_then(|frame| frame.data_ref());
    let bytes = start.and_then(|start| declared_len(start)).unwrap_or(BATCH_BYTES_MAX);
    if bytes > BATCH_BYTES_MAX {
        let message = format!("a batch may have {BATCH_BYTES_MAX} bytes; send fewer items");
        return Err(invalid(message).into());
    }
    let _room = service.reserve_batch_bytes(&quota_name, bytes).await?;
    let body = StreamBody::new(stream::iter(first_frame.map(Ok)).chain(BodyStream::new(body)));
    let method = service_fn(move |request| {
        handle_batch(Arc::clone(&service), quota_name.clone(), request).boxed()
    });
    let mut grpc = Grpc::new(BytesCodec).max_decoding_message_size(bytes);
    let request = http::Request::from_parts(head, Body::new(body));
    Ok(grpc.unary(method, request).boxed().await)
}

fn find_quota_name(extensions: &http::Extensions) -> Result<String, RequestError> {
    match (extensions.get::<SessionCall>(), extensions.get::<Connection>()) {
        (Some(call), _) => Ok(call.quota_name()),
        (None, Some(connection)) => {
            Ok(require_client(connection.clone())?.quota_name().into_owned())
        }
        (None, None) => Err(RequestError::new(ErrorKind::Unauthenticated, "no certificate")),
    }
}

/// A gRPC message begins with a byte of flags, and four bytes with its length.
fn declared_len(start: &[u8]) -> Option<usize> {
    usize::try_from(u32::from_be_bytes(*start.get(1..)?.first_chunk()?)).ok()
}

async fn handle_batch(
    service: Arc<impl KeyService>,
    quota_name: String,
    request: tonic::Request<Bytes>,
) -> Result<tonic::Response<Bytes>, Status> {
    let meta = CallMeta::parse(request.metadata())?;
    let caller = client_caller(&request, &meta)?;
    let call = BatchCall { caller: &caller, quota_name: &quota_name, age: meta.age };
    let outcomes = call.execute(&*service, request.into_inner()).await?;
    let results = outcomes.into_iter().map(to_result).collect();
    Ok(tonic::Response::new(BatchResponse { results }.encode_to_vec().into()))
}

fn to_result(ItemOutcome { request_id, result }: ItemOutcome) -> BatchResult {
    let request_id = request_id.map(|id| id.as_str().to_owned()).unwrap_or_default();
    match result {
        Ok((response, revision)) => {
            BatchResult { request_id, response: Some(response), error: None, revision }
        }
        Err(mut error) => {
            let revision = error.revision.take().unwrap_or_default();
            BatchResult { request_id, response: None, error: Some(error.into()), revision }
        }
    }
}
