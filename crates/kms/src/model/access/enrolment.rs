//! The rule for enrolment, which k operators choose for the issuing CA.

use conclave_proto::{record, seal, v1};
use conclave_seal::approval::Action;

/// Who must agree to a new credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnrolmentRule {
    /// An enrolment token needs only the approvals that policies and access settings require.
    OnePerson,
    /// An enrolment token also needs the approval of another operator or key administrator. So does
    /// a change to the mode `aws`, in which a key policy can give an operator the use of a key.
    TwoPerson,
}

impl EnrolmentRule {
    /// Both rules, the recommended one first.
    pub const ALL: [Self; 2] = [Self::TwoPerson, Self::OnePerson];

    /// The name in requests, approvals and records.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OnePerson => "one-person",
            Self::TwoPerson => "two-person",
        }
    }

    /// The inverse of [`Self::name`]. An empty text, which means "not chosen", gives `None` too.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rule| rule.name() == name)
    }
}

/// The action that operators sign to enable an issuing CA on these terms.
pub fn enable_ca_action(terms: seal::EnableIssuingCa) -> Action {
    match terms.enrolment.is_empty() {
        _ if !terms.people.is_empty() => Action::EnableIssuingCaWithPeople(terms),
        true => Action::EnableIssuingCa(terms),
        false => Action::EnableIssuingCaWithRule(terms),
    }
}

/// The action that operators sign to give `principal` the mark of a person.
pub fn mark_action(principal: &str) -> Action {
    Action::MarkPerson(seal::MarkPerson { principal: principal.to_owned() })
}

pub(crate) fn enrolment_info(enrolment: &record::Enrolment) -> v1::EnrolmentInfo {
    let info = |consent: &record::Consent| v1::ConsentInfo {
        principal: consent.principal.clone(),
        certificate_serial: consent.certificate_serial.clone(),
    };
    v1::EnrolmentInfo {
        creator: enrolment.creator.as_ref().map(info),
        approvers: enrolment.approvers.iter().map(info).collect(),
    }
}
