//! Forwards a request of a local client to its domain.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_aws::{AwsError, Exchange};
use conclave_client::ClientError;
use conclave_proto::Exception;
use conclave_proto::v1::AwsRequest;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};
use tonic::Code;

use super::entrance::Admission;
use super::routes::Routes;
use crate::cluster::is_store_failure;
use crate::net::HttpHandler;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Forwarder {
    pub(super) routes: Routes,
    pub(super) admission: Admission,
}

impl HttpHandler for Forwarder {
    type Body = Full<Bytes>;

    fn trusts_connections(&self) -> bool {
        matches!(self.admission, Admission::Kernel)
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        is_authenticated: &AtomicBool,
    ) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let exchange = Exchange::new(&head);
        let mut request = match self.read(&exchange, &head, body).await {
            Ok(request) => request,
            Err(error) => return exchange.respond(Err(error), None),
        };
        is_authenticated.store(true, Ordering::Relaxed);
        let is_verified = matches!(self.admission, Admission::Signature { .. });
        let client = match self.routes.select(&head, &mut request, is_verified) {
            Ok(client) => client,
            Err(error) => return exchange.respond(Err(error), None),
        };
        // The SDK's id is kept, so a retry by the SDK takes effect only once, like a retry by the
        // agent.
        let request_id = exchange.request_id.parse().expect("a UUID is a request id");
        let is_unsaved = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_unsaved);
        let client = client.on_unsaved_change(move || flag.store(true, Ordering::Relaxed));
        let (result, revision) = match client.call_aws(request_id, request).await {
            Ok(reply) => (Ok(reply.value.body), reply.revision),
            Err(ClientError::Refused(refusal)) if refusal.code != Code::Unimplemented => {
                (Err(AwsError::refusal(&refusal.name, refusal.message)), refusal.revision)
            }
            Err(error) => (Err(server_error(&error)), None),
        };
        let mut response = exchange.respond(result, revision.map(|revision| revision.to_string()));
        conclave_aws::put_unsaved(response.headers_mut(), is_unsaved.load(Ordering::Relaxed));
        response
    }
}

impl Forwarder {
    async fn read(
        &self,
        exchange: &Exchange,
        head: &Parts,
        body: Incoming,
    ) -> Result<AwsRequest, AwsError> {
        let slow = |_| AwsError::refusal("RequestTimeoutException", "the body took too long");
        let read = tokio::time::timeout(BODY_TIMEOUT, exchange.read(head, body)).await;
        let request = read.map_err(slow)?.map_err(|mut error| {
            if error.status == StatusCode::NOT_FOUND && head.uri.path().starts_with("/v1/") {
                error.message +=
                    ". For clients of Vault, start the agent with --transit-listen instead";
            }
            error
        })?;
        self.admission.check(head, &request)?;
        Ok(request)
    }
}

/// The error for a call that no node has decided, with the names that the nodes use.
fn server_error(error: &ClientError) -> AwsError {
    let (status, name) = match error {
        ClientError::OutcomeUnknown { .. } => {
            (StatusCode::GATEWAY_TIMEOUT, Exception::OutcomeUnknown.name())
        }
        _ if is_store_failure(error) => {
            (StatusCode::SERVICE_UNAVAILABLE, Exception::KeyUnavailable.name())
        }
        _ => (StatusCode::SERVICE_UNAVAILABLE, Exception::Unspecified.name()),
    };
    AwsError { status, name: name.to_owned(), message: error.to_string() }
}
