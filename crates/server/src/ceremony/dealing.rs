//! Dealing a new root key. A change of members, a rotation of the root key and new operator shares have these steps in
//! common.
//!
//! 1. Reserve a number for the dealing.
//! 2. Send all members their shares. Each member stores its share and acknowledges this.
//! 3. Commit the change. The dealing is complete if all members have acknowledged, and pending if not.
//!
//! If the command breaks off before step 3, only the number is lost. `tending` serves the members that were away.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_crypto::SystemEntropy;
use conclave_kms::{Admin, AdminAction, Caller, Refusal, Request};
use conclave_proto::record::{Admissions, DomainKeys, Member, Members, ShareCounter};
use conclave_proto::seal::SignedApproval;
use conclave_replica::MembersError;
use conclave_seal::approval::{self, APPROVALS_MAX, Action};
use conclave_seal::dealing::{self, NewOperators, PlanError};
use conclave_seal::members::recipients;
use conclave_seal::operator::OperatorKeyRecordError;
use conclave_seal::{
    Dealing, EpochNumber, Ground, OperatorKeyRecord, RaftId, SealKind, ShareEpochs,
};
use conclave_store::{GuardDigest, Kind, RecordId, Revision, View, Write, member_change};
use futures::future::join_all;
use prost::Message;
use tokio::sync::MutexGuard;
use tonic::Status;
use tracing::{info, warn};

use crate::ceremony::effects::apply_effects_for_request;
use crate::ceremony::theft::TheftDealing;
use crate::dialer::RequiredProof;
use crate::executor::{self, read_barrier};
use crate::hosted::HostedDomain;
use crate::meta::{invalid, precondition, unavailable};
use crate::node::Node;
use crate::peer;
use crate::requests::{commit_request, would_succeed};
use crate::system_events::{Guards, SystemEvent};

/// How long one step may take.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member may take to store its share. A slow HSM may need most of this time. A member that takes longer gets the
/// share again later.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a dealing begins anew, because another change of the same records came first. Such changes are rare, so a higher
/// number shows a fault.
const DEALINGS_MAX: u32 = 3;

/// An order of an operator, with the steps that carry it out.
pub(crate) struct AdminProcedure<'a> {
    pub(crate) node: &'a Arc<Node>,
    pub(crate) hosted: &'a Arc<HostedDomain>,
    pub(crate) caller: &'a Caller,
    pub(crate) action: AdminAction,
    /// k operators signed it, so the caller needs no role.
    pub(crate) is_approved: bool,
}

/// The members that get shares of a new root key, and the changes that are committed with the dealing.
pub(crate) struct DealingChange {
    /// The members that get shares.
    pub(crate) members: Members,
    /// Digest of the members record that this change rests on. The change conflicts if the record changes.
    pub(crate) members_guard: Option<GuardDigest>,
    /// Whether the voters change too.
    pub(crate) changes_voters: bool,
    /// Whether a new domain key must follow. A removed node or the process of an abandoned admission knows the present key.
    pub(crate) owes_rotation: bool,
    /// Whether the share threshold must not fall, although a member leaves.
    pub(crate) keeps_threshold: bool,
    /// New members. Nothing is committed until they have stored their shares.
    pub(crate) must_store: Vec<RaftId>,
    /// A new operator key.
    pub(crate) operators: Option<NewOperators>,
    /// After a theft, only known processes get a share, and members without an acknowledgement get none later. They must be
    /// replaced.
    pub(crate) theft: Option<TheftDealing>,
}

impl DealingChange {
    /// A dealing to the present members.
    pub(crate) fn deal_to(members: Members, members_guard: Option<GuardDigest>) -> Self {
        Self {
            members,
            members_guard,
            changes_voters: false,
            keeps_threshold: false,
            owes_rotation: false,
            must_store: Vec::new(),
            operators: None,
            theft: None,
        }
    }
}

impl<'a> AdminProcedure<'a> {
    /// The order of a caller whose role must allow it.
    pub(crate) fn new(
        node: &'a Arc<Node>,
        hosted: &'a Arc<HostedDomain>,
        caller: &'a Caller,
        action: AdminAction,
    ) -> Self {
        Self { node, hosted, caller, action, is_approved: false }
    }

