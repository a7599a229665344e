//! Whether an enrolment token still stands. A token is no better than its creator and its approvers
//! are at the time of its use.

use conclave_audit::parameters::{
    EXTENDS, MACHINES, PERSON_KEY, REPLACED_PERSON, REPLACES, ROLES, SUCCESSOR,
};
use conclave_crypto::sha256;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::record;

use crate::engine::authorize::consent::{Act, Lapse, recheck, tally};
use crate::model::access::{APPROVERS_MAX, EnrolmentRule, TokenKind};
use crate::model::certificate_family::BACKDATED_MS;
use crate::operations::prelude::*;

/// Why an unused token does not enrol.
#[derive(Debug, Clone, Copy)]
pub(super) enum TokenFault {
    Ended(&'static str),
    /// The token works again if the rights come back.
    Suspended(&'static str),
}

impl From<TokenFault> for CertificateRefusal {
    fn from(fault: TokenFault) -> Self {
        match fault {
            TokenFault::Ended(cause) => Self::TokenVoid(cause),
            TokenFault::Suspended(cause) => Self::TokenSuspended(cause),
        }
    }
}

/// Describes the creation of a token. The token creates a principal, a replacement also
/// revokes certificates, and a person's gives a mark, so the rules for these actions apply too.
pub(super) fn describe_creation(
    audit: &mut AuditFields<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) {
    let record::EnrolmentTerms { roles, person_key_sha256, .. } = terms;
    audit.add_principal(name);
    audit.require_action(Action::CreatePrincipal.policy_name(), Target::Principal(name.to_owned()));
    audit.put(ROLES, &roles.join(","));
    if !person_key_sha256.is_empty() {
        audit.require_action(
            Action::SetPrincipalMark.policy_name(),
            Target::Principal(name.to_owned()),
        );
        audit.put(PERSON_KEY, &hex::encode(person_key_sha256));
    }
    if terms.is_for_successor {
        audit.put(SUCCESSOR, "true");
    }
    if let Some(machines) = &terms.machines {
        audit.put(MACHINES, &machines.max.to_string());
        if machines.extends {
            audit.put(EXTENDS, "true");
        }
    }
    if terms.replacement.is_some() {
        let target = Target::Principal(name.to_owned());
        audit.require_action(Action::RevokeCertificate.policy_name(), target);
        audit.put(REPLACES, "true");
    }
    if replaces_person(terms) {
        audit.put(REPLACED_PERSON, name);
    }
}

/// The kinds that the CA's terms must allow. None for a token that every issuing CA makes.
pub(super) fn kinds_of(terms: &record::EnrolmentTerms) -> impl Iterator<Item = TokenKind> {
    TokenKind::ALL.into_iter().filter(move |kind| match kind {
        TokenKind::FirstOperators => terms.is_for_first_operator,
        TokenKind::Machines => terms.machines.is_some(),
        TokenKind::Replacements => replaces_person(terms),
        TokenKind::Successors => terms.is_for_successor,
    })
}

/// Whether the token binds the name of a marked person to a new key.
pub(super) fn replaces_person(terms: &record::EnrolmentTerms) -> bool {
    terms.replacement.is_some() && !terms.person_key_sha256.is_empty()
}

/// Whether the token needs a second person under either rule for enrolment.
pub(super) fn is_never_for_one_person(terms: &record::EnrolmentTerms) -> bool {
    terms.replacement.is_some() || terms.machines.is_some() || !terms.person_key_sha256.is_empty()
}

/// The number of approvals that count for the token of `entry`, or why it does not enrol.
pub(super) fn check_standing(
    txn: &mut TxnBuilder<'_>,
    entry: &record::CertificateEntry,
    terms: &record::EnrolmentTerms,
) -> Result<Result<u32, TokenFault>, Abort> {
    let accounts = txn.reads.unguarded_accounts()?;
    if !terms.is_for_first_operator
        && accounts.account_of_name(&entry.name) != accounts.account_of_name(&terms.creator)
    {
        return Ok(Err(TokenFault::Ended("its name now belongs to another account")));
    }
    let ca = txn.reads.issuing_ca()?;
    if let Some(cause) = find_end_by_ca(&ca, terms) {
        return Ok(Err(TokenFault::Ended(cause)));
    }
    let not_before_ms = entry.not_before_ms + BACKDATED_MS;
    let mut fields = AuditFields::new(Action::CreateEnrolmentToken, txn.domain);
    describe_creation(&mut fields, &entry.name, terms);
    let request = (fields.action().name(), &fields.parameters[..]);
    let approved = tally(txn, &terms.creator, request, terms.approvers.clone(), not_before_ms)?;
    // Version 0.3 has stored no approvers, and has checked their number itself.
    let is_recorded = terms.circumstances.is_some();
    let approvals = if is_recorded { approved.for_policies() } else { APPROVERS_MAX as u32 };
    let needs_second_person =
        is_never_for_one_person(terms) || ca.enrolment == EnrolmentRule::TwoPerson.name();
    let fault = match recheck(txn, &creator(terms), Act { fields, approvals, not_before_ms })? {
        Err(Lapse::PrincipalRemoved) => TokenFault::Ended("its creator was removed"),
        Err(Lapse::Suspended) => TokenFault::Ended("its creator was suspended"),
        Err(Lapse::CertificateRevoked) => {
            TokenFault::Ended("the certificate of its creator is revoked")
        }
        Err(Lapse::Recovered) => {
            TokenFault::Ended("the domain was recovered, or a stolen node was removed")
        }
        Err(Lapse::Denied) => {
            TokenFault::Suspended("the rights of its creator, or its approvals, no longer suffice")
        }
        Ok(_) if needs_second_person && approved.lacks_first_person => {
            TokenFault::Suspended("its creator lacks the mark of a person")
        }
        Ok(_) if needs_second_person && !approved.has_second_person => {
            TokenFault::Suspended("the approval of its second person no longer counts")
        }
        Ok(_) if kinds_of(terms).any(|kind| !kind.is_in(&ca.tokens)) => {
            TokenFault::Suspended("the terms of the issuing CA no longer allow its kind")
        }
        Ok(_) => return Ok(Ok(approvals)),
    };
    Ok(Err(fault))
}

/// The principals behind a token, for the record of the new principal and for listings.
pub(super) fn enrolment_of(terms: &record::EnrolmentTerms) -> record::Enrolment {
    let plain = |consent| record::Consent { circumstances: None, ..consent };
    record::Enrolment {
        creator: Some(plain(creator(terms))),
        approvers: terms.approvers.iter().cloned().map(plain).collect(),
        is_bound: !terms.person_key_sha256.is_empty(),
        ..Default::default()
    }
}

/// A token ends with its CA, because the node that has made the token's key may have been stolen.
fn find_end_by_ca(ca: &record::IssuingCa, terms: &record::EnrolmentTerms) -> Option<&'static str> {
    let chain = IssuingChain::parse(&ca.chain_pem);
    if ca.key.is_empty() {
        Some("the issuing CA was retired")
    } else if !chain.is_ok_and(|chain| terms.ca_key_sha256 == sha256(&[chain.public_key()])) {
        Some("the issuing CA was replaced")
    } else if terms.token_epoch != ca.token_epoch {
        Some("enrolment now needs two people")
    } else {
        None
    }
}

fn creator(terms: &record::EnrolmentTerms) -> record::Consent {
    record::Consent {
        principal: terms.creator.clone(),
        certificate_serial: terms.creator_serial.clone(),
        circumstances: terms.circumstances.clone(),
    }
}
