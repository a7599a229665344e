//! Identifies the callers with a token or with temporary credentials, for the AWS API and for gRPC.
//!
//! Anybody can send such requests. A forged or expired credential is only counted. A genuine token
//! that no trust covers gets an audit entry, within a low limit for its whole issuer. In both
//! cases, only the node's log has the exact cause.

use std::sync::Arc;

use conclave_crypto::Secret;
use conclave_kms::RequestContext;
use conclave_kms::identity::{
    AssumeRole, HiddenCause, RoleQuota, Session, SessionTerms, TokenError, VerifiedToken,
    find_form_problem, find_session, find_session_end, read_issuers,
};
use conclave_proto::v1::AssumeRoleWithWebIdentityRequest;
use conclave_transport::{AnonymousConnection, RemoteAddress, refused_quota_name};

use crate::caller::{CallMeta, named_caller};
use crate::error::{ErrorKind, RequestError};
use crate::issuer_keys::seek_key_of;
use crate::service::{ExecutedRequest, KeyService};
use crate::signer::hide_reason;

/// The AWS SDKs know this name for both tokens and credentials.
const EXPIRED: &str = "ExpiredTokenException";

/// A request for credentials, with a verified token and within its rate limit.
pub(crate) struct AdmittedToken {
    operation: AssumeRole,
    is_trusted: bool,
}

impl AdmittedToken {
    pub(crate) async fn admit(
        service: &impl KeyService,
        connection: &AnonymousConnection,
        request: &AssumeRoleWithWebIdentityRequest,
    ) -> Result<Self, RequestError> {
        let terms =
            SessionTerms::parse(request).inspect_err(|_| service.count_unauthenticated())?;
        let token = verify_token(service, connection.remote, &request.web_identity_token).await?;
        let operation = AssumeRole { terms, token };
        if !service.look_up(|ctx| Ok(operation.is_role_allowed(ctx))).map_err(hide_reason)? {
            let token = &request.web_identity_token;
            return Err(refuse_token(service, connection.remote, token, TokenError::UnlistedRole));
        }
        operation.session_name().inspect_err(|_| service.count_unauthenticated())?;
        let find_quota = || service.look_up(|ctx| operation.find_quota(ctx)).map_err(hide_reason);
        let mut quota = find_quota()?;
        if matches!(quota, RoleQuota::Stranger(_)) {
            // The trust may be newer than this node's records.
            service.refresh_records().await.map_err(hide_reason)?;
            quota = find_quota()?;
        }
        match &quota {
            RoleQuota::Trusted(name) => {
                connection.mark_authenticated(name);
                service.admit(name)?;
            }
            RoleQuota::Stranger(name) => {
                if let Ok(cause) = service.look_up(|ctx| operation.find_cause(ctx)) {
                    service.log_refusal(connection.remote, cause);
                }
                service.admit_stranger(name).map_err(explain_throttling)?
            }
        }
        Ok(Self { operation, is_trusted: matches!(quota, RoleQuota::Trusted(_)) })
    }

    pub(crate) async fn execute(
        self,
        service: &impl KeyService,
        connection: &AnonymousConnection,
        meta: &CallMeta,
    ) -> Result<ExecutedRequest, RequestError> {
        let caller = named_caller(self.operation.token.principal(), connection.remote, meta);
        match service.execute(&caller, meta.age, self.operation.into()).await {
            // A stranger learns neither the length of the log nor the state of the node.
            Err(error) if !self.is_trusted => Err(match error.kind {
                ErrorKind::PermissionDenied => RequestError { revision: None, ..error },
                _ => hide_reason(error),
            }),
            executed => executed,
        }
    }
}

/// A genuine and unexpired session.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedSession {
    pub(crate) session: Arc<Session>,
    /// By possibly stale records, so this decides only whose limits apply.
    pub(crate) seems_ended: bool,
}

impl VerifiedSession {
    /// The name for rate limits and queues. An ended session must not spend those of its subject.
    pub(crate) fn quota_name(&self) -> String {
        let name = self.session.quota_name();
        if self.seems_ended { refused_quota_name(&name) } else { name }
    }
}