    /// Commits one step: authorised as the operator's, audited, with its writes.
    ///
    /// # Errors
    /// [`StepError::Overtaken`] if a guard does not hold any more. An audit entry says so.
    pub(crate) async fn commit_step(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> Result<Revision, StepError> {
        self.commit(&self.request(self.step(guards, writes, parameters, resources))).await
    }

    fn step(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> Admin {
        let parameters = parameters.iter();
        Admin {
            action: self.action,
            resources: resources.iter().map(|&name| name.to_owned()).collect(),
            parameters: parameters
                .map(|(name, value)| ((*name).to_owned(), value.clone()))
                .collect(),
            guards,
            writes,
        }
    }

    fn request(&self, step: Admin) -> Request {
        match self.is_approved {
            true => Request::approved(step),
            false => Request::from(step),
        }
    }

    async fn commit(&self, request: &Request) -> Result<Revision, StepError> {
        let counters = &self.node.request_counters;
        let committed_request =
            commit_request(self.hosted, counters, self.caller, Duration::ZERO, request).await?;
        if matches!(committed_request.reply, Err(Refusal::Overtaken)) {
            return Err(StepError::Conflict);
        }
        let (_, revision) = committed_request.into_response(&self.hosted.domain_name())?;
        Ok(revision)
    }

    /// Authorises the order and writes one audit entry, however often the client retries. Returns the log index at which
    /// the first attempt began, so that a late attempt can leave newer changes alone.
    pub(crate) async fn begin(&self, resources: &[&str]) -> Result<u64, Status> {
        let step = self.step(Guards::new(), Vec::new(), &[("step", "begin".to_owned())], resources);
        let request = if self.is_approved { Request::approved(step) } else { Request::once(step) };
        Ok(self.commit(&request).await?.log_index.0)
    }

    /// Waits until no other change of the members or of the root key is under way, and the records here are up to date. A
    /// caller without the right to such a change does not wait.
    pub(crate) async fn lock_and_refresh(&self) -> Result<MutexGuard<'_, ()>, Status> {
        self.authorize().await?;
        let lock = self.node.admin_lock.lock().await;
        self.refresh().await?;
        Ok(lock)
    }

    /// Brings the records here up to date, and checks the caller's role against these records.
    pub(crate) async fn refresh(&self) -> Result<(), Status> {
        read_barrier(self.hosted, Instant::now() + executor::COMMIT_TIMEOUT).await?;
        self.authorize().await
    }

    /// Checks the caller's role against the records here. Only a denial is audited.
    async fn authorize(&self) -> Result<(), Status> {
        let request = self.request(self.step(Guards::new(), Vec::new(), &[], &[]));
        if !would_succeed(self.hosted, self.caller, &request)? {
            self.commit(&request).await?;
        }
        Ok(())
    }

    /// The numbers of the operators who approved this at `since_ms` or later, for the audit log.
    ///
    /// # Errors
    /// If fewer than k operators approved.
    pub(crate) fn check_approvals(
        &self,
        action: &Action,
        approvals: &[SignedApproval],
        since_ms: u64,
    ) -> Result<String, Status> {
        if approvals.len() > APPROVALS_MAX {
            return Err(invalid(format!("at most {APPROVALS_MAX} approvals in one request")));
        }
        let record = dealing_inputs(self.hosted)?.0.operator;
        // Not the time of the cluster, which a stolen member may have moved ahead.
        let now_ms = self.hosted.replica.own_clock_ms();
        let since_ms = since_ms.max(self.members()?.theft_ms);
        let domain = self.hosted.domain_id();
        let approved = approval::check(action, approvals, domain, &record, (since_ms, now_ms));
        let operators = approved.map_err(|error| precondition(error.to_string()))?;
        let operators: Vec<String> = operators.iter().map(ToString::to_string).collect();
        Ok(operators.join(","))
    }

    pub(crate) fn members(&self) -> Result<Members, Status> {
        self.hosted.members().ok_or_else(|| unavailable("no members known here yet"))
    }

    /// The members, and the guard for this version of the record.
    pub(crate) fn members_with_guard(&self) -> Result<(Members, Option<GuardDigest>), Status> {
        let (blob, guard) = read_with_guard(&self.hosted.replica.view(), Kind::Members)?;
        let members = Members::decode(blob.as_ref())
            .map_err(|_| unavailable("the members record cannot be read here"))?;
        Ok((members, guard))
    }

    /// Deals a new root key, sends all members their shares, and commits the change. If another change of the same records
    /// came first, the dealing begins anew. If the members changed, the order ends with an error.
    pub(crate) async fn deal(&self, change: DealingChange) -> Result<EpochNumber, Status> {
        let mut attempt = 1;
        loop {
            match self.deal_once(&change).await {
                Err(StepError::Conflict)
                    if attempt < DEALINGS_MAX && self.has_same_members(&change) =>
                {
                    info!(attempt, "what this dealing rests on has changed: it begins anew");
                    attempt += 1;
                    // The keeper would do this soon. If this fails, the next dealing gives the reason.
                    let _ = self.hosted.refresh_keyring();
                }
                dealt => return Ok(dealt?),
            }
        }
    }

    /// Whether the members are the same as when the change was prepared.
    fn has_same_members(&self, change: &DealingChange) -> bool {
        let members = RecordId::singleton(Kind::Members);
        self.hosted.replica.view().guard(&members) == change.members_guard
    }

    async fn deal_once(&self, change: &DealingChange) -> Result<EpochNumber, StepError> {
        let (hosted, theft) = (self.hosted, change.theft.as_ref());
        let names: Vec<&str> =
            change.members.members.iter().map(|member| member.name.as_str()).collect();
        let (mut inputs, mut guards) = dealing_inputs(hosted)?;
        inputs.epochs.owes_rotation |= change.owes_rotation;
        guards.insert(RecordId::singleton(Kind::Members), change.members_guard);
        let (number, reserved) = self.reserve_epoch(&inputs, &guards, &names).await?;
        guards.insert(RecordId::singleton(Kind::ShareCounter), reserved);
        // The root key of an abandoned dealing must not prove that a recipient is open.
        if let Some(dealings) = hosted.dealings() {
            let effects = hosted.seal().drop_given_up(&dealings);
            apply_effects_for_request(hosted, effects)?;
        }

        let mut recipients =
            recipients(&change.members.members).map_err(|error| precondition(error.to_string()))?;
        for recipient in &mut recipients {
            let start_key = theft.and_then(|theft| theft.start_keys.get(&recipient.raft_id));
            recipient.enrolment_key = *start_key.unwrap_or(&recipient.enrolment_key);
        }
        if theft.is_some() {
            // Who still has a share under the operator key before this one stores a new share now, or never.
            inputs.operator.previous = None;
        }
        let operators = theft.map(|theft| &theft.operators).or(change.operators.as_ref());
        let threshold_min =
            if change.keeps_threshold { inputs.epochs.newest().threshold } else { 1 };
        let dealt = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            dealing::plan_with_threshold(
                keyring,
                &inputs,
                number,
                &recipients,
                threshold_min,
                operators,
                &mut SystemEntropy,
            )
            .map_err(|error| match error {
                // The domain keys have changed, or the keyring is out of date.
                PlanError::DomainKeys => StepError::Conflict,
                error => precondition(error.to_string()).into(),
            })
        })?;
        let acknowledged = self.deliver_shares(&dealt, change).await?;
        let writes = dealt
            .writes(&acknowledged, theft.is_some())
            .map_err(|error| unavailable(error.to_string()))?;
        let missing = names.len() - acknowledged.len();
        let parameters = vec![
            ("step", "commit".to_owned()),
            ("epoch", number.to_string()),
            ("threshold", dealt.epoch.threshold.to_string()),
            ("missing", missing.to_string()),
        ];
        let index = if change.changes_voters {
            self.change_voters(change, writes, &guards, parameters, &names).await?
        } else {
            self.commit_step(guards, writes, &parameters, &names).await?.log_index.0
        };
        info!(epoch = %number, members = ?names, missing, "a new root key was dealt");
        self.adopt_root(&dealt, index).await;
        Ok(number)
    }

    async fn reserve_epoch(
        &self,
        inputs: &Ground,
        guards: &Guards,
        names: &[&str],
    ) -> Result<(EpochNumber, Option<GuardDigest>), StepError> {
        let (counter, counter_guard) =
            read_with_guard(&self.hosted.replica.view(), Kind::ShareCounter)?;
        let (number, reserve) = dealing::reserve(&counter, &inputs.epochs)
            .map_err(|error| unavailable(error.to_string()))?;
        let mut guards = guards.clone();
        guards.insert(RecordId::singleton(Kind::ShareCounter), counter_guard);
        let parameters = [("step", "deal".to_owned()), ("epoch", number.to_string())];
        let revision = self.commit_step(guards, vec![reserve], &parameters, names).await?;
        // Once a later dealing has begun, this one must not be committed: nodes keep the root key of the last one only.
        let replica = &self.hosted.replica;
        let applied = replica.wait_applied(revision.log_index.0, Instant::now() + STEP_TIMEOUT);
        applied.await.map_err(|error| unavailable(error.to_string()))?;
        let (counter, reserved) = read_with_guard(&replica.view(), Kind::ShareCounter)?;
        match ShareCounter::decode(counter.as_ref()) {
            Ok(counter) if counter.last_dealt == number.0 => Ok((number, reserved)),
            _ => Err(StepError::Conflict),
        }
    }

    /// Sends all members their shares. Returns the members that have stored theirs, with their kinds of seal.
    async fn deliver_shares(
        &self,
        dealt: &Dealing,
        change: &DealingChange,
    ) -> Result<BTreeMap<RaftId, SealKind>, Status> {
        let plan = dealt.plan();
        let sent = dealt.deliveries.iter().map(async |delivery| {
            let members = &change.members.members;
            let member = members.iter().find(|member| member.raft_id == delivery.to.0);
            let member = member.ok_or_else(|| unavailable("a share was dealt to nobody"))?;
            let theft = change.theft.as_ref();
            if theft.is_some_and(|theft| !theft.start_keys.contains_key(&delivery.to)) {
                return Err(unavailable(format!(
                    "the start code of {} was not given",
                    member.name
                )));
            }
            let mut client = self.client(member, RequiredProof::Open)?;
            let stored = client.store_share(delivery.to_request(&plan));
            let stored = peer::call(STORE_TIMEOUT, stored).await.map_err(|status| {
                let (name, reason) = (&member.name, status.message());
                unavailable(format!("{name} did not store its share: {reason}"))
            })?;
            let (domain, dealing) = (self.hosted.domain_id(), &plan.dealing);
            let has_stored =
                |seal: &SealKind| dealing.has_stored(domain, delivery.to, *seal, &stored.signature);
            SealKind::parse(&stored.seal).filter(has_stored).ok_or_else(|| {
                unavailable(format!("{} does not show that it stored its share", member.name))
            })
        });
        let mut acknowledged = BTreeMap::new();
        for (delivery, stored) in dealt.deliveries.iter().zip(join_all(sent).await) {
            match stored {
                Ok(seal) => {
                    acknowledged.insert(delivery.to, seal);
                }
                Err(status) if change.must_store.contains(&delivery.to) => return Err(status),
                Err(status) => warn!(reason = status.message(), "a share was not stored yet"),
            }
        }
        Ok(acknowledged)
    }

    async fn change_voters(
        &self,
        change: &DealingChange,
        mut writes: Vec<Write>,
        guards: &Guards,
        parameters: Vec<(&'static str, String)>,
        names: &[&str],
    ) -> Result<u64, StepError> {
        let hosted = self.hosted;
        let now_ms = hosted
            .replica
            .now_ms()
            .ok_or_else(|| unavailable("cluster time is not known yet; retry"))?;
        let resources = names.iter().map(|&name| name.to_owned()).collect();
        let event =
            SystemEvent { parameters, ..SystemEvent::by(self.caller, "ChangeMembers", resources) };
        let mut guards = guards.clone();
        let (mut admissions, admissions_guard) = {
            let view = hosted.replica.view();
            let id = RecordId::singleton(Kind::Admissions);
            let blob = view.blob(&id).ok().flatten().unwrap_or_default();
            let admissions = Admissions::decode(blob.as_ref());
            (admissions.map_err(|_| unavailable("the admissions cannot be read"))?, view.guard(&id))
        };
        guards.insert(RecordId::singleton(Kind::Admissions), admissions_guard);
        admissions.admissions.retain(|admission| {
            admission.member.as_ref().is_some_and(|member| !names.contains(&member.name.as_str()))
        });
        let mut members = change.members.clone();
        members.members.sort_by_key(|member| member.raft_id);
        writes.push(Write::put(RecordId::singleton(Kind::Members), members.encode_to_vec()));
        writes.push(Write::put(RecordId::singleton(Kind::Admissions), admissions.encode_to_vec()));
        let entry = event.encrypt(hosted, now_ms)?;
        let record = member_change(&writes, entry).map_err(|error| invalid(error.to_string()))?;
        let voters: Vec<u64> = members.members.iter().map(|member| member.raft_id).collect();
        let deadline = Instant::now() + STEP_TIMEOUT;
        let changed = hosted.replica.change_members(&voters, record, &guards, deadline).await;
        changed.map_err(|error| match error {
            MembersError::Overtaken => StepError::Conflict,
            error => unavailable(format!("the members did not change: {error}")).into(),
        })
    }

    /// This node made the root key, so it opens the new share epoch without the shares of others.
    pub(crate) async fn adopt_root(&self, dealt: &Dealing, index: u64) {
        let hosted = self.hosted;
        let deadline = Instant::now() + STEP_TIMEOUT;
        if hosted.replica.wait_applied(index, deadline).await.is_err() {
            return;
        }
        let is_member = hosted.share_epochs().is_some_and(|epochs| {
            epochs.get(dealt.epoch.number).is_some_and(|e| e.holder(hosted.raft_id()).is_some())
        });
        if is_member {
            hosted.adopt_root(dealt.epoch.number, dealt.root.duplicate());
        }
        // After a loss of power, sealed nodes have only the records that their disks know to be committed.
        if hosted.replica.settle(deadline).await.is_err() {
            warn!(
                "the new root key is committed, but a majority may not know this after a loss of power"
            );
        }
    }

    pub(super) fn client(
        &self,
        member: &Member,
        wanted: RequiredProof,
    ) -> Result<peer::Client, Status> {
        let to = Some((self.hosted.domain_id(), RaftId(member.raft_id)));
        peer::client(self.node, &member.name, &member.peer, to, wanted)
    }
}

