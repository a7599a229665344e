//! The findings with which the report begins.

use std::collections::{BTreeMap, VecDeque};

use conclave_audit::action::{AuditAction, Class};
use conclave_audit::parameters::{
    COMPROMISED, EFFECT, KEYS_URL, REPLACED_PERSON, REPLACES, REPLICA_REGION, ROLES, SUCCESSOR,
    Step, TOKEN_APPROVERS, TOKEN_CREATOR, TRUST_RULE, TWO_PERSON_ENROLMENT, parameter,
};
use conclave_kms::identity::TrustRule;
use conclave_proto::audit::{Entry, Outcome};
use serde::Serialize;

use super::html::title;
use crate::table::Table;
use crate::text::{key_id, utc};

/// The chapters have the other cases of a finding.
const EXAMPLES_MAX: usize = 10;

/// The kind of a finding, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "`Concern::describe` explains the variants")]
pub enum Concern {
    Successor,
    Incomplete,
    UnknownAction,
    ResidencyViolated,
    StolenNode,
    NoRestart,
    Recovery,
    Suspension,
    SuspendedPrincipal,
    OnePersonEnrolment,
    OnePersonCa,
    OnePersonTrusts,
    FollowedIssuer,
    OwnRoles,
    TemporaryRole,
    Revocation,
    ApprovedCertificate,
    ReplacedPerson,
    ReplacedCredentials,
    MaterialOutside,
    KeyDeletion,
    UnusualUse,
    UnfinishedProcedure,
    ResidencyIncomplete,
    NoBackup,
    FailedBackup,
    FailedDrill,
}

impl Concern {
    /// The finding for people, and the chapter with the details.
    fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Successor => {
                ("The last person of an account has enrolled a successor", title::CHANGES)
            }
            Self::Incomplete => ("The report is incomplete", title::LOG),
            Self::UnknownAction => ("This version does not know an action", title::CHANGES),
            Self::ResidencyViolated => ("Keys were outside their regions", title::RESIDENCY),
            Self::StolenNode => ("A node was declared stolen", title::CUSTODY),
            Self::NoRestart => ("The cluster may not open after a restart", title::BACKUPS),
            Self::Recovery => ("A recovery or a restore may have undone changes", title::CUSTODY),
            Self::Suspension => ("An account was suspended", title::CHANGES),
            Self::SuspendedPrincipal => ("A principal was suspended", title::CHANGES),
            Self::OnePersonEnrolment => ("One person has enrolled a principal", title::CHANGES),
            Self::OnePersonCa => {
                ("The issuing CA was enabled for enrolments by one person", title::CHANGES)
            }
            Self::OnePersonTrusts => {
                ("An issuer's terms let one person add trusts", title::CHANGES)
            }
            Self::FollowedIssuer => {
                ("An issuer may change its keys without the operators' approval", title::CHANGES)
            }
            Self::OwnRoles => ("A principal has set its own roles", title::CHANGES),
            Self::TemporaryRole => ("A principal has taken a temporary role", title::CHANGES),
            Self::Revocation => ("A certificate was revoked", title::CHANGES),
            Self::ApprovedCertificate => {
                ("The share holders have given a principal a further certificate", title::CHANGES)
            }
            Self::ReplacedPerson => {
                ("Two people have bound a colleague's name to a new key", title::CHANGES)
            }
            Self::ReplacedCredentials => {
                ("A token has replaced a principal's credentials", title::CHANGES)
            }
            Self::MaterialOutside => ("Key material was imported or replicated", title::CUSTODY),
            Self::KeyDeletion => {
                ("A key was scheduled for deletion, or has lost its material", title::KEYS)
            }
            Self::UnusualUse => ("Keys were used in an unusual way", title::UNUSUAL),
            Self::UnfinishedProcedure => {
                ("A failed procedure may have changed the cluster", title::CUSTODY)
            }
            Self::ResidencyIncomplete => {
                ("The log cannot show every place of the keys", title::RESIDENCY)
            }
            Self::NoBackup => ("The period has no verified backup", title::BACKUPS),
            Self::FailedBackup => ("A backup has failed", title::BACKUPS),
            Self::FailedDrill => ("A drill has not succeeded", title::DRILLS),
        }
    }

    /// The finding that a single entry causes.
    fn of(entry: &Entry) -> Option<Self> {
        use AuditAction as A;
        if entry.outcome() != Outcome::Success {
            let is_custody =
                matches!(Class::of(&entry.action), Class::ChangesCustody | Class::ReplacesState);
            return parameter(entry, EFFECT)
                .filter(|_| is_custody)
                .map(|_| Self::UnfinishedProcedure);
        }
        let Some(action) = AuditAction::of(entry) else { return Some(Self::UnknownAction) };
        let is_about_caller =
            |name: &String| name.strip_prefix("principal/") == Some(&entry.principal);
        Some(match action {
            _ if parameter(entry, COMPROMISED) == Some("true") => Self::StolenNode,
            A::RecoverDomain if Step::of(entry) == Some(Step::Commit) => Self::Recovery,
            A::EnrolClient if parameter(entry, SUCCESSOR).is_some() => Self::Successor,
            A::EnrolClient if replaces_person(entry) => Self::ReplacedPerson,
            A::EnrolClient if parameter(entry, REPLACES).is_some() => Self::ReplacedCredentials,
            // The repetition of an enrolment has no roles, and creates no principal.
            A::EnrolClient
                if parameter(entry, ROLES).is_some()
                    && parameter(entry, TOKEN_APPROVERS).is_none_or(str::is_empty) =>
            {
                Self::OnePersonEnrolment
            }
            // Only a principal's certificate has roles, and a retry has no `Serial`.
            A::IssueCertificate
                if parameter(entry, ROLES).is_some() && parameter(entry, "Serial").is_some() =>
            {
                Self::ApprovedCertificate
            }
            A::EnableIssuingCa if parameter(entry, TWO_PERSON_ENROLMENT) != Some("true") => {
                Self::OnePersonCa
            }
            A::PutIssuer if parameter(entry, TRUST_RULE) == Some(TrustRule::OnePerson.name()) => {
                Self::OnePersonTrusts
            }
            A::PutIssuer if parameter(entry, KEYS_URL).is_some() => Self::FollowedIssuer,
            A::SetPrincipalRoles if entry.resources.iter().any(is_about_caller) => Self::OwnRoles,
            A::RequestRole => Self::TemporaryRole,
            A::SuspendAccount => Self::Suspension,
            A::SuspendPrincipal => Self::SuspendedPrincipal,
            A::RevokeCertificate => Self::Revocation,
            A::ImportKeyMaterial | A::ImportTransitKey | A::ReplicateKey => Self::MaterialOutside,
            A::ScheduleKeyDeletion
            | A::DestroyKey
            | A::DeleteImportedKeyMaterial
            | A::DeleteExpiredKeyMaterial => Self::KeyDeletion,
            _ => return None,
        })
    }
}

