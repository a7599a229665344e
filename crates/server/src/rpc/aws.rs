//! The AWS API (JSON 1.1), with the same messages and the same executor as the gRPC API.
//!
//! A request is `POST /` with the operation in `X-Amz-Target`. The client certificate identifies
//! the caller. SigV4 signatures are not verified, but the region in the credential scope must be
//! the name of the domain.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::routing::post;
use conclave_kms::params::RequestId;
use conclave_transport::Connection;
use http_body_util::BodyExt;
use serde::Serialize;

use crate::error::{ErrorKind, RequestError, revision_text};
use crate::execute::caller::{CallMeta, check_rate};
use crate::execute::request::execute_request;
use crate::node::Node;
use crate::rpc::codec::{Codec, REQUEST_BYTES_MAX, find_codecs};
use crate::rpc::metadata::{ATTEMPT_AGE_MAX, REVISION, require_client};

const TARGET: &str = "x-amz-target";
const SERVICE: &str = "TrentService.";
const MEDIA_TYPE: &str = "application/x-amz-json-1.1";
const AWS_REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
/// The AWS SDKs keep this header constant across retries.
const INVOCATION_ID: &str = "amz-sdk-invocation-id";
/// How much of an oversized body is read before giving up.
const UNREAD_BYTES_MAX: usize = 1 << 20;
/// `attempt=2; max=3`
const ATTEMPT: &str = "amz-sdk-request";

pub(crate) fn aws_router(node: Arc<Node>) -> Router {
    Router::new().route("/", post(handle_request)).with_state(node)
}

async fn handle_request(State(node): State<Arc<Node>>, request: HttpRequest) -> HttpResponse {
    let (head, body) = request.into_parts();
    let request_id = request_id(&head.headers);
    let connection = head.extensions.get::<Connection>().cloned();
    let result = match connection {
        None => Err(RequestError::new(ErrorKind::Unauthenticated, "no certificate")),
        Some(connection) => {
            execute_operation(&node, connection, &head.headers, &request_id, body).await
        }
    };
    let (status, revision, body) = match result {
        Ok(JsonResponse { revision, body }) => (StatusCode::OK, Some(revision), body),
        Err(error) => (http_status(&error), error.revision.clone(), error_body(&error)),
    };
    let mut response = (status, body).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    if let Ok(id) = HeaderValue::from_str(&request_id) {
        headers.insert(AWS_REQUEST_ID, id);
    }
    if let Some(Ok(revision)) = revision.map(HeaderValue::try_from) {
        headers.insert(HeaderName::from_static(REVISION), revision);
    }
    response
}

struct JsonResponse {
    revision: String,
    body: Vec<u8>,
}

/// Uses the SDK's invocation id, which survives retries, or else a random id.
fn request_id(headers: &HeaderMap) -> String {
    let sent = headers.get(INVOCATION_ID).and_then(|id| id.to_str().ok());
    let is_uuid = |id: &&str| uuid::Uuid::try_parse(id).is_ok();
    sent.filter(is_uuid).map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned)
}

/// The age of the first attempt. The SDKs send only an attempt number, so a retry gets the maximum
/// age.
fn attempt_age(headers: &HeaderMap) -> Duration {
    let sent = headers.get(ATTEMPT).and_then(|attempt| attempt.to_str().ok()).unwrap_or_default();
    let number = sent.split(';').find_map(|part| part.trim().strip_prefix("attempt="));
    match number.and_then(|number| number.parse::<u32>().ok()) {
        None | Some(0 | 1) => Duration::ZERO,
        Some(_) => ATTEMPT_AGE_MAX,
    }
}

/// The region that a signature is scoped to: `Credential=ID/DATE/REGION/kms/aws4_request`.
fn region(headers: &HeaderMap) -> Option<&str> {
    let sent = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let credential = sent.split([' ', ',']).find_map(|part| part.strip_prefix("Credential="))?;
    credential.split('/').nth(2)
}

async fn execute_operation(
    node: &Node,
    connection: Connection,
    headers: &HeaderMap,
    request_id: &str,
    body: Body,
) -> Result<JsonResponse, RequestError> {
    let target = headers.get(TARGET).and_then(|target| target.to_str().ok()).unwrap_or_default();
    let name = target.strip_prefix(SERVICE).unwrap_or_default();
    let client = require_client(connection)?;
    check_rate(node, &node.throttle, client.identity.name())?;
    if let Some(region) = region(headers) {
        let domain = node.require_hosted()?.domain_name();
        if region != domain {
            return Err(RequestError::named(
                ErrorKind::Unauthenticated,
                "InvalidSignatureException",
                format!(
                    "Credential should be scoped to a valid region: set the client's region to \
                     '{domain}', the domain that is served here"
                ),
            ));
        }
    }
    let too_large = || {
        RequestError::named(
            ErrorKind::InvalidArgument,
            "RequestEntityTooLargeException",
            format!("a request has at most {REQUEST_BYTES_MAX} bytes"),
        )
    };
    let body = read_body(body).await.ok_or_else(too_large)?;
    let Some(Codec { decode, encode }) = find_codecs(name).and_then(|codecs| codecs.aws) else {
        return Err(RequestError::named(
            ErrorKind::InvalidArgument,
            "UnknownOperationException",
            "X-Amz-Target names no operation that is offered here",
        ));
    };
    let request = decode(body.into())?;
    let request_id = RequestId::parse(request_id)?;
    let meta = CallMeta { request_id, age: attempt_age(headers) };
    let executed = execute_request(node, &client, &meta, request).await?;
    let revision = revision_text(&executed.domain, executed.revision);
    Ok(JsonResponse { revision, body: encode(executed.response)? })
}

/// Reads the body. `None` if the body is too large. A slightly oversized body is still read to the
/// end, because closing a connection with unread bytes can discard the response.
async fn read_body(mut body: Body) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut seen = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        seen += data.len();
        if seen > UNREAD_BYTES_MAX {
            return None;
        }
        if seen <= REQUEST_BYTES_MAX {
            bytes.extend_from_slice(&data);
        }
    }
    (seen <= REQUEST_BYTES_MAX).then_some(bytes)
}

/// The SDKs retry after a status of 500 or above, and after throttling.
fn http_status(error: &RequestError) -> StatusCode {
    match error.kind {
        ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    }
}

fn error_body(error: &RequestError) -> Vec<u8> {
    #[derive(Serialize)]
    struct Error<'a> {
        __type: &'a str,
        message: &'a str,
    }
    let name = error.name.unwrap_or(match error.kind {
        ErrorKind::PermissionDenied => "AccessDeniedException",
        ErrorKind::Unauthenticated => "UnrecognizedClientException",
        _ => "KMSInternalException",
    });
    let error = Error { __type: name, message: &error.message };
    serde_json::to_vec(&error).unwrap_or_default()
}
