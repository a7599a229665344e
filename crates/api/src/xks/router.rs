//! The XKS listener.
//!
//! Anybody can connect, often from the internet. A request without a valid signature reaches no
//! JSON parser, learns nothing about the cluster, and is only counted.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::{Extension, Router};
use conclave_aws::sigv4::{Signature, XKS_SERVICE};
use conclave_aws::{AwsError, REQUEST_BYTES_MAX};
use conclave_kms::params::RequestId;
use conclave_transport::{AnonymousConnection, RemoteAddress};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{Method, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::Value;

use super::call::XksCall;
use super::error::{XksError, XksException};
use super::path::XksPath;
use super::response::encode_response;
use crate::caller::CallMeta;
use crate::error::ErrorKind;
use crate::service::KeyService;
use crate::signer::VerifiedSigner;

/// How far the date of a signature may be from the cluster time, by the specification.
const SKEW_MINUTES_MAX: u64 = 5;

/// The routes of the XKS listener.
pub fn xks_router<S: KeyService>(service: Arc<S>) -> Router {
    Router::new().fallback(handle_request::<S>).with_state(service)
}

/// A call with a valid signature and an unparsed body.
struct SignedCall<'a> {
    signer: VerifiedSigner,
    path: XksPath<'a>,
    body: Vec<u8>,
    user_agent: Option<&'a str>,
}

async fn handle_request<S: KeyService>(
    State(service): State<Arc<S>>,
    Extension(connection): Extension<AnonymousConnection>,
    request: HttpRequest,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    match read_signed_call(&*service, connection.remote, &head, body).await {
        Ok(call) => respond(execute_call(&*service, &connection, call).await),
        Err(error) => {
            // During an outage, the signature may well be valid.
            if error.exception != XksException::DependencyTimeout {
                service.count_unauthenticated();
            }
            respond(Err(error))
        }
    }
}

async fn read_signed_call<'a>(
    service: &impl KeyService,
    remote: RemoteAddress,
    head: &'a Parts,
    body: Body,
) -> Result<SignedCall<'a>, XksError> {
    let body = read_body(body).await?;
    let path = XksPath::parse(head.uri.path_and_query().map_or("", PathAndQuery::as_str))?;
    if head.method != Method::POST {
        return Err(XksException::MethodNotAllowed.because("every call is a POST"));
    }
    let signer = authenticate(service, remote, head, &body).await?;
    let user_agent = head.headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    Ok(SignedCall { signer, path, body, user_agent })
}

/// Reads even an oversized body to its end, because closing a socket with unread bytes would discard
/// the response. The listener limits the duration.
async fn read_body(mut body: Body) -> Result<Vec<u8>, XksError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|_| XksException::Validation.because("the body is incomplete"))?;
        if bytes.len() <= REQUEST_BYTES_MAX {
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }
    if bytes.len() > REQUEST_BYTES_MAX {
        let message = format!("a request has at most {REQUEST_BYTES_MAX} bytes");
        return Err(XksException::UnsupportedOperation.because(message));
    }
    Ok(bytes)
}

/// Accepts any region, because AWS signs with its own region and not with the name of the domain.
async fn authenticate(
    service: &impl KeyService,
    remote: RemoteAddress,
    head: &Parts,
    body: &[u8],
) -> Result<VerifiedSigner, XksError> {
    let failed = |message: String| XksException::AuthenticationFailed.because(message);
    let signature = Signature::parse(head, body).map_err(|error| failed(error.message))?;
    let (_, signed_service) = signature.scope();
    if signed_service != XKS_SERVICE {
        return Err(failed(format!("sign the request for the service {XKS_SERVICE}")));
    }
    let signer = VerifiedSigner::find(service, remote, &signature).await?;
    let signer = signer.ok_or_else(|| failed(AwsError::unrecognized_client().message))?;
    if signature.date_ms.abs_diff(service.now_ms()?) > SKEW_MINUTES_MAX * 60_000 {
        return Err(failed(format!(
            "X-Amz-Date is more than {SKEW_MINUTES_MAX} minutes from the present; check the clocks of the nodes"
        )));
    }
    Ok(signer)
}

async fn execute_call(
    service: &impl KeyService,
    connection: &AnonymousConnection,
    signed: SignedCall<'_>,
) -> Result<Value, XksError> {
    connection.mark_authenticated(&signed.signer.principal);
    service.admit(&signed.signer.principal)?;
    let call = XksCall::parse(signed.path, &signed.body)?;
    let meta = CallMeta {
        request_id: call.request_id.unwrap_or_else(RequestId::random),
        age: Duration::ZERO,
        user_agent: signed.user_agent.map(Arc::from),
        reason: None,
    };
    let caller = signed.signer.into_caller(connection.remote, &meta);
    match service.execute(&caller, meta.age, call.request).await {
        Ok(executed) => encode_response(&executed, call.wants_integrity_value),
        // No policy applies to the health check, so the credential itself is no longer valid.
        Err(error)
            if signed.path == XksPath::Health && error.kind == ErrorKind::PermissionDenied =>
        {
            Err(XksException::AuthenticationFailed.because(error.message))
        }
        Err(error) => Err(error.into()),
    }
}

fn respond(result: Result<Value, XksError>) -> HttpResponse {
    let (status, body) = match result {
        Ok(body) => (StatusCode::OK, body),
        Err(error) => (error.status(), error.body()),
    };
    let allow = (status == StatusCode::METHOD_NOT_ALLOWED).then_some([(header::ALLOW, "POST")]);
    (status, allow, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
