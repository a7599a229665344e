//! The members of a domain, and the memory of its former members.

use conclave_input::time::DAY_MS;
use conclave_proto::MemberRole;
use conclave_proto::record::{
    Admissions, FormerMember, Member, Members, Promotion, RecoveryPoint, SilentVoter,
};
use conclave_proto::seal::approval::Action;
use conclave_proto::seal::{Approval, SignedApproval};
use conclave_store::{ReadError, RecordId, View, Write, public};
use prost::Message;

use crate::ids::DomainId;

/// How many removed nodes are kept. The oldest are dropped first. With the longest names, the
/// record stays below its limit of 64 KiB.
const FORMER_MAX: usize = 256;
/// How many approvals of recoveries are kept: four recoveries at the highest threshold.
pub(super) const RECOVERY_APPROVALS_MAX: usize = 64;
/// How many silent voters are kept: more than a second site has.
const SILENT_VOTERS_MAX: usize = 4;
/// How many voters that promotions have left behind are kept: those of two large groups.
const LEFT_VOTERS_MAX: usize = 16;
/// How long the members call a voter after its removal in silence, or after a promotion. Its address
/// may get another owner.
const SILENT_VOTER_MS: u64 = 30 * DAY_MS;

/// The record `Members`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Roster(Members);

/// The recovery, restore or promotion that began the present *history* of a domain. The old group
/// may go on with a history of its own. Both values are 0 if the domain was never recovered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastRecovery {
    /// The recovery time, as Unix time. Of two histories, the one with the later time counts.
    pub time_ms: u64,
    /// The first log index of the history. A recovery skips ahead by a large random number, so the
    /// log indexes of two histories do not overlap.
    pub log_index: u64,
}

impl LastRecovery {
    /// Whether `log_index` belongs to this recovery's history, and not to an earlier history.
    /// Also true for the indexes beyond the end of the log.
    pub fn precedes(self, log_index: u64) -> bool {
        self.log_index <= log_index
    }
}

impl From<Vec<Member>> for Roster {
    fn from(voters: Vec<Member>) -> Self {
        let mut roster = Self::default();
        roster.add_voters(voters);
        roster
    }
}

impl Roster {
    /// The id of the record.
    pub const RECORD: RecordId = public::MEMBERS.id;

    /// `None` before init.
    pub fn read(view: &(impl View + ?Sized)) -> Result<Option<Self>, ReadError> {
        Ok(public::MEMBERS.read(view)?.map(Self))
    }

    /// `None` for a malformed record.
    pub fn parse(blob: &[u8]) -> Option<Self> {
        Members::decode(blob).ok().map(Self)
    }

    /// The write that stores this roster.
    pub fn to_write(&self) -> Write {
        Write::put(Self::RECORD, self.0.encode_to_vec())
    }

    /// The members that vote in Raft, by Raft id.
    pub fn voters(&self) -> &[Member] {
        &self.0.members
    }

    /// The members among which a dealing splits the root key: all voters.
    pub fn share_holders(&self) -> &[Member] {
        self.voters()
    }

