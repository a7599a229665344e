//! Checks and commits an *admission*: the record of a node that may have the root key, but is not
//! a voter yet. The rules are in [`conclave_seal::membership::admission`].

use std::time::Instant;

use conclave_api::error::{RequestError, precondition};
use conclave_audit::parameters::{APPROVED_BY, REVOKED_SERIALS, Step};
use conclave_crypto::{Entropy, SystemEntropy};
use conclave_proto::peer::GetNodeInfoRequest;
use conclave_proto::record::{Admission, Admissions, Member};
use conclave_proto::seal::{AddNode, SignedApproval};
use conclave_proto::v1::InitMember;
use conclave_seal::approval::Action;
use conclave_seal::membership::admission::{
    AdmissionRecords, AdmissionRequest, Verdict, check_admission,
};
use conclave_store::{Kind, RecordId, Revision, View, Write};
use conclave_transport::call;
use prost::Message;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::commit::wait_applied;
use crate::hosted::records::Guards;
use crate::membership::verify::{VerifiedNode, member_record};
use crate::peer::client::{STATUS_TIMEOUT, look_up_peer};
use crate::peer::dialer::RequiredProof;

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
        let _ = look_up_peer(&member.peer).await;
        let Ok(mut client) = self.client(member, RequiredProof::Open) else { return false };
        call(STATUS_TIMEOUT, client.get_node_info(GetNodeInfoRequest {})).await.is_ok()
    }

    /// Decides on a verified process, and checks that the approvals are new enough. Returns guards,
    /// which make a later commit fail if the checked records have changed.
    pub(super) fn decide_admission(
        &self,
        new: &InitMember,
        request: &AdmissionRequest<'_>,
        approvals: &[SignedApproval],
    ) -> Result<(Verdict, Guards), RequestError> {
        let ids = [Kind::Members, Kind::Admissions, Kind::Placement].map(RecordId::singleton);
        let guards = ids.map(|id| (id, self.hosted.replica.view().guard(&id)));
        let applied_index = self.hosted.replica.view().applied().0;
        let records = AdmissionRecords {
            domain: self.hosted.domain_id(),
            roster: self.roster()?,
            placement: self.hosted.placement(),
            admissions: self.hosted.admissions()?,
            applied_index,
        };
        let verdict = check_admission(&records, request, self.change_time_ms())
            .map_err(|refusal| precondition(refusal.to_string()))?;
        if let Verdict::Admit { approvals_since_ms } | Verdict::Resume { approvals_since_ms, .. } =
            verdict
        {
            self.check_approvals(&add_node_action(new), approvals, approvals_since_ms)?;
        }
        Ok((verdict, guards.into()))
    }

    /// The request to admit a verified process under a free name.
    pub(super) fn admission_request<'a>(
        &self,
        new: &'a InitMember,
        verified: &'a VerifiedNode,
    ) -> AdmissionRequest<'a> {
        AdmissionRequest {
            description: &verified.description,
            peer: &new.peer,
            start_key: verified.start_key.as_bytes(),
            replace: false,
            is_retry: self.caller.retry_of.is_some(),
            by_token: self.is_approved,
            is_member_open: false,
        }
    }

    /// Commits an admission. Each admission has its own transaction, so the log index is a unique
    /// Raft id. It also revokes the certificates of an earlier machine of this name.
    pub(super) async fn admit(
        &self,
        new: &InitMember,
        VerifiedNode { description, start_key, certificate }: VerifiedNode,
        guards: Guards,
        approved_by: String,
    ) -> Result<Revision, RequestError> {
        let revoked = self.prepare_revocation(&new.name, Some(&certificate)).await?;
        let (previous_raft_id, admission_key) =
            (description.raft_id, description.admission_key.clone());
        let added_ms = self.change_time_ms();
        let member = Member { added_ms, ..member_record(&new.peer, 0, description) };
        let mut admissions: Admissions = self.hosted.admissions()?;
        let is_displaced =
            |it: &mut Admission| it.member.as_ref().is_none_or(|it| it.name == new.name);
        let mut writes = Vec::new();
        let displaced =
            admissions.admissions.extract_if(.., is_displaced).filter_map(|it| it.member).last();
        if let Some(displaced) = displaced.filter(|it| it.enrolment_key != member.enrolment_key) {
            // The join token of the displaced admission stays used, regardless of the dates of its
            // approvals.
            let mut roster = self.roster()?;
            roster.retire_key(displaced.enrolment_key);
            writes.push(roster.to_write());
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
        let mut parameters = vec![
            Step::Admit.to_parameter(),
            ("enrolmentKey", fingerprint),
            (APPROVED_BY, approved_by),
            ("region", region),
        ];
        parameters.extend(revoked.to_parameter(REVOKED_SERIALS));
        writes.extend(revoked.writes);
        let revision = self.commit_step(guards, writes, &parameters, &[&name]).await?;
        // The next admission reads these records.
        wait_applied(self.hosted, revision.log_index.0, Instant::now() + STEP_TIMEOUT).await?;
        self.record_first_use(certificate).await?;
        Ok(revision)
    }
}

/// The action that operators approve for a new node.
pub(super) fn add_node_action(new: &InitMember) -> Action {
    let InitMember { name, start_code, .. } = new.clone();
    Action::AddNode(AddNode { name, start_code })
}
