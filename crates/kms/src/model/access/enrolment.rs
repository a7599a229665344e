//! The rule for enrolment, which k operators choose for the issuing CA.

use std::ops::RangeInclusive;

use conclave_input::time::DAY_SECS;
use conclave_proto::{Feature, record, seal, v1};
use conclave_seal::approval::Action;

use crate::model::refusal::bounds::truncated;
use crate::model::refusal::invalid::Invalid;

/// The lifetimes of issued certificates. The longest is the limit of browsers and of Apple's TLS stack.
pub const LIFETIME_SECONDS: RangeInclusive<u32> = 10..=398 * DAY_SECS;
/// A renewal at half of this time leaves two weeks for a repair, and for the restore of a backup.
pub const CLIENT_LIFETIME_SECONDS_DEFAULT: u32 = 30 * DAY_SECS;
/// The most people in one set of terms. Each takes a guard and a write of one transaction.
pub const PEOPLE_MAX: usize = 20;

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

/// A kind of enrolment token that exists only if the terms of the issuing CA name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// Two people of the first account enrol the operators of an account that they create.
    FirstOperators,
    /// One token enrols several machines of a service.
    Machines,
    /// Two people bind the name of a marked colleague to a new key.
    Replacements,
    /// The last person of a further account enrols another, with an operator of the first account.
    Successors,
}

impl TokenKind {
    /// All kinds, sorted by name.
    pub const ALL: [Self; 4] =
        [Self::FirstOperators, Self::Machines, Self::Replacements, Self::Successors];
    /// The only name in terms that withdraw all kinds. An empty list keeps the earlier ones.
    pub const NONE: &'static str = "none";

    /// The name in requests, approvals and records.
    pub const fn name(self) -> &'static str {
        match self {
            Self::FirstOperators => "first-operators",
            Self::Machines => "machines",
            Self::Replacements => "replacements",
            Self::Successors => "successors",
        }
    }

    /// What a domain needs for tokens of this kind.
    pub const fn feature(self) -> Feature {
        match self {
            Self::FirstOperators | Self::Machines | Self::Successors => Feature::TokenKinds,
            Self::Replacements => Feature::ReplacedPeople,
        }
    }

    /// Whether the list of some terms has this kind.
    pub fn is_in(self, names: &[String]) -> bool {
        names.iter().any(|name| name == self.name())
    }

    /// Returns the list as the operators sign it.
    ///
    /// # Errors
    /// If a name is unknown, or stands beside [`Self::NONE`].
    pub fn parse_list(mut names: Vec<String>) -> Result<Vec<String>, Invalid> {
        names.sort();
        names.dedup();
        let known = Self::ALL.map(Self::name);
        match names.iter().find(|name| !known.contains(&name.as_str())) {
            Some(name) if names != [Self::NONE] => {
                let all = format!("{}, or only {}", known.join(", "), Self::NONE);
                Err(Invalid::UnknownEnumValue { field: "tokens", value: truncated(name), all })
            }
            _ => Ok(names),
        }
    }
}

/// The audit parameter for the keys of people. Their order does not matter to an approver.
pub fn join_fingerprints(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let mut fingerprints: Vec<_> = keys.into_iter().map(hex::encode).collect();
    fingerprints.sort();
    fingerprints.join(",")
}

/// The action that operators sign to enable an issuing CA on these terms.
pub fn enable_ca_action(terms: seal::EnableIssuingCa) -> Action {
    match terms.enrolment.is_empty() {
        _ if !terms.tokens.is_empty() => Action::EnableIssuingCaWithTokens(terms),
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
        extended_by: enrolment.extended_by.iter().map(info).collect(),
    }
}