    /// All nodes that may have a copy of the records, and the root key.
    pub fn replicas<'a>(
        &'a self,
        admissions: &'a Admissions,
    ) -> impl Iterator<Item = (&'a Member, MemberRole)> {
        let admitted = admissions.admissions.iter().filter_map(|it| it.member.as_ref());
        let voters = self.voters().iter().map(|member| (member, MemberRole::Voter));
        voters.chain(admitted.map(|member| (member, MemberRole::Admitted)))
    }

    /// The voter with this Raft id.
    pub fn voter(&self, raft_id: u64) -> Option<&Member> {
        self.voters().iter().find(|member| member.raft_id == raft_id)
    }

    /// The voter with this name.
    pub fn voter_named(&self, name: &str) -> Option<&Member> {
        self.voters().iter().find(|member| member.name == name)
    }

    /// The voter with this Raft id, for a change of its location.
    pub fn voter_mut(&mut self, raft_id: u64) -> Option<&mut Member> {
        self.0.members.iter_mut().find(|member| member.raft_id == raft_id)
    }

    /// The names of the nodes that were removed, and not admitted again.
    pub fn removed_names(&self) -> &[String] {
        &self.0.former
    }

    /// Those of [`Self::removed_names`] that a recovery or an unfinished replacement has dropped,
    /// and that no operator has removed since.
    pub fn lost_names(&self) -> Vec<String> {
        let former = self.0.former_members.iter();
        let lost = former.filter(|it| it.lost_since_ms == Some(it.approvals_since_ms));
        lost.map(|it| it.name.clone()).filter(|name| self.0.former.contains(name)).collect()
    }

    /// Whether a removed node had this enrolment key.
    pub fn has_removed_key(&self, enrolment_key: &[u8]) -> bool {
        self.0.former_keys.iter().any(|key| key == enrolment_key)
    }

    /// Whether the admission of `name` was revoked while the root key of `epoch` was known.
    pub fn may_know_root_key(&self, name: &str, epoch: u64) -> bool {
        self.0.former_members.iter().any(|it| it.name == name && it.known_epoch >= epoch)
    }

    /// The operators' signatures of the last recoveries, the newest first.
    pub fn recovery(&self) -> &[SignedApproval] {
        &self.0.recovery
    }

    /// What the operators have signed in [`Self::recovery`].
    pub fn last_recovery(&self) -> LastRecovery {
        self.recovery().first().and_then(parse_recovery).unwrap_or_default()
    }

    /// The last recovery in another node's `approvals`, unless it is one of this group's recoveries.
    /// Verifies no signature.
    pub fn find_foreign_recovery(&self, approvals: &[SignedApproval]) -> Option<LastRecovery> {
        let theirs = parse_recovery(approvals.first()?)?;
        self.recovery().iter().all(|own| parse_recovery(own) != Some(theirs)).then_some(theirs)
    }

    /// The removed voters that may have been promoted, unless a voter has their name and address.
    pub fn silent_voters(&self, now_ms: u64) -> impl Iterator<Item = &SilentVoter> {
        self.still_asked(&self.0.silent_voters, now_ms)
    }

    /// The voters that this group's promotion has left behind, and that may have been promoted too,
    /// with a domain id that they can prove. `None` unless the last recovery was a promotion.
    pub fn left_voters(&self, now_ms: u64) -> Option<(DomainId, Vec<SilentVoter>)> {
        // A restore by a node of version 0.5 keeps the field.
        let is_last = |it: &&Promotion| it.raft_id == self.last_recovery().log_index;
        let promotion = self.0.promotion.as_ref().filter(is_last)?;
        let domain = DomainId(promotion.domain_id[..].try_into().ok()?);
        Some((domain, self.still_asked(&promotion.voters, now_ms).cloned().collect()))
    }

    /// Makes the last recovery a promotion from the group `before`, whose oldest valid id is `domain`.
    /// The voters that `before` still asks are asked further.
    pub fn mark_promoted(&mut self, before: &Self, domain: DomainId) {
        let LastRecovery { time_ms, log_index } = self.last_recovery();
        let (domain, mut voters) = match before.left_voters(time_ms) {
            Some((older_domain, voters)) if !voters.is_empty() => (older_domain, voters),
            _ => (domain, Vec::new()),
        };
        voters.extend(before.silent_voters(time_ms).cloned());
        for Member { name, peer, .. } in before.voters().iter().cloned() {
            voters.push(SilentVoter { name, peer, removed_ms: time_ms });
        }
        voters.retain(|voter| self.voter_named(&voter.name).is_none());
        // The first field identifies an element of a list, so each name keeps its newest address.
        let mut unique = Vec::<SilentVoter>::new();
        for voter in voters {
            unique.retain(|it| it.name != voter.name);
            unique.push(voter);
        }
        unique.drain(..unique.len().saturating_sub(LEFT_VOTERS_MAX));
        let domain_id = domain.0.to_vec();
        self.0.promotion = Some(Promotion { raft_id: log_index, domain_id, voters: unique });
    }

    fn still_asked<'a>(
        &'a self,
        voters: &'a [SilentVoter],
        now_ms: u64,
    ) -> impl Iterator<Item = &'a SilentVoter> {
        voters.iter().filter(move |silent| {
            let is_voter = self.voter_named(&silent.name).is_some_and(|it| it.peer == silent.peer);
            !is_voter && now_ms < silent.removed_ms.saturating_add(SILENT_VOTER_MS)
        })
    }

    /// Keeps the address of a voter that is removed without an answer.
    pub fn add_silent_voter(&mut self, leaving: &Member, removed_ms: u64) {
        let silent = &mut self.0.silent_voters;
        silent.retain(|it| it.name != leaving.name || it.peer != leaving.peer);
        let Member { name, peer, .. } = leaving.clone();
        silent.push(SilentVoter { name, peer, removed_ms });
        silent.drain(..silent.len().saturating_sub(SILENT_VOTERS_MAX));
    }

    /// The end of the source of the last recovery.
    pub fn recovery_point(&self) -> Option<&RecoveryPoint> {
        self.0.recovery_point.as_ref()
    }

    /// Replaces [`Self::recovery_point`].
    pub fn set_recovery_point(&mut self, point: Option<RecoveryPoint>) {
        self.0.recovery_point = point;
    }

    /// The Unix time in milliseconds of the last theft or recovery. Older approvals do not count.
    pub fn theft_ms(&self) -> u64 {
        self.0.theft_ms
    }

    /// The Unix time in milliseconds from which approvals for this name count: the last addition
    /// or removal. 0 for initial members and new names.
    pub fn approvals_since_ms(&self, name: &str) -> u64 {
        let present = self.voter_named(name).map(|member| member.added_ms);
        let former = self.0.former_members.iter().filter(|former| former.name == name);
        former.map(|former| former.approvals_since_ms).chain(present).max().unwrap_or(0)
    }

    /// Makes `joiners` voters.
    pub fn add_voters(&mut self, joiners: Vec<Member>) {
        self.0.former.retain(|name| joiners.iter().all(|joiner| joiner.name != *name));
        self.0.members.extend(joiners);
        self.0.members.sort_by_key(|member| member.raft_id);
    }

    /// Makes the voter `name` a former member, whose approvals count only from `since_ms` on.
    pub fn remove_voter(&mut self, name: &str, since_ms: u64) -> Option<Member> {
        let at = self.voters().iter().position(|member| member.name == name)?;
        let leaving = self.0.members.remove(at);
        self.add_former(leaving.clone(), since_ms, 0);
        Some(leaving)
    }

    /// Keeps the name and the enrolment key of a removed node. Approvals for the name count only
    /// from `since_ms` on, which is 0 unless an operator removes the node. `known_epoch` is the
    /// number of the newest root key that the node may know, or 0 if the same transaction replaces
    /// the root key.
    pub fn add_former(&mut self, leaving: Member, since_ms: u64, known_epoch: u64) {
        let Member { name, added_ms, enrolment_key, .. } = leaving;
        let approvals_since_ms = self.approvals_since_ms(&name).max(added_ms).max(since_ms);
        self.0.former_members.retain(|former| former.name != name);
        let lost_since_ms = (since_ms == 0).then_some(approvals_since_ms);
        let former =
            FormerMember { name: name.clone(), approvals_since_ms, known_epoch, lost_since_ms };
        push_former(&mut self.0.former_members, former);
        push_former(&mut self.0.former, name);
        self.retire_key(enrolment_key);
    }

    /// Notes that a node leaves with a copy of the records.
    pub fn note_departure(&mut self, now_ms: u64) {
        self.0.departure_ms = self.0.departure_ms.max(now_ms);
    }

    /// The last time of [`Self::note_departure`], or 0.
    pub fn last_departure_ms(&self) -> u64 {
        self.0.departure_ms
    }

    /// Refuses this enrolment key, and so its join token, from now on.
    pub fn retire_key(&mut self, enrolment_key: Vec<u8>) {
        push_former(&mut self.0.former_keys, enrolment_key);
    }

    /// Ends the approvals from before `now_ms` for the removed node `name`.
    pub fn end_approvals(&mut self, name: &str, now_ms: u64) {
        for former in self.0.former_members.iter_mut().filter(|former| former.name == name) {
            former.approvals_since_ms = former.approvals_since_ms.max(now_ms);
            former.lost_since_ms = None;
        }
    }

    /// Ends all approvals from before `theft_ms`.
    pub fn set_theft_ms(&mut self, theft_ms: u64) {
        self.0.theft_ms = theft_ms;
    }

    /// Notes that the recovery at [`Self::theft_ms`] is a restore. Its original may still run.
    pub fn mark_restored(&mut self) {
        if let Some(point) = &mut self.0.recovery_point {
            point.restore_ms = self.0.theft_ms;
        }
    }

    /// The roster after a recovery: `survivor` alone. All others become former members. The
    /// approvals of earlier recoveries stay, because an old group may not know today's operators.
    pub fn recovered(mut self, survivor: Member, mut recovery: Vec<SignedApproval>) -> Self {
        let lost = std::mem::replace(&mut self.0.members, vec![survivor.clone()]);
        lost.into_iter().for_each(|member| self.add_former(member, 0, 0));
        self.0.former.retain(|name| *name != survivor.name);
        recovery.append(&mut self.0.recovery);
        recovery.truncate(RECOVERY_APPROVALS_MAX);
        Self(Members { recovery, silent_voters: Vec::new(), promotion: None, ..self.0 })
    }
}

fn parse_recovery(signed: &SignedApproval) -> Option<LastRecovery> {
    match Approval::decode(&*signed.approval).ok()? {
        Approval { action: Some(Action::RecoverDomain(recovery)), signed_ms, .. } => {
            Some(LastRecovery { time_ms: signed_ms, log_index: recovery.raft_id })
        }
        _ => None,
    }
}

fn push_former<T>(list: &mut Vec<T>, item: T) {
    list.push(item);
    list.drain(..list.len().saturating_sub(FORMER_MAX));
}
