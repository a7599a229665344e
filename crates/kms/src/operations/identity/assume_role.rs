//! AssumeRoleWithWebIdentity: gives temporary credentials to the subject of a verified token.
//!
//! The role's ARN chooses the account. The operation stores no session, so a retry simply gets further credentials.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_audit::subject::{SESSION_NAME, assumed_role_arn, subject_name};
use conclave_crypto::Key;
use conclave_policy::{AccountId, is_role_name};
use conclave_proto::record;

use super::common::{describe_issuer, put_issuer, random_bytes};
use crate::engine::context::RequestContext;
use crate::engine::reads::CallerAccount;
use crate::engine::request::{Request, RequestKind};
use crate::model::identity::diagnosis::HiddenCause;
use crate::model::identity::issuer::Issuer;
use crate::model::identity::restrictions::is_session_name;
use crate::model::identity::session::{SessionToken, quota_name};
use crate::model::identity::text::require;
use crate::model::identity::token::VerifiedToken;
use crate::model::identity::trust::{check_duration, covers};
use crate::model::refusal::identity::IdentityRefusal;
use crate::operations::prelude::*;

const DURATION_SECONDS_DEFAULT: u32 = 3600;
/// 240 bits, or 40 characters, as for an access key.
const SECRET_RANDOM_BYTES: usize = 30;

/// The parameters of a request, apart from the token.
#[derive(Debug)]
pub struct SessionTerms {
    /// As named in the request.
    role_arn: String,
    /// `None` for a bare name, which means a role of the first account.
    account: Option<AccountId>,
    role: String,
    /// `None` leaves the name to the token.
    name: Option<String>,
    duration_seconds: Option<u32>,
}

impl SessionTerms {
    /// Checks the syntax of the parameters.
    ///
    /// # Errors
    /// If the role, the name of the session or the duration is malformed.
    pub fn parse(request: &v1::AssumeRoleWithWebIdentityRequest) -> Result<Self, Refusal> {
        let (role_arn, name) = (&request.role_arn, &request.role_session_name);
        let parts = role_arn.strip_prefix("arn:aws:iam::").and_then(|it| it.split_once(":role/"));
        let account = parts.and_then(|(digits, _)| AccountId::parse(digits));
        let role = parts.filter(|_| account.is_some()).map_or(role_arn.as_str(), |(_, role)| role);
        let rule = "write arn:aws:iam::ACCOUNT:role/NAME, without a path";
        require(is_role_name(role), "RoleArn", role_arn, rule)?;
        let is_name = name.is_empty() || is_session_name(name);
        require(is_name, SESSION_NAME, name, "write 2 to 64 of A-Z, a-z, 0-9 and +=,.@_-")?;
        let duration = request.duration_seconds.map(|it| check_duration("durationSeconds", it));
        Ok(Self {
            role_arn: role_arn.clone(),
            account,
            role: role.to_owned(),
            name: (!name.is_empty()).then(|| name.clone()),
            duration_seconds: duration.transpose()?,
        })
    }
}

/// A request for temporary credentials. The caller's name is [`VerifiedToken::principal`].
#[derive(Debug)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct AssumeRole {
    pub terms: SessionTerms,
    pub token: VerifiedToken,
}

/// The rate limit that a request counts towards.
#[derive(Debug, PartialEq, Eq)]
pub enum RoleQuota {
    /// A trust covers the token. The name is that of the session's later requests.
    Trusted(String),
    /// The name stands for all untrusted subjects of the issuer. At a public issuer, anybody can
    /// get a genuine token.
    Stranger(String),
}

impl AssumeRole {
    /// Whether the token's issuer allows the role. The answer reveals nothing about roles or trusts.
    pub fn is_role_allowed(&self, ctx: &RequestContext<'_>) -> bool {
        let Self { terms, token } = self;
        match terms.account {
            Some(_) => token.restrictions.allows_role(&terms.role_arn),
            None => token.restrictions.allows_role(&ctx.domain.role_arn(&terms.role)),
        }
    }

