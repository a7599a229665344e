//! Admissions and former members. Both records prevent a second use of approvals and join tokens.
//!
//! A new node gets the root key only with the signed *approvals* of k operators. A *join token* is
//! a file with such approvals, from which the new node derives its keys. An *admission* records a
//! node that may have the root key, but is not a voter yet. `add` and `remove` call this module.
//!
//! For example, a thief copies the join token of n4, and presents the token after n4 has joined or
//! has been removed. The thief's *enrolment key* (a node's long-term key) derives from the token,
//! and the records already list that key, so the thief is refused.

use std::time::Instant;

use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::peer::{GetNodeInfoRequest, NodeDescription};
use conclave_proto::record::{Admission, Admissions, FormerMember, Member, Members};
use conclave_proto::seal::{AddNode, SignedApproval};
use conclave_proto::v1::InitMember;
use conclave_seal::approval::Action;
use conclave_store::{Kind, RecordId, Revision, View, Write};
use conclave_transport::call;
use prost::Message;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::error::{RequestError, precondition};
use crate::execute::commit::wait_applied;
use crate::hosted::records::Guards;
use crate::membership::verify::{VerifiedNode, member_record};
use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::RequiredProof;

/// How many names of removed nodes are kept. The oldest are dropped first. With the longest names,
/// the record stays below its limit of 64 KiB.
const FORMER_MAX: usize = 256;
/// How far a node's estimate of the cluster time may lag behind a correct clock.
const CLUSTER_TIME_LAG_MS: u64 = 2_000;

impl AdminProcedure<'_> {
    /// The Unix time in milliseconds to record for the addition or removal of a node. Earlier
    /// approvals for the node's name stop counting, so a time in the future would keep the node out.
    ///
    /// The local clock may be wrong, and a stolen member may have advanced the cluster time. So the
    /// earlier of the two times counts.
    pub(super) fn change_time_ms(&self) -> u64 {
        let replica = &self.hosted.replica;
        let latest_ms =
            replica.now_ms().map_or(u64::MAX, |ms| ms.saturating_add(CLUSTER_TIME_LAG_MS));
        replica.own_clock_ms().min(latest_ms)
    }

    /// Whether `member` answers and proves to be open.
    pub(super) async fn is_open(&self, member: &Member) -> bool {
        let Ok(mut client) = self.client(member, RequiredProof::Open) else { return false };
        call(STATUS_TIMEOUT, client.get_node_info(GetNodeInfoRequest {})).await.is_ok()
    }

    /// Checks that no other process got the root key with these approvals, or with newer approvals
    /// for the same name. Returns guards, which make a later commit fail if the checked records
    /// have changed.
    pub(super) fn check_approvals_unused(
        &self,
        new: &InitMember,
        verified: &VerifiedNode,
        approvals: &[SignedApproval],
    ) -> Result<Guards, RequestError> {
        let ids = [Kind::Members, Kind::Admissions].map(RecordId::singleton);
        let guards = ids.map(|id| (id, self.hosted.replica.view().guard(&id)));
        let members = self.members()?;
        check_join_token(&members, new, &verified.description, self.is_approved)?;
        let mut since_ms = approvals_since_ms(&members, &new.name);
        for admission in self.hosted.admissions().admissions {
            let Some(member) = admission.member.filter(|it| it.name == new.name) else { continue };
            // Another start key means another process: only approvals since its admission count.
            // The same start key with another admission key means two processes with one join
            // token, because each process generates its own admission key.
            if admission.start_key != verified.start_key.as_bytes() {
                since_ms = since_ms.max(member.added_ms);
            } else if admission.admission_key != verified.description.admission_key {
                return Err(precondition(format!(
                    "another process has used this join token of {0}: if {0} restarted, make a new token; if not, run `conclave node remove --compromised {0}`",
                    new.name
                )));
            }
        }
        self.check_approvals(&add_node_action(new), approvals, since_ms)?;
        Ok(guards.into())
    }

    /// Commits an admission. Each admission has its own transaction, so the log index is a unique
    /// Raft id.
    pub(super) async fn admit(
        &self,
        new: &InitMember,
        VerifiedNode { description, start_key }: VerifiedNode,
        guards: Guards,
        approved_by: String,
    ) -> Result<Revision, RequestError> {
        let (previous_raft_id, admission_key) =
            (description.raft_id, description.admission_key.clone());
        let added_ms = self.change_time_ms();
        let member = Member { added_ms, ..member_record(&new.peer, 0, description) };
        let mut admissions: Admissions = self.hosted.admissions();
        let is_displaced =
            |it: &mut Admission| it.member.as_ref().is_none_or(|it| it.name == new.name);
        let mut writes = Vec::new();
        let displaced =
            admissions.admissions.extract_if(.., is_displaced).filter_map(|it| it.member).last();
        if let Some(displaced) = displaced.filter(|it| it.enrolment_key != member.enrolment_key) {
            // The join token of the displaced admission stays used, regardless of the dates of its
            // approvals.
            let mut members = self.members()?;
            push_former(&mut members.former_keys, displaced.enrolment_key);
            writes.push(Write::put(RecordId::singleton(Kind::Members), members.encode_to_vec()));
        }
        let mut nonce = vec![0; 16];
        SystemEntropy.fill(&mut nonce);
        let name = member.name.clone();
        let region = member.region.clone();
        let fingerprint = hex::encode(&member.enrolment_key);
        admissions.admissions.push(Admission {
            member: Some(member),
            nonce,
            previous_raft_id,
            start_key: start_key.as_bytes().to_vec(),
            admission_key,
        });
        writes.push(Write::put(RecordId::singleton(Kind::Admissions), admissions.encode_to_vec()));
        let parameters = [
            ("step", "admit".to_owned()),
            ("enrolmentKey", fingerprint),
            ("approvedBy", approved_by),
            ("region", region),
        ];
        let revision = self.commit_step(guards, writes, &parameters, &[&name]).await?;
        // The next admission reads these records.
        wait_applied(self.hosted, revision.log_index.0, Instant::now() + STEP_TIMEOUT).await?;
        Ok(revision)
    }

    /// The Raft id of an interrupted admission of this node, which continues as the same learner.
    /// Raft ids increase, so an id above the node's id before the admission belongs to this
    /// admission.
    pub(super) fn find_earlier_admission(
        &self,
        new: &InitMember,
        description: &NodeDescription,
    ) -> Option<u64> {
        let admissions = self.hosted.admissions().admissions;
        let applied = self.hosted.replica.view().applied().0;
        let is_this = |admission: &Admission| {
            let previous = admission.previous_raft_id;
            admission.member.as_ref().is_some_and(|member| {
                member.name == new.name
                    && member.peer == new.peer
                    && member.enrolment_key == description.enrolment_key
                    && description.raft_id > previous
                    && description.raft_id <= applied
            })
        };
        admissions.iter().any(is_this).then_some(description.raft_id)
    }
}

