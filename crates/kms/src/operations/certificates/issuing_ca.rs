//! CreateIssuingCa, EnableIssuingCa, RetireIssuingCa and GetIssuingCa: the life cycle of the CA.
//!
//! The domain generates a *pending* key, the offline root certifies that key, and k operators make
//! it the active key. No response and no audit entry contains a key.

#![expect(clippy::disallowed_methods, reason = "stores the key of a new issuing CA")]

use conclave_audit::parameters::{MARKED, TWO_PERSON_ENROLMENT};
use conclave_pki::issuing::{IssuingChain, IssuingError, IssuingKey};
use conclave_proto::CaState;
use conclave_proto::record;
use conclave_proto::seal::{self, SignedApproval};
use conclave_seal::approval::{self, ApprovalError};

use super::common::now_seconds;
use super::people::{allow_tokens, mark_people, parse_people};
use crate::engine::authorize::use_operator_approvals;
use crate::engine::context::RequestContext;
use crate::engine::reads::ISSUING_CA;
use crate::engine::request::{Request, RequestKind};
use crate::model::access::{EnrolmentRule, LIFETIME_SECONDS, TokenKind, enable_ca_action};
use crate::model::certificate_family::unix_ms;
use crate::model::refusal::bounds::{check_len, check_number, truncated};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CreateIssuingCa;