    /// The name of the session, from the request or the token.
    ///
    /// # Errors
    /// If neither has a name, or they disagree.
    pub fn session_name(&self) -> Result<&str, Refusal> {
        match (&self.terms.name, &self.token.restrictions.session_name) {
            (Some(given), Some(claimed)) if given != claimed => {
                Err(IdentityRefusal::SessionNameDiffers { claimed: claimed.clone() }.into())
            }
            (Some(name), _) | (None, Some(name)) => Ok(name.as_str()),
            (None, None) => Err(IdentityRefusal::SessionNameMissing.into()),
        }
    }

    /// Chooses the rate limit, from the node's own records.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn find_quota(&self, ctx: &mut RequestContext<'_>) -> Result<RoleQuota, DecideError> {
        let home = CallerAccount::find(ctx, self.terms.account)?;
        let further = home.account.further();
        let digits = further.as_ref().map(AccountId::as_str);
        Ok(match self.find_trust(&mut TxnBuilder::in_account(ctx, &home))? {
            Some((_, trust)) => {
                RoleQuota::Trusted(quota_name(digits, &trust.issuer, &trust.subject))
            }
            None => RoleQuota::Stranger(subject_name(&self.token.issuer, "*")),
        })
    }

    /// Explains a [`RoleQuota::Stranger`], from the node's own records.
    ///
    /// # Errors
    /// [`DecideError`] if a record cannot be read.
    pub fn find_cause(&self, ctx: &mut RequestContext<'_>) -> Result<HiddenCause, DecideError> {
        let Self { terms: SessionTerms { role, role_arn, .. }, token } = self;
        let home = CallerAccount::find(ctx, self.terms.account)?;
        let mut txn = TxnBuilder::in_account(ctx, &home);
        let our_arn = txn.domain.role_arn(role);
        let mut cause = if role_arn != role && *role_arn != our_arn {
            let details = format!("write {our_arn}");
            HiddenCause { kind: "the role's ARN has another account", details }
        } else if txn.reads.is_account_removed(home.account)? {
            HiddenCause { kind: "the role's account was removed", details: String::new() }
        } else if txn.reads.role(role)?.is_none() {
            HiddenCause { kind: "the role does not exist", details: String::new() }
        } else {
            let live = txn.reads.unguarded_live_trusts(role)?.trusts;
            let trusts: Vec<_> = live.iter().filter(|it| it.issuer == token.issuer).collect();
            HiddenCause::of_trusts(token, &trusts)
        };
        let separator = if cause.details.is_empty() { "" } else { "; " };
        let principal = token.principal();
        cause.details = format!("{principal} asked for {role_arn}{separator}{}", cause.details);
        Ok(cause)
    }

    /// Of the trusts that cover the token, the trust with the longest duration, and then the narrowest.
    fn find_trust(
        &self,
        txn: &mut TxnBuilder<'_>,
    ) -> Result<Option<(Arc<Issuer>, record::Trust)>, DecideError> {
        let Self { terms: SessionTerms { role, role_arn, .. }, token } = self;
        let issuer = txn.reads.issuer(&token.issuer)?.filter(|it| it.has_key(token.issuer_key_id));
        let Some(issuer) = issuer.filter(|it| it.admits_logins(txn.now_ms)) else {
            return Ok(None);
        };
        let our_arn = txn.domain.role_arn(role);
        if !token.restrictions.allows_role(&our_arn) {
            return Ok(None);
        }
        let is_our_role = role_arn == role || *role_arn == our_arn;
        if !is_our_role || token.expires_ms <= txn.now_ms || txn.reads.role(role)?.is_none() {
            return Ok(None);
        }
        if txn.reads.is_account_removed(txn.account())? {
            return Ok(None);
        }
        let stored = txn.reads.trusts(role)?;
        let covering = stored.trusts.iter().filter(|it| issuer.backs(it) && covers(it, token));
        let best = covering.max_by_key(|it| (it.duration_seconds_max, it.subject.len()));
        Ok(best.map(|trust| (issuer, trust.clone())))
    }

    fn duration_seconds(&self, max: u32) -> Result<u32, IdentityRefusal> {
        let seconds = match self.terms.duration_seconds {
            None => DURATION_SECONDS_DEFAULT.min(max),
            Some(seconds) if seconds <= max => seconds,
            Some(_) => return Err(IdentityRefusal::DurationTooLong { max }),
        };
        Ok(seconds.min(self.token.restrictions.duration_seconds_max.unwrap_or(seconds)))
    }
}

