//! Decides whether a process may get the root key. The caller has authenticated the process by its
//! start code, and checks the operators' approvals against the time in the verdict.
//!
//! The rules prevent a second use of approvals and join tokens. For example, an attacker copies the
//! join token of n4, and presents the token after n4 has joined or has been removed. The attacker's
//! enrolment key derives from the token, and the roster already lists that key.

use conclave_proto::peer::NodeDescription;
use conclave_proto::record::{Admission, Admissions, Member};

use super::{ForeignRegion, Placement, Roster};
use crate::DomainId;

/// How long a `conclave node replace` may be retried.
const RETRY_WINDOW_MS: u64 = 15 * 60 * 1_000;

/// The state of the domain.
#[derive(Debug, Clone)]
pub struct AdmissionRecords {
    /// The first id of the domain.
    pub domain: DomainId,
    /// The present and the former members.
    pub roster: Roster,
    /// `None`: any region is allowed.
    pub placement: Option<Placement>,
    /// The unfinished admissions.
    pub admissions: Admissions,
    /// The log index up to which the records are applied.
    pub applied_index: u64,
}

/// A process that is to join.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionRequest<'a> {
    /// The process's own account of itself. Only the name, the region and the keys are proven.
    pub description: &'a NodeDescription,
    /// The address at which the process has answered.
    pub peer: &'a str,
    /// The public start key of the process.
    pub start_key: &'a [u8],
    /// Whether the process may take the place of the member of its name.
    pub replace: bool,
    /// Whether the caller has sent this request before.
    pub is_retry: bool,
    /// Whether the process asks by itself, with a join token.
    pub by_token: bool,
    /// Whether the member of the same name has proved to be open.
    pub is_member_open: bool,
}

/// The next step for an acceptable process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Commit an admission.
    Admit {
        /// The Unix time in milliseconds from which approvals count.
        approvals_since_ms: u64,
    },
    /// Continue an interrupted admission, with the same learner.
    Resume {
        /// The Unix time in milliseconds from which approvals count.
        approvals_since_ms: u64,
        /// The id from the earlier admission.
        raft_id: u64,
    },
    /// An earlier attempt has replaced the member.
    Done,
}

/// Why a process stays out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum Refusal {
    #[error(transparent)]
    Region(#[from] ForeignRegion),
    #[error("{0} is a member already; if it has lost its disk, use `conclave node replace`")]
    Member(String),
    #[error(
        "{0} still has its disk; to replace the node, stop it and empty its data directory first"
    )]
    HasDisk(String),
    #[error("{0} is open, and a join token replaces only a lost member")]
    MemberOpen(String),
    #[error(
        "{0} was a member before: empty its data directory, and take the old join token out of its configuration"
    )]
    UsedKey(String),
    #[error("{0} does not have the address {1}")]
    OtherAddress(String, String),
    #[error(
        "another process has used this join token of {0}: if {0} restarted, make a new token; if not, run `conclave node remove --compromised {0}`"
    )]
    OtherProcess(String),
    #[error("{0} belongs to another domain; stop it, empty its data directory, and add it again")]
    OtherDomain(String),
}

/// The part of [`check_admission`] that needs no call to the new node.
pub fn check_name(roster: &Roster, name: &str, replace: bool) -> Result<(), Refusal> {
    match roster.voter_named(name) {
        Some(_) if !replace => Err(Refusal::Member(name.to_owned())),
        _ => Ok(()),
    }
}

/// Decides on a process at the Unix time `now_ms`.
pub fn check_admission(
    records: &AdmissionRecords,
    request: &AdmissionRequest<'_>,
    now_ms: u64,
) -> Result<Verdict, Refusal> {
    let description = request.description;
    let name = || description.name.clone();
    check_name(&records.roster, &description.name, request.replace)?;
    if let Some(placement) = &records.placement {
        placement.check(&description.name, &description.region)?;
    }
    if let Some(member) = records.roster.voter_named(&description.name) {
        let is_same = member.raft_id == description.raft_id && has_same_disk(member, description);
        if is_same && request.is_retry && member.added_ms + RETRY_WINDOW_MS > now_ms {
            return Ok(Verdict::Done);
        }
        if !description.domain_id.is_empty() {
            return Err(Refusal::HasDisk(name()));
        }
        if request.by_token && request.is_member_open {
            return Err(Refusal::MemberOpen(name()));
        }
    }
    // The Raft id in the description proves nothing: an attacker with the token may claim to be the
    // member.
    if records.roster.has_removed_key(&description.enrolment_key)
        || records.roster.voters().iter().any(|member| has_same_disk(member, description))
    {
        return Err(Refusal::UsedKey(name()));
    }
    if request.by_token && description.peer != request.peer {
        return Err(Refusal::OtherAddress(name(), request.peer.to_owned()));
    }
    let approvals_since_ms = approvals_since_ms(records, request)?;
    if !description.domain_id.is_empty() && description.domain_id != records.domain.0 {
        return Err(Refusal::OtherDomain(name()));
    }
    let is_this = |admission| is_interrupted(admission, request, records.applied_index);
    Ok(match records.admissions.admissions.iter().any(is_this) {
        true => Verdict::Resume { approvals_since_ms, raft_id: description.raft_id },
        false => Verdict::Admit { approvals_since_ms },
    })
}

fn has_same_disk(member: &Member, description: &NodeDescription) -> bool {
    member.enrolment_key == description.enrolment_key
}

/// Approvals count since the last time that another process got the root key under this name.
fn approvals_since_ms(
    records: &AdmissionRecords,
    request: &AdmissionRequest<'_>,
) -> Result<u64, Refusal> {
    let NodeDescription { name, admission_key, .. } = request.description;
    let mut since_ms = records.roster.approvals_since_ms(name);
    for admission in &records.admissions.admissions {
        let Some(member) = admission.member.as_ref().filter(|it| it.name == *name) else {
            continue;
        };
        // The same start key with another admission key means two processes with one join token,
        // because each process generates its own admission key.
        if admission.start_key != request.start_key {
            since_ms = since_ms.max(member.added_ms);
        } else if admission.admission_key != *admission_key {
            return Err(Refusal::OtherProcess(name.clone()));
        }
    }
    Ok(since_ms)
}

/// Whether the node got its Raft id from `admission`. Raft ids increase, so an id above the node's
/// id before the admission belongs to the admission.
fn is_interrupted(admission: &Admission, request: &AdmissionRequest<'_>, applied: u64) -> bool {
    let description = request.description;
    admission.member.as_ref().is_some_and(|member| {
        member.name == description.name
            && member.peer == request.peer
            && has_same_disk(member, description)
            && description.raft_id > admission.previous_raft_id
            && description.raft_id <= applied
    })
}