/// All cases of a concern.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The finding, for programs.
    pub kind: Concern,
    /// The finding, for people.
    pub message: &'static str,
    /// The number of cases.
    pub count: u64,
    /// The newest cases, newest first.
    pub examples: VecDeque<String>,
    /// The title of the chapter with the cases. If they are in several, that of the first example.
    pub chapter: &'static str,
}

impl Finding {
    /// The findings for people.
    pub fn to_table(findings: &[Self]) -> Table {
        let rows = findings.iter().map(|it| {
            let mut examples = Vec::from(it.examples.clone());
            let more = it.count - examples.len() as u64;
            examples.extend((more > 0).then(|| format!("and {more} more")));
            [
                it.message.to_owned(),
                it.count.to_string(),
                examples.join("; "),
                it.chapter.to_owned(),
            ]
        });
        Table::new("Needs attention", ["FINDING", "CASES", "NEWEST", "CHAPTER"], rows).with_notes(&[
            "Fixed rules select these findings. A finding can be harmless, and the rules do not replace a review of the chapters.",
        ])
    }
}

/// A fold over the whole log.
#[derive(Clone, Default)]
pub(super) struct Attention {
    findings: BTreeMap<Concern, Finding>,
    /// The entry from before the period that has enabled a CA for one person, until the CA ends.
    earlier_ca: Option<String>,
}

impl Attention {
    pub(super) fn add_entry(&mut self, index: u64, entry: &Entry, is_in_period: bool) {
        let concern = Concern::of(entry);
        if is_in_period {
            if let Some(concern) = concern {
                self.add(concern, describe_entry(index, entry));
            }
            if concern == Some(Concern::Successor) && replaces_person(entry) {
                self.add(Concern::ReplacedPerson, describe_entry(index, entry));
            }
        } else if concern == Some(Concern::OnePersonCa) {
            self.earlier_ca = Some(describe_entry(index, entry));
        } else if entry.outcome() == Outcome::Success
            && let Some(AuditAction::EnableIssuingCa | AuditAction::RetireIssuingCa) =
                AuditAction::of(entry)
        {
            self.earlier_ca = None;
        }
    }

    /// Adds a case that is newer than the other cases of its concern.
    pub(super) fn add(&mut self, kind: Concern, example: String) {
        self.add_in(kind.describe().1, kind, example);
    }

    /// Like [`Self::add`], for a case whose details are in `chapter`.
    pub(super) fn add_in(&mut self, chapter: &'static str, kind: Concern, example: String) {
        let (message, _) = kind.describe();
        let empty = Finding { kind, message, count: 0, examples: VecDeque::new(), chapter };
        let finding = self.findings.entry(kind).or_insert(empty);
        finding.chapter = chapter;
        finding.count += 1;
        finding.examples.push_front(example);
        finding.examples.truncate(EXAMPLES_MAX);
    }

    pub(super) fn finish(mut self) -> Vec<Finding> {
        if let Some(example) = self.earlier_ca.take()
            && !self.findings.contains_key(&Concern::OnePersonCa)
        {
            self.add(Concern::OnePersonCa, example);
        }
        self.findings.into_values().collect()
    }
}

fn replaces_person(entry: &Entry) -> bool {
    parameter(entry, REPLACED_PERSON).is_some()
}

fn describe_entry(index: u64, entry: &Entry) -> String {
    let mut words = vec![entry.action.as_str()];
    words.extend(entry.resources.iter().map(|name| key_id(name)));
    for (word, name) in [("with the roles", ROLES), ("to", REPLICA_REGION)] {
        if let Some(value) = parameter(entry, name).filter(|it| !it.is_empty()) {
            words.extend([word, value]);
        }
    }
    // The caller of an enrolment is the new principal.
    words.extend(["by", parameter(entry, TOKEN_CREATOR).unwrap_or(&entry.principal)]);
    if let Some(approvers) = parameter(entry, TOKEN_APPROVERS).filter(|_| replaces_person(entry)) {
        words.extend(["and", approvers]);
    }
    format!("{} at {} (entry {index})", words.join(" "), utc(entry.time_ms))
}