/// Why a step failed.
pub(crate) enum StepError {
    /// Another change of the same records came first. Nothing was written, and the order must begin anew.
    Conflict,
    /// The error for the caller.
    Failed(Status),
}

impl From<Status> for StepError {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

impl From<StepError> for Status {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Conflict => unavailable("what this rests on has just changed; retry"),
            StepError::Failed(status) => status,
        }
    }
}

/// The records that a dealing rests on, and guards on exactly this reading of them. New root keys are encrypted to the
/// operator key, so this node's share must confirm the record. If it does not, a member that was stolen has changed the
/// record, and the next dealing brings the real one back.
pub(crate) fn dealing_inputs(hosted: &HostedDomain) -> Result<(Ground, Guards), Status> {
    read_inputs(hosted, |epochs, record| {
        let (seal, newest) = (hosted.seal(), epochs.newest().number);
        let signed = seal.signed_operator(newest).ok_or_else(|| {
            unavailable(
                "this node has no share of the newest root key yet; retry, or run the command at another node",
            )
        })?;
        if let Ok(record) = record
            && seal.confirms(newest, &record) == Some(true)
        {
            return Ok(record);
        }
        warn!(
            "somebody changed the record of the operators' key; this node goes on with the key in its share, and `conclave operator rotate-root` brings the record back"
        );
        let previous = signed.previous.clone().filter(|_| epochs.pending.is_some());
        Ok(OperatorKeyRecord { previous, ..signed.clone() })
    })
}

