//! The validated recipients of a dealing: the members among which a new root key is split.

use std::collections::BTreeSet;

use conclave_crypto::hpke::HpkePublicKey;
use conclave_proto::record;

use crate::ids::RaftId;

/// The maximum number of members of a domain. The limit far exceeds any sensible number of voters,
/// and keeps the record of a dealing small.
pub const MEMBERS_MAX: usize = 31;

/// The maximum length of a node name, in bytes. The name must fit into a certificate.
pub const NODE_NAME_LEN_MAX: usize = 63;

/// A member that receives a share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient {
    /// Non-zero, and unique among the recipients.
    pub raft_id: RaftId,
    /// The node name. The wrapped share is bound to the name.
    pub name: String,
    /// The public key that the node generated for its data directory. The new root key is encrypted
    /// to this key.
    pub enrolment_key: HpkePublicKey,
}

/// Validates the members of a record or request, and sorts the members by Raft id.
///
/// # Errors
/// [`MembersError`] if the list is empty or too long, or a member is incomplete or appears twice.
pub fn recipients(members: &[record::Member]) -> Result<Vec<Recipient>, MembersError> {
    if members.is_empty() || members.len() > MEMBERS_MAX {
        return Err(MembersError::Count { found: members.len() });
    }
    let mut names = BTreeSet::new();
    let mut ids = BTreeSet::new();
    let mut checked = Vec::with_capacity(members.len());
    for member in members {
        let raft_id = RaftId(member.raft_id);
        if member.name.is_empty() || member.name.len() > NODE_NAME_LEN_MAX {
            return Err(MembersError::Name { raft_id });
        }
        let name = member.name.clone();
        if raft_id.0 == 0 {
            return Err(MembersError::NoRaftId { name });
        }
        if !ids.insert(raft_id) || !names.insert(name.clone()) {
            return Err(MembersError::Twice { name, raft_id });
        }
        let enrolment_key = HpkePublicKey::from_bytes(&member.enrolment_key)
            .map_err(|_| MembersError::EnrolmentKey { name: name.clone() })?;
        checked.push(Recipient { raft_id, name, enrolment_key });
    }
    checked.sort_by_key(|recipient| recipient.raft_id);
    Ok(checked)
}

/// A list of members is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum MembersError {
    #[error("a domain has 1 to {MEMBERS_MAX} members, not {found}")]
    Count { found: usize },
    #[error("the node with Raft id {raft_id} needs a name of 1 to {NODE_NAME_LEN_MAX} bytes")]
    Name { raft_id: RaftId },
    #[error("node {name} has no Raft id yet; admit it first")]
    NoRaftId { name: String },
    #[error("node {name} or its Raft id {raft_id} is named twice; name each member once")]
    Twice { name: String, raft_id: RaftId },
    #[error(
        "node {name} has no valid enrolment key; start the node once with an empty data directory"
    )]
    EnrolmentKey { name: String },
}
