//! Executes an AWS request of a known caller.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::http::StatusCode;
use axum::response::Response as HttpResponse;
use axum::routing::post;
use axum::{Extension, Router};
use conclave_aws::{AwsError, Exchange, sts};
use conclave_kms::params::RequestId;
use conclave_kms::{Caller, Request};
use conclave_proto::joined::TARGET_PREFIX;
use conclave_proto::v1::{AwsRequest, GetCallerIdentityRequest};
use conclave_transport::Connection;

use crate::caller::{CallMeta, caller_of, parse_reason};
use crate::codec::{Codec, find_codecs, from_message, into_message};
use crate::error::{ErrorKind, RequestError, revision_text};
use crate::grpc::metadata::{ATTEMPT_AGE_MAX, require_client};
use crate::service::KeyService;

/// The body of a successful response, with the position of the operation in the Raft log.
pub(super) struct ResponseBody {
    pub(super) body: Vec<u8>,
    pub(super) revision: String,
    pub(super) is_unsaved: bool,
}

/// The route for callers with a client certificate.
pub fn aws_router<S: KeyService>(service: Arc<S>) -> Router {
    Router::new().route("/", post(handle_request::<S>)).with_state(service)
}

async fn handle_request<S: KeyService>(
    State(service): State<Arc<S>>,
    Extension(connection): Extension<Connection>,
    request: HttpRequest,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    let exchange = Exchange::new(&head);
    let request = match exchange.read(&head, body).await {
        Ok(request) => request,
        Err(error) => return exchange.respond(Err(error), None).map(Body::new),
    };
    let executed = async {
        let client = require_client(connection)?;
        service.admit(&client.quota_name())?;
        let meta = CallMeta::of_sdk(&exchange, &request)?;
        execute_aws_request(&*service, &caller_of(&client, &meta), &meta, request).await
    };
    respond(&exchange, executed.await)
}

impl CallMeta {
    /// The SDKs send only the number of an attempt, so a retry gets the maximum age.
    pub(super) fn of_sdk(exchange: &Exchange, request: &AwsRequest) -> Result<Self, RequestError> {
        let age = if request.is_retry { ATTEMPT_AGE_MAX } else { Default::default() };
        let request_id = RequestId::parse(&exchange.request_id)?;
        let reason = parse_reason(&request.reason)?;
        Ok(Self { request_id, age, user_agent: sdk_user_agent(request), reason })
    }

    /// Adds what the SDK has told the agent.
    pub(super) fn with_sdk(self, request: &AwsRequest) -> Result<Self, RequestError> {
        // The agent has retried the SDK's earlier attempt too, before the SDK's own retries.
        let age = if request.is_retry { self.age + 2 * ATTEMPT_AGE_MAX } else { self.age };
        let reason = parse_reason(&request.reason)?.or(self.reason);
        Ok(Self { age, user_agent: sdk_user_agent(request).or(self.user_agent), reason, ..self })
    }
}

fn sdk_user_agent(request: &AwsRequest) -> Option<Arc<str>> {
    (!request.user_agent.is_empty()).then(|| request.user_agent.as_str().into())
}

/// Executes a request of an authenticated caller.
pub(super) async fn execute_aws_request(
    service: &impl KeyService,
    caller: &Caller,
    meta: &CallMeta,
    request: AwsRequest,
) -> Result<ResponseBody, RequestError> {
    check_region(service, &request.region)?;
    let name = request.target.strip_prefix(TARGET_PREFIX).unwrap_or_default();
    let codec = find_codecs(name).and_then(|codecs| codecs.aws).filter(|_| !request.is_sts);
    let operation = match &codec {
        Some(Codec { decode, .. }) => decode(request.body.into())?,
        None => parse_sts_request(&request)?,
    };
    let executed = service.execute(caller, meta.age, operation).await?;
    let body = match codec {
        Some(Codec { encode, .. }) => encode(executed.response)?,
        None => {
            sts::caller_identity_body(&into_message(executed.response)?, meta.request_id.as_str())
        }
    };
    Ok(ResponseBody {
        body,
        revision: revision_text(&executed.domain, executed.revision),
        is_unsaved: executed.is_unsaved,
    })
}

fn parse_sts_request(request: &AwsRequest) -> Result<Request, RequestError> {
    let message = match request.is_sts {
        true if sts::is_get_caller_identity(&request.body) => {
            return from_message(GetCallerIdentityRequest {});
        }
        true if sts::is_assume_role(&request.body) => {
            "only the SigV4 listener of a node offers AssumeRoleWithWebIdentity; set AWS_ENDPOINT_URL_STS"
        }
        false if request.target.is_empty() => "the header X-Amz-Target is missing or repeated",
        true => {
            "of STS, only GetCallerIdentity is offered, and at a SigV4 listener AssumeRoleWithWebIdentity"
        }
        false => "X-Amz-Target names no operation that is offered here",
    };
    Err(RequestError::named(ErrorKind::InvalidArgument, "UnknownOperationException", message))
}

/// Refuses a request that is signed for another region. An unsigned request has no region.
pub(super) fn check_region(service: &impl KeyService, region: &str) -> Result<(), RequestError> {
    if region.is_empty() {
        return Ok(());
    }
    let domain = service.domain_name()?;
    if region == domain {
        return Ok(());
    }
    Err(RequestError::named(
        ErrorKind::Unauthenticated,
        "InvalidSignatureException",
        format!(
            "Credential should be scoped to a valid region: set the client's region to \
             '{domain}', the domain that is served here"
        ),
    ))
}

pub(super) fn respond(
    exchange: &Exchange,
    executed: Result<ResponseBody, RequestError>,
) -> HttpResponse {
    let is_unsaved = executed.as_ref().is_ok_and(|it| it.is_unsaved);
    let (result, revision) = match executed {
        Ok(ResponseBody { body, revision, .. }) => (Ok(body), Some(revision)),
        Err(mut error) => {
            let revision = error.revision.take();
            (Err(error.into()), revision)
        }
    };
    let mut response = exchange.respond(result, revision).map(Body::new);
    conclave_aws::put_unsaved(response.headers_mut(), is_unsaved);
    response
}

impl From<RequestError> for AwsError {
    fn from(error: RequestError) -> Self {
        let status = match error.kind {
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        let name = error.name.unwrap_or(match error.kind {
            ErrorKind::PermissionDenied => "AccessDeniedException",
            ErrorKind::Unauthenticated => "UnrecognizedClientException",
            _ => "KMSInternalException",
        });
        Self { status, name: name.to_owned(), message: error.message }
    }
}
