//! The SigV4 listener: the AWS API for clients without a certificate.
//!
//! Anybody can connect. So a request without a valid signature or token learns nothing about the
//! cluster and writes no audit entry. A summary of such requests is audited once a minute.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request as HttpRequest, State};
use axum::http::request::Parts;
use axum::response::Response as HttpResponse;
use axum::{Extension, Router};
use conclave_aws::sigv4::Signature;
use conclave_aws::{AwsError, Exchange, sts};
use conclave_kms::AccessKeyId;
use conclave_proto::v1::AwsRequest;
use conclave_transport::{AnonymousConnection, RemoteAddress};

use super::request::{execute_aws_request, respond};
use super::sts::assume_role;
use crate::caller::{CallMeta, session_caller};
use crate::recovery_time::{OldGroup, check_recovery_time, with_recovery_time};
use crate::service::KeyService;
use crate::signer::VerifiedSigner;
use crate::web_identity::{VerifiedSession, verify_session};

/// The credential behind a valid signature.
enum Credential {
    AccessKey(VerifiedSigner),
    Session(VerifiedSession),
}

/// The routes of the SigV4 listener.
pub fn sigv4_router<S: KeyService>(service: Arc<S>) -> Router {
    Router::new().fallback(handle_request::<S>).with_state(service)
}

async fn handle_request<S: KeyService>(
    State(service): State<Arc<S>>,
    Extension(connection): Extension<AnonymousConnection>,
    request: HttpRequest,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    let exchange = Exchange::new(&head);
    let request = exchange.read(&head, body).await;
    if let Ok(request) = &request
        && request.is_sts
        && sts::is_assume_role(&request.body)
    {
        // Boxed to keep the future of each key operation small.
        return Box::pin(assume_role(&*service, &connection, &exchange, &head.headers, request))
            .await;
    }
    let authenticated = async {
        let request = request?;
        authenticate(&*service, connection.remote, &head, &request)
            .await
            .map(|signer| (request, signer))
    };
    let (request, signer) = match authenticated.await {
        Ok(authenticated) => authenticated,
        Err(error) => {
            if error.status.is_client_error() {
                service.count_unauthenticated();
            }
            return exchange.respond(Err(error), None).map(Body::new);
        }
    };
    let quota_name = match &signer {
        Credential::AccessKey(key) => key.principal.clone(),
        Credential::Session(session) => session.quota_name(),
    };
    if !matches!(&signer, Credential::Session(session) if session.seems_ended) {
        connection.mark_authenticated(&quota_name);
    }
    let recovery_ms = service.recovery_ms();
    if let Err(error) = check_recovery_time(&head.headers, recovery_ms) {
        return with_recovery_time(respond(&exchange, Err(error)), Some(OldGroup), recovery_ms);
    }
    let executed = async {
        service.admit(&quota_name)?;
        let meta = CallMeta::of_sdk(&exchange, &request)?;
        let caller = match signer {
            Credential::AccessKey(key) => key.into_caller(connection.remote, &meta),
            Credential::Session(it) => session_caller(it.session, connection.remote, &meta),
        };
        execute_aws_request(&*service, &caller, &meta, request).await
    };
    with_recovery_time(respond(&exchange, executed.await), None, recovery_ms)
}

async fn authenticate(
    service: &impl KeyService,
    remote: RemoteAddress,
    head: &Parts,
    request: &AwsRequest,
) -> Result<Credential, AwsError> {
    // No signature would help such a request.
    if request.is_sts && !head.headers.contains_key("authorization") {
        sts::check_action(&request.body)?;
    }
    let signature = Signature::parse(head, &request.body)?;
    let id = signature.access_key_id;
    // A client with an access key may send a leftover token of AWS.
    let signer = match signature.session_token.filter(|_| AccessKeyId::parse(id).is_none()) {
        Some(token) => {
            let session = verify_session(service, remote, token, |session, secret| {
                signature.is_valid(Some(secret)) && session.access_key_id() == id
            });
            Credential::Session(session.await?)
        }
        None => {
            let key = VerifiedSigner::find(service, remote, &signature).await?;
            Credential::AccessKey(key.ok_or_else(AwsError::unrecognized_client)?)
        }
    };
    signature.check_scope(request, service.now_ms()?)?;
    Ok(signer)
}
