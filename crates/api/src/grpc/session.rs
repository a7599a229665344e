//! Temporary credentials on a gRPC call: `authorization: Bearer SESSION_TOKEN.SECRET_ACCESS_KEY`.

use std::sync::Arc;

use conclave_kms::identity::find_session_end;
use conclave_kms::{Caller, Refusal};
use conclave_transport::AnonymousConnection;
use http::HeaderMap;
use http::header::AUTHORIZATION;

use super::metadata::{client_of, delayed};
use crate::caller::{CallMeta, caller_of, session_caller};
use crate::error::{ErrorKind, RequestError};
use crate::service::KeyService;
use crate::web_identity::{VerifiedSession, unrecognized, verify_session};

/// A call with genuine and unexpired credentials. The listener adds the value to the request.
#[derive(Clone, Debug)]
pub struct SessionCall {
    verified: VerifiedSession,
    connection: AnonymousConnection,
}

impl SessionCall {
    /// Verifies the credentials in `headers`, and applies their rate limit.
    pub async fn admit(
        service: &impl KeyService,
        connection: AnonymousConnection,
        headers: &HeaderMap,
    ) -> Result<Self, RequestError> {
        let verified = match find_credentials(headers) {
            Some((token, given)) => {
                verify_session(service, connection.remote, token, |_, secret| {
                    secret.ct_eq(given.as_bytes())
                })
                .await
            }
            None => Err(unrecognized(
                "gRPC calls on the SigV4 listener need temporary credentials; with a certificate, \
                 call the API listener",
            )),
        };
        if verified.as_ref().is_err_and(|error| error.kind == ErrorKind::Unauthenticated) {
            service.count_unauthenticated();
        }
        let call = Self { verified: verified?, connection };
        let name = call.quota_name();
        if !call.seems_ended() {
            call.connection.mark_authenticated(&name);
        }
        service.admit(&name)?;
        Ok(call)
    }

    /// The name whose rate limit and queues the call uses.
    pub fn quota_name(&self) -> String {
        self.verified.quota_name()
    }

    /// Whether the session had ended at the admission, by possibly stale records.
    pub fn seems_ended(&self) -> bool {
        self.verified.seems_ended
    }

    /// The refusal for a session that has ended, for a call without a decision and so without guards.
    pub async fn find_end(
        &self,
        service: &impl KeyService,
    ) -> Result<Option<Refusal>, RequestError> {
        service.refresh_records().await?;
        service.look_up(|ctx| find_session_end(ctx, &self.verified.session))
    }

    /// Describes the caller for decisions and audit entries.
    pub fn caller(&self, meta: &CallMeta) -> Caller {
        session_caller(Arc::clone(&self.verified.session), self.connection.remote, meta)
    }
}

/// The caller of a method that takes a client's certificate or temporary credentials. Call after the
/// body has arrived, like [`client_of`].
pub fn client_caller<T>(
    request: &tonic::Request<T>,
    meta: &CallMeta,
) -> Result<Caller, RequestError> {
    match request.extensions().get::<SessionCall>() {
        None => Ok(caller_of(&client_of(request)?, meta)),
        Some(call) if call.connection.close_if_delayed(request.metadata()) => Err(delayed()),
        Some(call) => Ok(call.caller(meta)),
    }
}

fn find_credentials(headers: &HeaderMap) -> Option<(&str, &str)> {
    let (scheme, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    credentials.split_once('.').filter(|_| scheme.eq_ignore_ascii_case("Bearer"))
}