impl From<AssumeRole> for Request {
    fn from(operation: AssumeRole) -> Self {
        Self::internal(RequestKind::Read(Box::new(operation)))
    }
}

impl Operation for AssumeRole {
    fn action(&self) -> Action {
        Action::AssumeRoleWithWebIdentity
    }

    fn chosen_account(&self) -> Option<AccountId> {
        self.terms.account
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_role(&self.terms.role);
        describe_issuer(audit, &self.token.issuer);
        audit.put("RoleArn", &self.terms.role_arn);
        audit.put_non_empty(SESSION_NAME, self.session_name().unwrap_or_default());
        audit.put_non_empty("TokenId", self.token.id().unwrap_or_default());
        for (name, value) in self.token.identifying_claims() {
            audit.put_non_empty(&format!("Token.{name}"), &value);
        }
    }
}

impl ReadOperation for AssumeRole {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let Self { terms, token } = self;
        let principal = token.principal();
        let Some((issuer, trust)) = self.find_trust(txn)? else {
            return Err(
                IdentityRefusal::NotTrusted { principal, role: terms.role_arn.clone() }.into()
            );
        };
        txn.check_own_account(self.action())?;
        if txn.reads.are_clients_held() {
            txn.entry.decided_by = vec!["clients:held".to_owned()];
            return Err(Refusal::ClientsHeld.into());
        }
        let name = self.session_name()?;
        let seconds = self.duration_seconds(trust.duration_seconds_max)?;
        let issuer = with_valid_session_key(txn, issuer)?;
        let secret_access_key = URL_SAFE_NO_PAD.encode(random_bytes::<SECRET_RANDOM_BYTES>(txn));
        let session = record::Session {
            access_key_id: format!("CT{}", hex::encode_upper(random_bytes::<16>(txn))),
            secret: secret_access_key.clone().into_bytes(),
            expires_ms: txn.now_ms + u64::from(seconds) * 1000,
            subject: token.subject.clone(),
            role: terms.role.clone(),
            name: name.to_owned(),
            trust_id: trust.id,
            trusted_subject: trust.subject.clone(),
            issuer_key_id: token.issuer_key_id,
            theft_ms: issuer.theft_ms,
            account: txn.account().to_stored(),
        };
        // A search for the access key id then finds the session from its start.
        txn.entry.access_key_id.clone_from(&session.access_key_id);
        txn.add_parameter("DurationSeconds", seconds.to_string());
        txn.add_parameter("TrustedSubject", trust.subject);
        for claim in trust.claims {
            txn.add_parameter(&format!("Claim.{}", claim.key), claim.value);
        }
        let issuer_record = txn.reads.issuer_record_id(&token.issuer);
        Ok(Response::AssumeRoleWithWebIdentity(v1::AssumeRoleWithWebIdentityResponse {
            session_token: SessionToken::encrypt(&session, issuer_record, &issuer, txn.entropy),
            access_key_id: session.access_key_id,
            secret_access_key,
            expiration_ms: session.expires_ms,
            assumed_role_arn: assumed_role_arn(&txn.domain.account, &terms.role, name),
            principal,
            subject: session.subject,
            provider: issuer.terms.url.clone(),
            audience: issuer.terms.audience.clone(),
        }))
    }
}

/// Replaces the session key at the first request after a theft or a recovery.
fn with_valid_session_key(
    txn: &mut TxnBuilder<'_>,
    issuer: Arc<Issuer>,
) -> Result<Arc<Issuer>, DecideError> {
    let theft_ms = txn.reads.theft_ms()?;
    if issuer.theft_ms == theft_ms {
        return Ok(issuer);
    }
    let renewed =
        Issuer { session_key: Key::generate(txn.entropy), theft_ms, ..issuer.duplicate() };
    put_issuer(txn, &renewed);
    Ok(renewed.into())
}
