//! UpdatePrimaryRegion: hands the role of the primary to a replica, or promotes our own replica.
//!
//! The old primary steps down in one transaction, and the new primary steps up when it merges that
//! state. In between, no copy acts as the primary. No timeout reverts the change, because the
//! message may have arrived.

use conclave_proto::link::CheckKeyRequest;

use super::hear::OwnCopy;
use super::pins::{check_copies_covered, find_binding_rules};
use super::replicate_key::check_multi_region;
use super::save::{Audience, check_changeable};
use crate::engine::link_question::LinkAnswer;
use crate::model::key_state::{check_metadata_editable, check_usable};
use crate::model::replication::{COPIES_MAX, Offer};
use crate::operations::prelude::*;
use crate::params::RegionName;

#[derive(Debug)]
pub(crate) struct UpdatePrimaryRegion {
    key: KeyRef,
    region: RegionName,
    dry_run: LinkAnswer,
}

impl UpdatePrimaryRegion {
    pub(crate) fn parse(request: v1::UpdatePrimaryRegionRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        let region = RegionName::parse("primaryRegion", request.primary_region)?;
        Ok(Self { key, region, dry_run: LinkAnswer::default() })
    }

    fn hand_over(&self, txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<(), Abort> {
        let (arn, name) = (txn.key_arn(key), self.region.as_str());
        check_usable(key.state, &arn)?;
        check_multi_region(txn, key)?;
        let counting: Vec<_> = check_changeable(txn, key)?.into_iter().map(|it| it.0).collect();
        let Some(target) = counting.iter().find(|copy| copy.domain == name) else {
            return Err(
                LinkRefusal::NoReplica { arn, name: name.escape_debug().to_string() }.into()
            );
        };
        let mut own = OwnCopy::of(txn, key);
        // A primary without the rule could pass the key on.
        for rule in find_binding_rules(txn, &own.stored)? {
            check_copies_covered(txn, &rule, [target])?.map_err(Refusal::from)?;
        }
        let Some(answer) = self.dry_run.get() else {
            let question = CheckKeyRequest {
                key_id: key.id.bytes().to_vec(),
                from_copy: own.stored.copies().copy_id.0,
                to_copy: target.id.0,
                key: Some(Offer::encode(&own.state(txn), |_| None)),
                counting: counting.iter().map(|copy| copy.domain.clone()).collect(),
                ..Default::default()
            };
            return Err(Abort::NeedsAnswer(self.dry_run.ask(name, question)));
        };
        answer?;
        // These checks come last, so that a change just before has had a round trip to arrive.
        match (&key.pending, key.external) {
            (Some(_), true) => return Err(LinkRefusal::PendingMaterial { arn }.into()),
            (Some(_), false) => return Err(LinkRefusal::RotationInProgress { arn }.into()),
            (None, _) => {}
        }
        for copy in &counting {
            let task = txn.reads.task_record_id(&copy.domain, Some(key.id));
            if txn.reads.guard(task).is_some() {
                return Err(LinkRefusal::ChangeWaiting { arn, name: copy.domain.clone() }.into());
            }
        }
        let copies = own.stored.copies_mut();
        copies.header.set_primary(target.id);
        copies.is_handing_over = true;
        own.store(txn, Audience::default())?;
        Ok(())
    }
}

/// Makes our replica the primary. A pending rotation goes on, because the lost primary may already
/// have encrypted with that version.
fn promote(txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<(), Abort> {
    let arn = txn.key_arn(key);
    check_metadata_editable(key.state, &arn)?;
    check_multi_region(txn, key)?;
    if key.is_primary() {
        return Ok(());
    }
    let mut own = OwnCopy::of(txn, key);
    let state = own.state(txn);
    let old = state.shared.header.primary_copy();
    let copies = own.stored.copies_mut();
    // A detached copy may follow a header with an earlier copy of this domain as the primary.
    let is_gone = copies.is_primary_lost || old.domain == state.holder.domain;
    if !is_gone && txn.reads.counts(old)? {
        return Err(LinkRefusal::PrimaryNotLost { arn, name: old.domain.clone() }.into());
    }
    copies.header.set_primary(state.holder.id);
    if state.is_detached() {
        copies.header.add_copy(state.holder.clone());
    }
    if is_gone {
        copies.header.drop_copy(old.id);
    }
    if copies.header.copies.len() > COPIES_MAX {
        return Err(LinkRefusal::CopyLimit { max: COPIES_MAX }.into());
    }
    (copies.is_primary_lost, copies.is_handing_over) = (false, false);
    txn.add_parameter("PromotedOver", old.domain.clone());
    own.store(txn, Audience::default())?;
    Ok(())
}

impl Operation for UpdatePrimaryRegion {
    fn action(&self) -> Action {
        Action::UpdatePrimaryRegion
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("PrimaryRegion", self.region.as_str());
    }

    /// A promotion waits for nobody, since no task goes to our own domain.
    fn awaited_change(&self) -> Option<(&KeyRef, Option<&str>)> {
        Some((&self.key, Some(self.region.as_str())))
    }
}

impl WriteOperation for UpdatePrimaryRegion {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        match self.region.as_str() == txn.domain.name {
            true => promote(txn, &key)?,
            false => self.hand_over(txn, &key)?,
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdatePrimaryRegion(v1::UpdatePrimaryRegionResponse {})
    }
}