impl CreateIssuingCa {
    pub(crate) fn parse(_: v1::CreateIssuingCaRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for CreateIssuingCa {
    fn action(&self) -> Action {
        Action::CreateIssuingCa
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for CreateIssuingCa {
    /// Keeps a pending key, so neither a retry nor a second operator voids a signed request.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::Certificates)?;
        let mut stored = txn.reads.issuing_ca()?;
        if stored.pending_key.is_empty() {
            stored.pending_key = IssuingKey::generate()?.to_pkcs8();
            txn.put_message(ISSUING_CA, &stored);
        }
        let request_pem = IssuingKey::from_pkcs8(&stored.pending_key)?.ca_request()?;
        Ok(Response::CreateIssuingCa(v1::CreateIssuingCaResponse { request_pem }))
    }
}

#[derive(Debug)]
pub(crate) struct EnableIssuingCa {
    chain: IssuingChain,
    terms: seal::EnableIssuingCa,
    approvals: Vec<SignedApproval>,
}

impl EnableIssuingCa {
    pub(crate) fn parse(request: v1::EnableIssuingCaRequest) -> Result<Self, Refusal> {
        check_len("approvals", request.approvals.len(), 0, approval::APPROVALS_MAX, "")?;
        let chain = IssuingChain::parse(&request.chain_pem)?;
        let check_lifetime = |field, seconds: u32| {
            let seconds = seconds.try_into().unwrap_or(i32::MAX);
            check_number(field, seconds, *LIFETIME_SECONDS.start(), *LIFETIME_SECONDS.end())
        };
        check_lifetime("clientLifetimeSeconds", request.client_lifetime_seconds)?;
        if request.node_lifetime_seconds != 0 {
            check_lifetime("nodeLifetimeSeconds", request.node_lifetime_seconds)?;
            if !chain.may_issue_nodes() {
                let fault = "lacks the extended key usage serverAuth, which nodes need";
                return Err(IssuingError::Unfit(fault).into());
            }
        }
        if !request.enrolment.is_empty() && EnrolmentRule::parse(&request.enrolment).is_none() {
            let all = EnrolmentRule::ALL.map(EnrolmentRule::name).join(", ");
            let value = truncated(&request.enrolment);
            return Err(Invalid::UnknownEnumValue { field: "enrolment", value, all }.into());
        }
        let terms = seal::EnableIssuingCa {
            people: parse_people(request.people, &request.enrolment)?,
            tokens: TokenKind::parse_list(request.tokens)?,
            enrolment: request.enrolment,
            certificate_sha256: chain.fingerprint().to_vec(),
            client_lifetime_seconds: request.client_lifetime_seconds,
            node_lifetime_seconds: request.node_lifetime_seconds,
        };
        Ok(Self { chain, terms, approvals: request.approvals })
    }
}

impl Operation for EnableIssuingCa {
    fn action(&self) -> Action {
        Action::EnableIssuingCa
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CertificateSha256", &hex::encode(&self.terms.certificate_sha256));
        audit.put("ClientLifetimeSeconds", &self.terms.client_lifetime_seconds.to_string());
        audit.put("NodeLifetimeSeconds", &self.terms.node_lifetime_seconds.to_string());
        for name in &self.terms.people {
            audit.add_resource(format!("principal/{name}"));
        }
        audit.put_non_empty("Tokens", &self.terms.tokens.join(","));
        if !self.terms.people.is_empty() {
            audit.put(MARKED, "true");
        }
        if let Some(rule) = EnrolmentRule::parse(&self.terms.enrolment) {
            audit.put(TWO_PERSON_ENROLMENT, &(rule == EnrolmentRule::TwoPerson).to_string());
        }
    }
}

impl WriteOperation for EnableIssuingCa {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::Certificates)?;
        let mut stored = txn.reads.issuing_ca()?;
        // Terms without a rule keep the rule, so an older command line cannot weaken it.
        if let Some(rule) = EnrolmentRule::parse(&self.terms.enrolment) {
            txn.require(Feature::EnrolmentRule)?;
            if rule == EnrolmentRule::TwoPerson && stored.enrolment != rule.name() {
                stored.token_epoch += 1;
            }
            rule.name().clone_into(&mut stored.enrolment);
        }
        let is_certified = |key: &[u8]| {
            IssuingKey::from_pkcs8(key).is_ok_and(|key| key.public_key() == self.chain.public_key())
        };
        if is_certified(&stored.pending_key) {
            stored.key = std::mem::take(&mut stored.pending_key);
        } else if !is_certified(&stored.key) {
            return Err(CertificateRefusal::OtherKey.into());
        }
        if !self.chain.validity().contains(&now_seconds(txn)) {
            return Err(CertificateRefusal::CaNotValid.into());
        }
        mark_people(txn, &mut stored, &self.terms.people)?;
        allow_tokens(txn, &mut stored, &self.terms.tokens)?;
        let action = enable_ca_action(self.terms.clone());
        use_operator_approvals(txn, &mut stored.changed_ms, (&action, &self.approvals), |error| {
            match error {
                ApprovalError::Outdated { operator } => {
                    CertificateRefusal::OutdatedApproval { operator }.into()
                }
                source => CertificateRefusal::NotApproved { source }.into(),
            }
        })?;
        // The scripts of an older cluster may remove a node, and add it again with the same files.
        if stored.chain_pem.is_empty() && self.terms.node_lifetime_seconds != 0 {
            stored.revokes_removed_nodes = txn.reads.has(Feature::RevokedNodes)?;
        }
        stored.chain_pem = self.chain.to_pem();
        stored.client_lifetime_seconds = self.terms.client_lifetime_seconds;
        stored.node_lifetime_seconds = self.terms.node_lifetime_seconds;
        txn.put_message(ISSUING_CA, &stored);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::EnableIssuingCa(v1::EnableIssuingCaResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct RetireIssuingCa;

impl RetireIssuingCa {
    pub(crate) fn parse(_: v1::RetireIssuingCaRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Request {
    /// The request that retires the issuing CA after the theft of a node. `None` if the domain has
    /// no key of a CA. The request bypasses the role check, so verify the operators' approval first.
    ///
    /// # Errors
    /// [`DecideError`] if the record cannot be read.
    pub fn retire_stolen_ca(ctx: &mut RequestContext<'_>) -> Result<Option<Self>, DecideError> {
        let has_key = has_key(&TxnBuilder::new(ctx).reads.issuing_ca()?);
        Ok(has_key.then(|| Self::internal(RequestKind::Approved(Box::new(RetireIssuingCa)))))
    }
}

impl Operation for RetireIssuingCa {
    fn action(&self) -> Action {
        Action::RetireIssuingCa
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for RetireIssuingCa {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let stored = txn.reads.issuing_ca()?;
        if has_key(&stored) {
            let retired = record::IssuingCa {
                key: Vec::new(),
                pending_key: Vec::new(),
                changed_ms: stored.changed_ms.max(txn.now_ms),
                ..stored
            };
            txn.put_message(ISSUING_CA, &retired);
        }
        Ok(Response::Done)
    }
}

/// A client's request takes effect once, so a late attempt cannot retire the next CA.
impl WriteOperation for RetireIssuingCa {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        if !has_key(&txn.reads.issuing_ca()?) {
            return Err(CertificateRefusal::NoCa.into());
        }
        ReadOperation::perform(self, txn)?;
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RetireIssuingCa(v1::RetireIssuingCaResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct GetIssuingCa;

impl GetIssuingCa {
    pub(crate) fn parse(_: v1::GetIssuingCaRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for GetIssuingCa {
    fn action(&self) -> Action {
        Action::GetIssuingCa
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for GetIssuingCa {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Ok(Response::GetIssuingCa(describe_ca(txn)?))
    }
}

/// Describes the issuing CA, from the node's own records.
///
/// # Errors
/// [`DecideError`] if the record cannot be read.
pub fn read_issuing_ca(
    ctx: &mut RequestContext<'_>,
) -> Result<v1::GetIssuingCaResponse, DecideError> {
    describe_ca(&mut TxnBuilder::new(ctx))
}

fn has_key(stored: &record::IssuingCa) -> bool {
    !stored.key.is_empty() || !stored.pending_key.is_empty()
}

fn describe_ca(txn: &mut TxnBuilder<'_>) -> Result<v1::GetIssuingCaResponse, DecideError> {
    let stored = txn.reads.issuing_ca()?;
    let state = match (stored.key.is_empty(), stored.chain_pem.is_empty()) {
        (false, _) => CaState::Active,
        (true, false) => CaState::Retired,
        (true, true) => CaState::Absent,
    };
    let chain = IssuingChain::parse(&stored.chain_pem);
    Ok(v1::GetIssuingCaResponse {
        state: state.as_str().to_owned(),
        has_pending_key: !stored.pending_key.is_empty(),
        not_after_ms: chain.map_or(0, |chain| unix_ms(*chain.validity().end())),
        chain_pem: stored.chain_pem,
        client_lifetime_seconds: stored.client_lifetime_seconds,
        node_lifetime_seconds: stored.node_lifetime_seconds,
        changed_ms: stored.changed_ms,
        enrolment: stored.enrolment,
        offers_enrolment_rule: txn.reads.has(Feature::EnrolmentRule)?,
        requires_marks: stored.marks_since_ms != 0,
        tokens: stored.tokens,
    })
}
