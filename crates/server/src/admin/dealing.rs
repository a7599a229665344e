//! A *dealing* generates a new root key, and gives each member a Shamir share of the key. For
//! example, a removed node still knows the old root key, so the remaining members need a new key.
//!
//! Membership changes, root key rotations and new operator shares all call `deal`. The node that
//! runs the operator's command is the *dealer*:
//!
//! 1. Reserve a *share epoch*, the unique number of the dealing, in a separate transaction.
//! 2. Send each member a *delivery*: the root key, encrypted to the member's long-term *enrolment
//!    key*. The member derives its share, stores the share, and signs an acknowledgement.
//! 3. Commit the change, if the acknowledgements reach the threshold. The dealing is *complete* if
//!    all members have acknowledged. Otherwise the dealing is *pending*, and the old root key stays
//!    valid too.
//!
//! The commits carry *guards*, and so fail with a conflict if a record has changed since the read.
//! An interruption before step 3 loses only the epoch number. `reconcile::shares` later serves the
//! absent members.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, outcome_unknown, precondition, unavailable};
use conclave_audit::parameters::{REVOKED_SERIALS, Step};
use conclave_crypto::{Key, SystemEntropy};
use conclave_kms::certificates::CertificateWrites;
use conclave_proto::Feature;
use conclave_proto::record::ShareCounter;
use conclave_seal::Roster;
use conclave_seal::dealing::{self, DealingError, DealingParams, NewOperators};
use conclave_seal::delivery::Delivery;
use conclave_seal::members::recipients;
use conclave_seal::{Dealing, DealingInputs, EpochNumber, Plan, RaftId, SealKind, rules};
use conclave_store::{GuardDigest, Kind, RecordId, View, Write, public};
use conclave_transport::call;
use futures::future::join_all;
use prost::Message;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::admin::outcome::Phase;
use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT, StepError};
use crate::admin::reservation::{end_reservation, open_reservation};
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::hosted::records::{Guards, read_with_guard};
use crate::node::pending::StartKeysByMember;
use crate::peer::dialer::RequiredProof;
use crate::unseal::effects::apply_effects_for_request;

/// How long a member may take to store its share. A slow HSM may need most of this time. A member
/// that takes longer gets the share again later.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the error of a failed dealing may wait for the end of its reservation.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit on attempts after conflicts. Conflicting changes are rare, so more attempts indicate
/// an error.
const DEALINGS_MAX: u32 = 3;

/// The recipients of a new root key, and the changes to commit with the dealing.
pub(crate) struct DealingChange {
    /// The newest share epoch when the command decided to deal. The dealing fails after a newer
    /// epoch, so that a delayed attempt cannot undo a later exclusion.
    pub(crate) replaces: EpochNumber,
    /// The recipients of the shares.
    pub(crate) members: Roster,
    /// The guard on the members record. A concurrent change of the record conflicts.
    pub(crate) members_guard: Option<GuardDigest>,
    /// Whether the voters change too.
    pub(crate) changes_voters: bool,
    /// Whether a new domain key (the key that encrypts the records) must follow. A removed node or
    /// the process of an abandoned admission knows the present key.
    pub(crate) domain_key_due: bool,
    /// Whether the share threshold must not fall, although a member leaves.
    pub(crate) keeps_threshold: bool,
    /// New members. The commit requires their acknowledgements.
    pub(crate) must_store: Vec<RaftId>,
    /// A new operator key.
    pub(crate) operators: Option<NewOperators>,
    /// Set for the removal of a stolen node. Only processes that an operator has authenticated get
    /// a share. A member without an acknowledgement gets no second delivery, and must be replaced.
    pub(crate) theft: Option<TheftDealing>,
    /// The certificates of a leaving node.
    pub(crate) revoked: CertificateWrites,
    /// Whether the commit completes the procedure.
    pub(crate) is_last_step: bool,
}

/// The additional parts of a dealing after a theft.
pub(crate) struct TheftDealing {
    /// The in-memory keys of the authenticated processes. The deliveries are encrypted to these
    /// keys instead of the enrolment keys, which an attacker may have copied from a disk.
    pub(crate) start_keys: StartKeysByMember,
    pub(crate) operators: NewOperators,
}

impl DealingChange {
    /// A dealing to the present members.
    pub(crate) fn deal_to(
        replaces: EpochNumber,
        members: Roster,
        members_guard: Option<GuardDigest>,
    ) -> Self {
        Self {
            replaces,
            members,
            members_guard,
            changes_voters: false,
            keeps_threshold: false,
            domain_key_due: false,
            must_store: Vec::new(),
            operators: None,
            theft: None,
            revoked: CertificateWrites::default(),
            is_last_step: false,
        }
    }