/// The unexpired session in `token`, if `has_secret` accepts the caller's proof of the secret.
pub(crate) async fn verify_session(
    service: &impl KeyService,
    remote: RemoteAddress,
    token: &str,
    has_secret: impl Fn(&Session, &Secret) -> bool,
) -> Result<VerifiedSession, RequestError> {
    let lookup = |ctx: &mut RequestContext<'_>| {
        let Some((session, secret)) = find_session(ctx, token)? else { return Ok(None) };
        let seems_ended = find_session_end(ctx, &session)?.is_some();
        Ok(Some((VerifiedSession { session: Arc::new(session), seems_ended }, secret)))
    };
    let find = || service.look_up(lookup).map_err(hide_reason);
    let mut found = find()?;
    if found.is_none() {
        // The session key may be newer than this node's records.
        service.refresh_records().await.map_err(hide_reason)?;
        found = find()?;
    }
    let owner = found.as_ref().map(|(it, _)| Arc::clone(&it.session));
    let Some((verified, _)) = found.filter(|(it, secret)| has_secret(&it.session, secret)) else {
        service.log_refusal(remote, explain_unrecognized(owner.as_deref()));
        return Err(unrecognized(
            "The temporary credentials are incomplete or wrong, belong to another domain, or are \
             older than a recovery or than their issuer; get new credentials",
        ));
    };
    if verified.session.is_expired(service.now_ms().map_err(hide_reason)?) {
        let message = "The security token included in the request is expired; get new credentials";
        return Err(RequestError::named(ErrorKind::Unauthenticated, EXPIRED, message));
    }
    Ok(verified)
}

pub(crate) fn unrecognized(message: &str) -> RequestError {
    RequestError::named(ErrorKind::Unauthenticated, "UnrecognizedClientException", message)
}

async fn verify_token(
    service: &impl KeyService,
    remote: RemoteAddress,
    token: &str,
) -> Result<VerifiedToken, RequestError> {
    // A lookup holds locks, so the signature is verified afterwards.
    let verify = || {
        let issuers = service.look_up(read_issuers)?;
        service.now_ms().map(|now_ms| VerifiedToken::verify(token, &issuers, now_ms))
    };
    let mut verified = verify().map_err(hide_reason)?;
    let lacks_key = |verified: &Result<VerifiedToken, TokenError>| {
        use TokenError::{Audience, KeysExpired, Unverified};
        matches!(verified, Err(Unverified | Audience | KeysExpired))
    };
    if lacks_key(&verified) {
        // The issuer or its key may be newer than this node's records.
        service.refresh_records().await.map_err(hide_reason)?;
        verified = verify().map_err(hide_reason)?;
    }
    if lacks_key(&verified) && seek_key_of(service, token).await.map_err(hide_reason)? {
        verified = verify().map_err(hide_reason)?;
    }
    verified.map_err(|error| refuse_token(service, remote, token, error))
}

fn refuse_token(
    service: &impl KeyService,
    remote: RemoteAddress,
    token: &str,
    error: TokenError,
) -> RequestError {
    service.count_unauthenticated();
    if let Ok(issuers) = service.look_up(read_issuers) {
        service.log_refusal(remote, HiddenCause::of_token(token, &issuers, error));
    }
    let name = if error == TokenError::Expired { EXPIRED } else { "InvalidIdentityToken" };
    let problem = if error == TokenError::Malformed { find_form_problem(token) } else { None };
    let message = problem.unwrap_or_else(|| error.to_string());
    RequestError::named(ErrorKind::Unauthenticated, name, message)
}

/// `session` is the content of the session token, if the token is genuine.
fn explain_unrecognized(session: Option<&Session>) -> HiddenCause {
    match session {
        Some(session) => HiddenCause {
            kind: "the secret, the access key id or the signature does not fit the session token",
            details: format!(
                "the session is {} of {}",
                session.access_key_id(),
                session.principal()
            ),
        },
        None => HiddenCause {
            kind: "no issuer's session key opens the session token",
            details: "it is damaged, from elsewhere, or older than a recovery or its issuer"
                .to_owned(),
        },
    }
}

fn explain_throttling(error: RequestError) -> RequestError {
    let message = "No trust of the role covers the token, and this node has refused too many such \
                   tokens of the issuer. An operator can compare with `conclave role show`";
    RequestError { message: message.to_owned(), ..error }
}