/// The same for a node without a share, which believes the record.
pub(crate) fn unconfirmed_dealing_inputs(
    hosted: &HostedDomain,
) -> Result<(Ground, Guards), Status> {
    read_inputs(hosted, |_, record| record.map_err(|error| unavailable(error.to_string())))
}

/// The records, with the operator key that `confirm` makes of its record.
fn read_inputs(
    hosted: &HostedDomain,
    confirm: impl FnOnce(
        &ShareEpochs,
        Result<OperatorKeyRecord, OperatorKeyRecordError>,
    ) -> Result<OperatorKeyRecord, Status>,
) -> Result<(Ground, Guards), Status> {
    let view = hosted.replica.view();
    let (epochs, epochs_guard) = read_with_guard(&view, Kind::ShareEpoch)?;
    let (keys, keys_guard) = read_with_guard(&view, Kind::DomainKeys)?;
    let (operator, operator_guard) = read_with_guard(&view, Kind::OperatorKey)?;
    // `confirm` locks the seal, and others read the records while they hold the seal.
    drop(view);
    let epochs = ShareEpochs::parse(&epochs).map_err(|error| unavailable(error.to_string()))?;
    let domain_keys = DomainKeys::decode(keys.as_ref())
        .map_err(|_| unavailable("the domain keys cannot be read here"))?;
    let operator = confirm(&epochs, OperatorKeyRecord::parse(&operator))?;
    let inputs = Ground { epochs, domain_keys, operator };
    let guards = Ground::RECORDS.into_iter().map(RecordId::singleton);
    Ok((inputs, guards.zip([epochs_guard, keys_guard, operator_guard]).collect()))
}

/// A public record and its guard, from one reading.
pub(crate) fn read_with_guard(
    view: &impl View,
    kind: Kind,
) -> Result<(Arc<[u8]>, Option<GuardDigest>), Status> {
    let id = RecordId::singleton(kind);
    let blob = view.blob(&id).ok().flatten();
    blob.map(|blob| (blob, view.guard(&id)))
        .ok_or_else(|| unavailable("the domain's records are not known here yet"))
}
