//! CreateEnrolmentToken: makes the credential with which one principal gets a certificate.
//!
//! The token is a client certificate that nodes accept only for EnrolClient. So a new client needs
//! no listener without mutual TLS. The domain generates the key of the token, because approvers
//! approve the exact request, which the caller must be able to send again.
//!
//! A token does not fit into an idempotency record. Instead, its key and its serial derive from the
//! CA's key, the request and the creator's certificate, so a retry makes the same token again.

#![expect(clippy::disallowed_methods, reason = "returns the key of an enrolment token")]

use conclave_audit::parameters::LIFETIME_SECONDS;
use conclave_crypto::Key;
use conclave_proto::record;

use super::common::{ActiveCa, own_certificate, read_family, record_issuance};
use super::first_operators::derive_operator_seed;
use super::machines::MACHINES_MAX;
use super::people::require_kind;
use super::successor::{require_last_person, review_departures};
use super::token_name::{
    require_new_name, require_replaceable, require_replaceable_person, require_service,
};
use super::token_seed::{LIFETIME_SECONDS_MAX, TokenSeed, with_origin};
use super::token_terms::{
    check_standing, describe_creation, is_never_for_one_person, kinds_of, replaces_person,
};
use crate::engine::request::Delegation;
use crate::model::access::BuiltInRole;
use crate::model::certificate_family::{CertificateFamily, CertificateStatus, end_ms};
use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::entry_record_id;
use crate::model::refusal::bounds::{check_len, check_number};
use crate::operations::access::principals::common::check_roles_exist;
use crate::operations::prelude::*;

/// For this long, a retry gets the token again. Afterwards, a stolen certificate of the creator and
/// a request id from the audit log reveal no token.
const RETRY_MS: u64 = 15 * 60_000;
const LIFETIME_SECONDS_DEFAULT: u32 = 3_600;

#[derive(Debug)]
pub(crate) struct CreateEnrolmentToken {
    name: PrincipalName,
    roles: Roles,
    lifetime_seconds: u32,
    /// Only what the request says: no origin, and no state of an existing principal.
    terms: record::EnrolmentTerms,
}

impl CreateEnrolmentToken {
    pub(crate) fn parse(request: v1::CreateEnrolmentTokenRequest) -> Result<Self, Refusal> {
        let lifetime_seconds = match request.lifetime_seconds {
            0 => LIFETIME_SECONDS_DEFAULT,
            seconds => seconds,
        };
        let number = lifetime_seconds.try_into().unwrap_or(i32::MAX);
        check_number("lifetimeSeconds", number, 1, LIFETIME_SECONDS_MAX)?;

        check_number("machines", request.machines.try_into().unwrap_or(i32::MAX), 0, MACHINES_MAX)?;
        if !request.person_key_sha256.is_empty() {
            check_len("personKeySha256", request.person_key_sha256.len(), 32, 32, " bytes")?;
        }
        let roles = Roles::parse(&request.roles)?;
        if let Some(conflict) = find_conflict(&request) {
            return Err(Refusal::unsupported(conflict));
        }
        let name = PrincipalName::parse(&request.name)?;
        if request.machines != 0
            && (!request.person_key_sha256.is_empty() || BuiltInRole::Operator.is_in(roles.names()))
        {
            let cause = "an operator or a marked person must be one person";
            return Err(MarkRefusal::NotService { name: request.name, cause }.into());
        }
        let machines = record::Machines {
            max: request.machines,
            extends: request.extend,
            ..Default::default()
        };
        let terms = record::EnrolmentTerms {
            roles: roles.names().to_vec(),
            replacement: request.replace.then(Default::default),
            person_key_sha256: request.person_key_sha256,
            machines: (machines.max != 0).then_some(machines),
            is_for_successor: request.successor,
            ..Default::default()
        };
        Ok(Self { name, roles, lifetime_seconds, terms })
    }
}

fn find_conflict(request: &v1::CreateEnrolmentTokenRequest) -> Option<&'static str> {
    let is_for_person = !request.person_key_sha256.is_empty();
    let is_for_machines = request.machines != 0;
    if request.extend && (request.replace || !is_for_machines) {
        Some("`extend` with `replace` or without `machines`")
    } else if request.successor && !is_for_person {
        Some("A successor's token without the fingerprint of a key")
    } else {
        None
    }
}

impl Operation for CreateEnrolmentToken {
    fn action(&self) -> Action {
        Action::CreateEnrolmentToken
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_creation(audit, self.name.as_str(), &self.terms);
        audit.put(LIFETIME_SECONDS, &self.lifetime_seconds.to_string());
    }