    /// A dealing with a change of the voters. A majority of the next members must be open, to store
    /// their shares.
    pub(crate) fn members_change(
        replaces: EpochNumber,
        next: Roster,
        members_guard: Option<GuardDigest>,
        must_store: Vec<RaftId>,
    ) -> DealingChange {
        DealingChange {
            changes_voters: true,
            domain_key_due: true,
            must_store,
            ..DealingChange::deal_to(replaces, next, members_guard)
        }
    }
}

impl AdminProcedure<'_> {
    /// Deals a new root key, delivers the shares, and commits the change. Starts over after a
    /// conflict, but fails if the members have changed or another dealing has begun or ended. The
    /// other dealing may be a retry of this command, and the operator may have gone on since.
    pub(crate) async fn deal(&self, change: DealingChange) -> Result<EpochNumber, RequestError> {
        let last_dealt = || self.hosted.dealings().map(|dealings| Some(dealings?.last_dealt));
        let before = last_dealt()?;
        let (mut attempt, mut expected) = (1, before);
        loop {
            match self.deal_once(&change, &mut expected).await {
                Err(StepError::Conflict)
                    if attempt < DEALINGS_MAX
                        && self.has_same_members(&change)
                        && last_dealt()? == expected =>
                {
                    info!(
                        attempt,
                        "the new root key conflicts with a concurrent change, starting over"
                    );
                    attempt += 1;
                    // Do not wait for the reconciler. After a failed reload, the next attempt
                    // reports the reason.
                    let _ = self.hosted.refresh_keyring();
                }
                Ok(number) => return Ok(number),
                Err(error) => {
                    self.abandon(expected.filter(|_| expected != before)).await;
                    return Err(error.into());
                }
            }
        }
    }

    /// Ends the reservation `number` of this dealing. If that fails, the leader does it later.
    async fn abandon(&self, number: Option<EpochNumber>) {
        if let Ok(Some(reservation)) = open_reservation(self.hosted)
            && Some(reservation.number) == number
        {
            let _ = timeout(ABANDON_TIMEOUT, end_reservation(self.hosted, reservation)).await;
        }
    }

    /// Whether the members are the same as when the change was prepared.
    fn has_same_members(&self, change: &DealingChange) -> bool {
        let members = RecordId::singleton(Kind::Members);
        self.hosted.replica.view().guard(&members) == change.members_guard
    }

    /// Sets `last_dealt` to the epoch that this attempt reserves.
    async fn deal_once(
        &self,
        change: &DealingChange,
        last_dealt: &mut Option<EpochNumber>,
    ) -> Result<EpochNumber, StepError> {
        let (hosted, theft) = (self.hosted, change.theft.as_ref());
        let names: Vec<&str> =
            change.members.share_holders().iter().map(|member| member.name.as_str()).collect();
        let recipient_ids = change.members.share_holders().iter().map(|it| RaftId(it.raft_id));
        if !rules::may_deal(hosted.raft_id(), recipient_ids) {
            let reason = "this node would get no share of the new root key, and so must not generate it; run the command at another member";
            return Err(unavailable(reason).into());
        }
        let (mut inputs, mut guards) = dealing_inputs(hosted)?;
        if inputs.epochs.newest().number != change.replaces {
            return Err(unavailable("another new root key came first; retry").into());
        }
        inputs.epochs.domain_key_due |= change.domain_key_due;
        guards.insert(RecordId::singleton(Kind::Members), change.members_guard);
        let (number, reserved) = self.reserve_epoch(&inputs, &guards, &names).await?;
        guards.insert(RecordId::singleton(Kind::ShareCounter), reserved);
        *last_dealt = Some(number);
        // The reservation ends all earlier uncommitted dealings. Drop their shares and root keys,
        // so a recipient cannot use such a key to prove that it is open (holds a valid root key).
        if let Some(dealings) = hosted.dealings()? {
            let effects = hosted.seal().drop_abandoned_shares(&dealings);
            apply_effects_for_request(hosted, effects)?;
        }

        let mut recipients = recipients(change.members.share_holders())
            .map_err(|error| precondition(error.to_string()))?;
        for recipient in &mut recipients {
            let start_key = theft.and_then(|theft| theft.start_keys.get(&recipient.raft_id));
            recipient.enrolment_key = *start_key.unwrap_or(&recipient.enrolment_key);
        }
        if theft.is_some() {
            // The previous operator key stays in the record only for members that get their new
            // share late. After a theft, a member stores its new share now or never.
            inputs.operator.previous = None;
        }
        let operators = theft.map(|theft| &theft.operators).or(change.operators.as_ref());
        let threshold_min = change.keeps_threshold.then(|| inputs.epochs.newest().threshold);
        // A dealing after a theft is never pending.
        let has_wraps = theft.is_none() && Feature::RootKeyWraps.is_in(hosted.feature_level());
        hosted.unwrap_complete_root();
        let complete = inputs.epochs.complete.number;
        let complete_root = hosted.credentials.roots().get(complete).map(Key::duplicate);
        let complete_root = complete_root.as_ref().filter(|_| has_wraps);
        let params =
            DealingParams { number, members: &recipients, threshold_min, operators, complete_root };
        let dealt = hosted.with_keyring(|keyring| {
            let keyring = keyring.ok_or_else(|| unavailable("this node was sealed meanwhile"))?;
            dealing::prepare(keyring, &inputs, &params, &mut SystemEntropy).map_err(|error| {
                match error {
                    // The domain keys have changed, or the keyring is out of date.
                    DealingError::StaleKeyring => StepError::Conflict,
                    error => precondition(error.to_string()).into(),
                }
            })
        })?;
        let acknowledged = self.deliver_shares(&dealt, change).await?;
        let mut writes = dealt
            .writes(&acknowledged, theft.is_some())
            .map_err(|error| explain_refused_commit(&error, &change.members))?;
        let missing = names.len() - acknowledged.len();
        let mut parameters = vec![
            Step::Commit.to_parameter(),
            ("epoch", number.to_string()),
            ("threshold", dealt.epoch.threshold.to_string()),
            ("missing", missing.to_string()),
        ];
        parameters.extend(change.revoked.to_parameter(REVOKED_SERIALS));
        writes.extend_from_slice(&change.revoked.writes);
        let revision = if change.changes_voters {
            // The resources are the members that stay, and a replacement has the action AddNodes.
            let present = self.roster()?;
            let stays = |name: &String| change.members.voter_named(name).is_some();
            let leaving = present.voters().iter().find(|member| !stays(&member.name));
            parameters.extend(leaving.map(|member| ("removed", member.name.clone())));
            writes.push(self.end_admissions(&names, &mut guards)?);
            self.commit_members(&change.members, guards, writes, &parameters).await?
        } else {
            self.commit_step(guards, writes, &parameters, &names).await?
        };
        if change.is_last_step {
            self.reach(Phase::Ended);
        }
        info!(epoch = %number, members = ?names, missing, "a new root key was split into node shares");
        self.adopt_root(&dealt, revision.log_index.0).await?;
        Ok(number)
    }

    /// Commits the next epoch number. Returns the number, and the guard on the updated counter.
    async fn reserve_epoch(
        &self,
        inputs: &DealingInputs,
        guards: &Guards,
        names: &[&str],
    ) -> Result<(EpochNumber, Option<GuardDigest>), StepError> {
        let (counter, counter_guard) =
            read_with_guard(&self.hosted.replica.view(), Kind::ShareCounter)?;
        let (number, reserve) = dealing::reserve_epoch(&counter, &inputs.epochs)
            .map_err(|error| unavailable(error.to_string()))?;
        let mut guards = guards.clone();
        guards.insert(RecordId::singleton(Kind::ShareCounter), counter_guard);
        let parameters = [Step::Deal.to_parameter(), ("epoch", number.to_string())];
        let revision = self.commit_step(guards, vec![reserve], &parameters, names).await?;
        // Guard the counter: a later dealing must abort this dealing, because nodes keep only the
        // last uncommitted root key.
        let replica = &self.hosted.replica;
        let applied = replica.wait_applied(revision.log_index.0, Instant::now() + STEP_TIMEOUT);
        applied.await.map_err(|error| unavailable(error.to_string()))?;
        let (counter, reserved) = read_with_guard(&replica.view(), Kind::ShareCounter)?;
        match ShareCounter::decode(counter.as_ref()) {
            Ok(counter) if counter.last_dealt == number.0 => Ok((number, reserved)),
            _ => Err(StepError::Conflict),
        }
    }

    /// Sends each member its share. Returns the acknowledging members with their kinds of seal.
    async fn deliver_shares(
        &self,
        dealt: &Dealing,
        change: &DealingChange,
    ) -> Result<BTreeMap<RaftId, SealKind>, RequestError> {
        let plan = dealt.plan();
        let sent =
            dealt.deliveries.iter().map(|delivery| self.deliver_share(delivery, &plan, change));
        let mut acknowledged = BTreeMap::new();
        for (delivery, stored) in dealt.deliveries.iter().zip(join_all(sent).await) {
            match stored {
                Ok(seal) => {
                    acknowledged.insert(delivery.to, seal);
                }
                Err(error) if change.must_store.contains(&delivery.to) => return Err(error),
                Err(error) => warn!(
                    reason = error.message,
                    "a member has not stored its new share: check `conclave status`"
                ),
            }
        }
        Ok(acknowledged)
    }

    /// Sends a share, and verifies the member's signed acknowledgement.
    async fn deliver_share(
        &self,
        delivery: &Delivery,
        plan: &Plan,
        change: &DealingChange,
    ) -> Result<SealKind, RequestError> {
        let member = change.members.voter(delivery.to.0);
        let member = member.ok_or_else(|| unavailable("a node share is for an unknown member"))?;
        let theft = change.theft.as_ref();
        if theft.is_some_and(|theft| !theft.start_keys.contains_key(&delivery.to)) {
            return Err(unavailable(format!("the start code of {} was not given", member.name)));
        }
        let mut client = self.client(member, RequiredProof::Open)?;
        let stored = client.store_share(delivery.to_request(plan));
        let stored = call(STORE_TIMEOUT, stored).await.map_err(|error| {
            let (name, reason) = (&member.name, error.message);
            unavailable(format!("{name} did not store its share: {reason}"))
        })?;
        let (domain, dealing) = (self.hosted.domain_id(), &plan.dealing);
        let has_stored = |seal: &SealKind| {
            dealing.verify_acknowledgement(domain, delivery.to, *seal, &stored.signature)
        };
        SealKind::parse(&stored.seal).filter(has_stored).ok_or_else(|| {
            unavailable(format!("{} does not show that it stored its share", member.name))
        })
    }

    /// Drops the admissions of the nodes `names`, which become members. Adds the guard to `guards`.
    fn end_admissions(&self, names: &[&str], guards: &mut Guards) -> Result<Write, RequestError> {
        let id = public::ADMISSIONS.id;
        let view = self.hosted.replica.view();
        let mut admissions = public::ADMISSIONS.read(&view)?.unwrap_or_default();
        guards.insert(id, view.guard(&id));
        admissions.admissions.retain(|admission| {
            admission.member.as_ref().is_some_and(|member| !names.contains(&member.name.as_str()))
        });
        Ok(Write::put(id, admissions.encode_to_vec()))
    }

    /// Installs the new root key after the commit at `index`. The dealer generated the key, and
    /// needs no shares from other nodes.
    ///
    /// # Errors
    /// If this node has not applied the commit. The caller would report success from stale records.
    pub(crate) async fn adopt_root(&self, dealt: &Dealing, index: u64) -> Result<(), RequestError> {
        let hosted = self.hosted;
        let deadline = Instant::now() + STEP_TIMEOUT;
        if hosted.replica.wait_applied(index, deadline).await.is_err() {
            return Err(outcome_unknown(
                "the new root key is committed, but this node lags; check `conclave status`",
            ));
        }
        let is_holder = hosted.share_epochs()?.is_some_and(|epochs| {
            epochs.get(dealt.epoch.number).is_some_and(|e| e.holder(hosted.raft_id()).is_some())
        });
        if is_holder {
            hosted.adopt_root(dealt.epoch.number, dealt.root.duplicate());
        }
        // A restarted node is sealed, and applies its log only up to the commit index on its own
        // disk. Persist the commit index, so a majority knows the new dealing after a power loss.
        if hosted.replica.persist_commit_index(deadline).await.is_err() {
            warn!(
                "the new root key is committed, but a majority may not know this after a loss of power"
            );
        }
        Ok(())
    }
}

/// Names the member that a dealing would lock out.
fn explain_refused_commit(error: &DealingError, members: &Roster) -> RequestError {
    let stranded = match error {
        DealingError::Stranded { member } => members.voter(member.0),
        _ => None,
    };
    match stranded.map(|member| &member.name) {
        Some(name) => precondition(format!(
            "{name} has not stored its share of the new root key, and could never open again without it. Start and unseal {name}, or remove it first. If it is a new member, you can also end the pending rotation that `conclave status` shows, with `conclave node exclude`"
        )),
        None => unavailable(error.to_string()),
    }
}
