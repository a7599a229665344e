//! A *consent* is the part of a principal in something that takes effect later: an approval, or the
//! creation of an enrolment token.
//!
//! The later use asks whether the principal could still give the consent. The principal, its roles
//! and the settings are those of now. The time, the address and the second factor are those of the
//! original request, so a token from working hours still works at night.

use conclave_audit::parameters::{REPLACED_PERSON, SUCCESSOR};
use conclave_pki::lineage::Lineage;
use conclave_proto::{Feature, audit, record};

use super::check::{Check, evaluate_all};
use super::evaluation::Evaluation;
use super::subject::Subject;
use crate::engine::audit_fields::AuditFields;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::access::{APPROVERS_MAX, BuiltInRole};
use crate::model::action::Action;

/// Why a consent no longer counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lapse {
    PrincipalRemoved,
    /// The principal is suspended, or has been since.
    Suspended,
    CertificateRevoked,
    /// A recovery may have undone the use of the consent, or its withdrawal.
    Recovered,
    Denied,
}

/// The request that a principal has made.
pub(crate) struct Act<'a> {
    pub(crate) fields: AuditFields<'a>,
    /// The approvals of the request that still count.
    pub(crate) approvals: u32,
    /// A Unix time no later than the request, for a consent without circumstances.
    pub(crate) not_before_ms: u64,
}

/// Who can be the second person of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecondPerson {
    /// Somebody of the requester's account.
    Colleague,
    /// For a successor: a marked operator of the first account.
    DomainOperator,
}

impl SecondPerson {
    /// Of the request with this action and these parameters.
    pub(crate) fn of(action: &str, parameters: &[audit::Pair]) -> Self {
        let is_for_successor = action == Action::CreateEnrolmentToken.name()
            && parameters.iter().any(|pair| pair.name == SUCCESSOR);
        if is_for_successor { Self::DomainOperator } else { Self::Colleague }
    }
}

/// Whether the request with these parameters gives `principal` a new key. Its old credential may be in
/// the hands of an attacker, so it has no say.
pub(crate) fn is_replaced_by(principal: &str, parameters: &[audit::Pair]) -> bool {
    parameters.iter().any(|pair| pair.name == REPLACED_PERSON && pair.value == principal)
}

/// The approvals of a request that count now.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) consents: Vec<record::Consent>,
    /// How many come from the approvers in the access settings.
    pub(crate) of_approvers: u32,
    /// Whether one comes from a [`SecondPerson`].
    pub(crate) has_second_person: bool,
    /// Whether the terms require marks, and the requester has none. An approver could then be behind
    /// the request, so the requester does not count as a person.
    pub(crate) lacks_first_person: bool,
}

impl Tally {
    /// The fewest approvers who, with the requester, are certainly two people.
    pub(crate) fn approvers_min(&self) -> u32 {
        1 + u32::from(self.lacks_first_person)
    }

    /// The number of approvals that policies see.
    pub(crate) fn for_policies(&self) -> u32 {
        if self.of_approvers < self.approvers_min() { 0 } else { self.of_approvers }
    }
}

/// The consent that the caller gives with the present request.
pub(crate) fn own_consent(txn: &mut TxnBuilder<'_>) -> Result<record::Consent, Abort> {
    let principal = txn.reads.any_principal(&txn.caller.principal)?;
    let circumstances = record::Circumstances {
        time_ms: txn.now_ms,
        source_address: txn.caller.source_address.clone(),
        node_region: txn.entry.region.clone(),
        mfa_age_seconds: Subject::read(txn)?.and_then(|subject| subject.mfa_age_seconds),
        theft_ms: txn.reads.theft_ms()?,
        replaced_ms: txn.reads.replaced_ms(&txn.caller.principal)?,
        suspension_changes: principal.map_or(0, |it| it.suspension_changes),
    };
    Ok(record::Consent {
        principal: txn.caller.principal.clone(),
        certificate_serial: txn.caller.certificate_serial.clone(),
        circumstances: Some(circumstances),
    })
}