    fn is_for_two_people(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn is_never_for_one_person(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(is_never_for_one_person(&self.terms))
    }

    fn delegation(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<Delegation>, DecideError> {
        if self.terms.is_for_successor { review_departures(txn) } else { Ok(None) }
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        own_certificate(txn)?;
        ActiveCa::read(txn)?;
        self.check_name(txn).map(drop)
    }

    fn approvals_of_first_attempt(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<u32>, Abort> {
        let seed = self.derive_seed(txn)?;
        Ok(match find_attempt(txn, &seed)? {
            Attempt::Retry { approvals, .. } => Some(approvals),
            Attempt::First | Attempt::Late => None,
        })
    }
}

impl ReadOperation for CreateEnrolmentToken {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        own_certificate(txn)?;
        let ca = ActiveCa::read(txn)?;
        let mut seed = self.derive_seed(txn)?;
        let attempt = find_attempt(txn, &seed)?;
        let (key, issued) = if let Attempt::Retry { first_ms, .. } = attempt {
            let lifetime = match self.is_for_first_operator(txn)? {
                true => LIFETIME_SECONDS_MAX,
                false => self.check_name(txn).map(|_| self.lifetime_seconds)?,
            };
            let (key, issued) = seed.sign(txn, &ca, first_ms, lifetime)?;
            // The CA may have got another certificate since the first attempt.
            if read_family(txn, &seed.lineage)?.status(&issued.identity) != CertificateStatus::Token
            {
                return Err(Refusal::Conflict.into());
            }
            txn.add_parameter("RepeatedSerial", issued.identity.serial().to_owned());
            txn.add_affected_account(txn.reads.unguarded_account_of(self.name.as_str())?);
            (key, issued)
        } else {
            let terms = self.check_name(txn)?;
            if let Attempt::Late = attempt {
                seed = TokenSeed::new(self.name.as_str(), Key::generate(txn.entropy));
            }
            let (key, issued) = seed.sign(txn, &ca, txn.now_ms, self.lifetime_seconds)?;
            let mut family = CertificateFamily::default();
            family.add(&issued.identity, None);
            let terms = with_origin(txn, &ca, terms)?;
            record_issuance(txn, &family, &issued.identity, Some(terms))?;
            (key, issued)
        };
        Ok(Response::CreateEnrolmentToken(v1::CreateEnrolmentTokenResponse {
            key_pem: key.to_pem().expose().to_owned(),
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}

impl CreateEnrolmentToken {
    /// Returns the terms, with the state of an existing principal.
    fn check_name(&self, txn: &mut TxnBuilder<'_>) -> Result<record::EnrolmentTerms, Abort> {
        let name = self.name.as_str();
        let mut terms = self.terms.clone();
        txn.require_own_name(name)?;
        for kind in kinds_of(&terms) {
            require_kind(txn, kind)?;
        }
        if replaces_person(&terms) {
            terms.replacement = Some(require_replaceable_person(txn, name, &terms.roles)?);
            if terms.is_for_successor {
                require_last_person(txn, name)?;
            }
        } else if terms.replacement.is_some() {
            terms.replacement = Some(require_replaceable(txn, name, &terms.roles)?);
        } else if let Some(machines) = terms.machines.as_mut().filter(|it| it.extends) {
            machines.service = Some(require_service(txn, name, &terms.roles)?);
        } else {
            if !terms.person_key_sha256.is_empty() && !txn.reads.requires_marks()? {
                return Err(MarkRefusal::NotInTerms.into());
            }
            if terms.is_for_successor {
                require_last_person(txn, name)?;
            }
            if terms.machines.is_some() && txn.reads.any_principal(name)?.is_some() {
                let cause = "it exists already; omit --role to add machines to it";
                return Err(MarkRefusal::NotService { name: name.to_owned(), cause }.into());
            }
            require_new_name(txn, name)?;
            check_roles_exist(txn, &self.roles)?;
            txn.require_room_for_principal()?;
        }
        Ok(terms)
    }

    /// Such a request makes no token, and can only fetch the one that CreateAccount has made.
    fn is_for_first_operator(&self, txn: &TxnBuilder<'_>) -> Result<bool, DecideError> {
        Ok(txn.account().is_first()
            && self.terms.roles == [BuiltInRole::Operator.name()]
            && kinds_of(&self.terms).next().is_none()
            && !txn.reads.unguarded_account_of(self.name.as_str())?.is_first())
    }

    fn derive_seed(&self, txn: &mut TxnBuilder<'_>) -> Result<TokenSeed, Abort> {
        let name = self.name.as_str();
        let terms = &self.terms;
        if self.is_for_first_operator(txn)? {
            return derive_operator_seed(txn, name, &terms.person_key_sha256);
        }
        let mut request = format!(
            "{} {name} {} {}{}",
            txn.caller.certificate_serial,
            self.lifetime_seconds,
            terms.roles.join(","),
            if terms.replacement.is_some() { " replace" } else { "" }
        );
        if !terms.person_key_sha256.is_empty() {
            request += &format!(" person {}", hex::encode(&terms.person_key_sha256));
        }
        if let Some(machines) = &terms.machines {
            request += &format!(" machines {} {}", machines.max, machines.extends);
        }
        if terms.is_for_successor {
            request += " successor";
        }
        TokenSeed::derive(txn, name, &[&txn.idempotency_key(), request.as_bytes()])
    }
}

#[derive(Clone, Copy)]
enum Attempt {
    First,
    /// The token of the first attempt is young and open.
    Retry {
        first_ms: u64,
        approvals: u32,
    },
    /// The token of the first attempt is old, used or ended. The request counts as a new one.
    Late,
}

fn find_attempt(txn: &mut TxnBuilder<'_>, seed: &TokenSeed) -> Result<Attempt, Abort> {
    if !txn.reads.has(Feature::Certificates)? {
        return Ok(Attempt::First);
    }
    let family = read_family(txn, &seed.lineage)?;
    if family.members().is_empty() {
        return Ok(Attempt::First);
    }
    let entry = txn.reads.unguarded_certificate_entry(entry_record_id(&seed.lineage))?;
    let entry = entry.unwrap_or_default();
    let Some(terms) = entry.token.as_ref().filter(|it| it.enrolled_key_sha256.is_empty()) else {
        return Ok(Attempt::Late);
    };
    let first_ms = terms.circumstances.as_ref().map_or(0, |it| it.time_ms);
    // The token of a first operator is useless without that person's key.
    let is_over = entry.not_after_ms < txn.now_ms
        || !terms.is_for_first_operator && first_ms + RETRY_MS < txn.now_ms;
    if is_over || family.is_revoked(&seed.lineage, &entry.serial) {
        return Ok(Attempt::Late);
    }
    let standing = check_standing(txn, &entry, terms)?;
    Ok(standing.map_or(Attempt::Late, |approvals| Attempt::Retry { first_ms, approvals }))
}
