//! EnrollMfa, VerifyMfa and ResetMfa: TOTP (RFC 6238) as a second factor for people.
//!
//! A correct code opens a *session* for the certificate of the request. Policies read the age of
//! the session as `conclave:MfaAge`.

#![expect(clippy::disallowed_methods, reason = "parses a one-time code")]

use conclave_crypto::{Secret, sha256, totp};
use conclave_proto::record;
use zeroize::Zeroizing;

use super::principals::common::find_other_principal;
use crate::engine::authorize::MFA_SESSION_MS;
use crate::model::principal::PrincipalName;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

/// This number of wrong codes locks the second factor for 30 s. Each further wrong code doubles the
/// time, so an attacker gets about 25 guesses a year.
const FAILURES_BEFORE_LOCK: u32 = 5;

#[derive(Debug)]
pub(crate) struct EnrollMfa;

impl EnrollMfa {
    pub(crate) fn parse(request: v1::EnrollMfaRequest) -> Result<Self, Refusal> {
        // As in CreateAccessKey, only a retry with the same nonce gets the secret again.
        check_len("nonce", request.nonce.len(), 16, 64, "")?;
        Ok(Self)
    }
}

impl Operation for EnrollMfa {
    fn action(&self) -> Action {
        Action::EnrollMfa
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.require(Target::Caller);
    }
}

impl WriteOperation for EnrollMfa {
    /// Refuses a second enrolment, so the attacker with a certificate cannot replace the secret.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = txn.own_principal()?;
        if principal.has_mfa() {
            return Err(Refusal::MfaExists.into());
        }
        let mut secret = Zeroizing::new(vec![0; totp::SECRET_BYTES]);
        txn.entropy.fill(&mut secret);
        let totp = Some(record::Totp { secret: secret.to_vec(), ..Default::default() });
        txn.put_principal(&record::Principal { totp, ..principal.to_stored() });
        Ok(WriteOutcome { secret, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::EnrollMfa(v1::EnrollMfaResponse { secret: totp::secret_text(&outcome.secret) })
    }
}

#[derive(Debug)]
pub(crate) struct VerifyMfa {
    code: Secret,
}

impl VerifyMfa {
    pub(crate) fn parse(request: v1::VerifyMfaRequest) -> Result<Self, Refusal> {
        let code = Secret::from_vec(request.code.into_bytes());
        if code.expose().len() != 6 || !code.expose().iter().all(u8::is_ascii_digit) {
            return Err(Invalid::MfaCode.into());
        }
        Ok(Self { code })
    }
}

impl Operation for VerifyMfa {
    fn action(&self) -> Action {
        Action::VerifyMfa
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.require(Target::Caller);
    }
}

impl WriteOperation for VerifyMfa {
    /// A code works once, so an hour has at most 120 sessions. The count of wrong codes is
    /// replicated, so concurrent guesses on several nodes gain nothing.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let (mut stored, now_ms) = (txn.own_principal()?.to_stored(), txn.now_ms);
        let (Some(state), Some(certificate)) = (&mut stored.totp, &txn.caller.certificate) else {
            return Err(Refusal::NoMfa.into());
        };
        if now_ms < state.locked_until_ms {
            return Err(Refusal::MfaLocked {
                seconds: (state.locked_until_ms - now_ms).div_ceil(1000),
            }
            .into());
        }
        let code =
            self.code.expose().iter().fold(0, |code, digit| code * 10 + u32::from(digit - b'0'));
        let Some(step) =
            totp::find_step(&state.secret, code, now_ms).filter(|step| *step > state.last_step)
        else {
            state.failures += 1;
            if let Some(excess) = state.failures.checked_sub(FAILURES_BEFORE_LOCK) {
                state.locked_until_ms = now_ms + (totp::STEP_MS << excess.min(20));
            }
            txn.put_principal(&stored);
            txn.keep_writes_after_refusal();
            return Err(Refusal::WrongMfaCode.into());
        };
        (state.last_step, state.failures) = (step, 0);
        let certificate_sha256 = sha256(&[certificate.certificate()]).to_vec();
        state.sessions.retain(|it| {
            it.certificate_sha256 != certificate_sha256 && now_ms < it.verified_ms + MFA_SESSION_MS
        });
        state.sessions.push(record::MfaSession { certificate_sha256, verified_ms: now_ms });
        txn.put_principal(&stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::VerifyMfa(v1::VerifyMfaResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct ResetMfa {
    name: PrincipalName,
}

impl ResetMfa {
    pub(crate) fn parse(request: v1::ResetMfaRequest) -> Result<Self, Refusal> {
        Ok(Self { name: PrincipalName::parse(&request.name)? })
    }
}

impl Operation for ResetMfa {
    fn action(&self) -> Action {
        Action::ResetMfa
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
    }
}

impl WriteOperation for ResetMfa {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = find_other_principal(txn, &self.name, "its own second factor")?;
        txn.put_principal(&record::Principal { totp: None, ..principal.to_stored() });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::ResetMfa(v1::ResetMfaResponse {})
    }
}