/// The action that operators approve for a new node.
pub(super) fn add_node_action(new: &InitMember) -> Action {
    let InitMember { name, start_code, .. } = new.clone();
    Action::AddNode(AddNode { name, start_code })
}

/// Refuses a reused join token. The enrolment key derives from the token, and so identifies the
/// token.
fn check_join_token(
    members: &Members,
    new: &InitMember,
    description: &NodeDescription,
    by_token: bool,
) -> Result<(), RequestError> {
    // The Raft id in the description proves nothing: a thief with the token may claim to be the
    // member.
    let has_key = |member: &Member| member.enrolment_key == description.enrolment_key;
    if members.former_keys.contains(&description.enrolment_key)
        || members.members.iter().any(has_key)
    {
        return Err(used_before(&new.name));
    }
    if by_token && description.peer != new.peer {
        return Err(precondition(format!("{} does not have the address {}", new.name, new.peer)));
    }
    Ok(())
}

fn used_before(name: &str) -> RequestError {
    precondition(format!(
        "{name} was a member before: empty its data directory, and take the old join token out of its configuration"
    ))
}

/// The Unix time in milliseconds from which approvals for this name count: the last addition or
/// removal. 0 for initial members and new names.
fn approvals_since_ms(members: &Members, name: &str) -> u64 {
    let present = members.members.iter().map(|it| (&it.name, it.added_ms));
    let former = members.former_members.iter().map(|it| (&it.name, it.approvals_since_ms));
    present.chain(former).filter(|(known, _)| *known == name).map(|(_, ms)| ms).max().unwrap_or(0)
}

/// Keeps the name and the enrolment key of a removed member. Approvals for the name count only from
/// `since_ms` on. `known_epoch` is the number of the newest root key that the node may know, or 0
/// if the same transaction replaces the root key.
pub(crate) fn add_former_member(
    members: &mut Members,
    leaving: Member,
    since_ms: u64,
    known_epoch: u64,
) {
    let approvals_since_ms =
        approvals_since_ms(members, &leaving.name).max(leaving.added_ms).max(since_ms);
    let name = leaving.name;
    members.former_members.retain(|former| former.name != name);
    push_former(
        &mut members.former_members,
        FormerMember { name: name.clone(), approvals_since_ms, known_epoch },
    );
    push_former(&mut members.former, name);
    push_former(&mut members.former_keys, leaving.enrolment_key);
}

fn push_former<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(FORMER_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thief with the join token and the TLS key of n4 can send any description.
    #[test]
    fn a_join_token_is_refused_once_a_member_had_its_key() {
        let member = |key: u8| Member {
            raft_id: 9,
            name: "n4".to_owned(),
            enrolment_key: vec![key],
            ..Default::default()
        };
        let members = Members { members: vec![member(4)], ..Default::default() };
        let mut removed = Members::default();
        add_former_member(&mut removed, member(4), 0, 0);
        let new = InitMember { peer: "n4:7401".to_owned(), ..Default::default() };
        let description = |key: u8, raft_id: u64| NodeDescription {
            raft_id,
            peer: new.peer.clone(),
            enrolment_key: vec![key],
            ..Default::default()
        };
        for raft_id in [0, 9] {
            assert!(check_join_token(&members, &new, &description(4, raft_id), true).is_err());
            assert!(check_join_token(&removed, &new, &description(4, raft_id), true).is_err());
            assert!(check_join_token(&members, &new, &description(5, raft_id), true).is_ok());
        }
        let elsewhere = NodeDescription { peer: "thief:7401".to_owned(), ..description(5, 0) };
        assert!(check_join_token(&members, &new, &elsewhere, true).is_err());
    }
}