/// Checks a consent again. Returns the principal's present roles if the consent still counts.
pub(crate) fn recheck(
    txn: &mut TxnBuilder<'_>,
    consent: &record::Consent,
    act: Act<'_>,
) -> Result<Result<Vec<String>, Lapse>, Abort> {
    let Some(mut subject) = Subject::read_other(txn, &consent.principal)? else {
        return Ok(Err(Lapse::PrincipalRemoved));
    };
    let suspension_changes = consent.circumstances.as_ref().map_or(0, |it| it.suspension_changes);
    if suspension_changes != subject.principal.suspension_changes
        || subject.principal.is_stopped(txn.now_ms)
    {
        return Ok(Err(Lapse::Suspended));
    }
    let replaced_ms = consent.circumstances.as_ref().map_or(0, |known| known.replaced_ms);
    if replaced_ms != subject.principal.replaced_ms || is_revoked(txn, consent)? {
        return Ok(Err(Lapse::CertificateRevoked));
    }
    let theft_ms = txn.reads.theft_ms()?;
    let circumstances = match &consent.circumstances {
        Some(known) if known.theft_ms == theft_ms => known.clone(),
        // Version 0.3 has stored no circumstances. Its check of the second factor stands.
        None if theft_ms <= act.not_before_ms => record::Circumstances {
            time_ms: act.not_before_ms,
            source_address: txn.caller.source_address.clone(),
            node_region: txn.entry.region.clone(),
            mfa_age_seconds: Some(0),
            theft_ms,
            replaced_ms,
            suspension_changes,
        },
        _ => return Ok(Err(Lapse::Recovered)),
    };
    subject.mfa_age_seconds = circumstances.mfa_age_seconds;
    let action = act.fields.action();
    let original = audit::Entry {
        time_ms: circumstances.time_ms,
        principal: consent.principal.clone(),
        source_address: circumstances.source_address,
        region: circumstances.node_region,
        action: action.name().to_owned(),
        parameters: act.fields.parameters,
        ..Default::default()
    };
    let checks = Check::resolve_all(txn, &subject, action, act.fields.targets.required)?;
    // Policies read the facts of a request from its audit entry.
    let present = std::mem::replace(&mut txn.entry, original);
    let evaluations = evaluate_all(txn, &subject, &checks, act.approvals);
    txn.entry = present;
    let is_allowed = evaluations?.iter().all(Evaluation::is_allowed);
    Ok(if is_allowed { Ok(subject.role_names) } else { Err(Lapse::Denied) })
}

/// Counts the approvals of a request of `requester`, with its action and parameters. For `not_before_ms`, see [`Act`].
pub(crate) fn tally(
    txn: &mut TxnBuilder<'_>,
    requester: &str,
    (action, parameters): (&str, &[audit::Pair]),
    consents: Vec<record::Consent>,
    not_before_ms: u64,
) -> Result<Tally, Abort> {
    let second_person = SecondPerson::of(action, parameters);
    let settings = txn.reads.settings()?;
    let accounts = txn.reads.unguarded_accounts()?;
    let requires_marks = txn.reads.requires_marks()?;
    let lacks_first_person = requires_marks && !txn.reads.is_marked(requester)?;
    let mut tally = Tally { lacks_first_person, ..Tally::default() };
    for consent in consents.into_iter().filter(|it| it.principal != requester) {
        if is_replaced_by(&consent.principal, parameters)
            || requires_marks && !txn.reads.is_marked(&consent.principal)?
        {
            continue;
        }
        let fields = AuditFields::new(Action::Approve, txn.domain);
        // If the approval itself has needed approvals, its request has used them up.
        let act = Act { fields, approvals: APPROVERS_MAX as u32, not_before_ms };
        let Ok(roles) = recheck(txn, &consent, act)? else { continue };
        let is_approver = settings.is_approver(&consent.principal);
        let account = accounts.account_of_name(&consent.principal);
        let is_second_person = match second_person {
            SecondPerson::Colleague => {
                (requires_marks || BuiltInRole::has_administrator(&roles))
                    && account == accounts.account_of_name(requester)
            }
            SecondPerson::DomainOperator => {
                requires_marks && account.is_first() && BuiltInRole::Operator.is_in(&roles)
            }
        };
        if is_approver || is_second_person {
            tally.of_approvers += u32::from(is_approver);
            tally.has_second_person |= is_second_person && !lacks_first_person;
            tally.consents.push(consent);
        }
    }
    Ok(tally)
}

fn is_revoked(txn: &mut TxnBuilder<'_>, consent: &record::Consent) -> Result<bool, Abort> {
    if !txn.reads.has(Feature::Certificates)? {
        return Ok(false);
    }
    let serial = &consent.certificate_serial;
    let lineage = Lineage::new(&format!("client/{}", consent.principal), serial);
    Ok(txn.reads.family(&lineage)?.is_some_and(|family| family.is_revoked(&lineage, serial)))
}
