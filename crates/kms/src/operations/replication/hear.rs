//! What a copy does with the news of another copy, from a request or from an answer.

#![expect(clippy::disallowed_methods, reason = "sends key material to a linked domain")]

use std::collections::BTreeSet;

use conclave_audit::parameters::{MATERIAL_SENT, MATERIAL_STORED};
use conclave_proto::link::SharedKey;
use conclave_proto::record;

use super::pins::{find_binding_rules, may_cross};
use super::save::{Audience, store_copy};
use crate::model::material::MaterialId;
use crate::model::records::EditableKey;
use crate::model::replication::{
    Bug, CopyState, KeyCopy, KeyKind, Link, LinkPeer, Offer, Replication, SharedState,
};
use crate::operations::prelude::*;

/// Our copy of a key, during a step of the exchange.
pub(super) struct OwnCopy {
    kind: KeyKind,
    /// `None` for a new replica.
    old: Option<EditableKey>,
    pub(super) stored: EditableKey,
}

impl OwnCopy {
    pub(super) fn of(txn: &TxnBuilder<'_>, key: &KeyRecord) -> Self {
        let mut stored = key.to_stored();
        let original = || Replication::original(&txn.domain.name, txn.keyring.domain());
        stored.copies.get_or_insert_with(original);
        let kind = KeyKind { spec: key.spec, usage: key.usage, external: key.external };
        Self { kind, old: Some(key.to_stored()), stored }
    }

    pub(super) fn new_replica(kind: KeyKind, stored: EditableKey) -> Self {
        Self { kind, old: None, stored }
    }

    pub(super) fn state(&self, txn: &TxnBuilder<'_>) -> CopyState {
        let (domain, permanent_id) = (txn.domain.name.clone(), txn.keyring.domain());
        CopyState {
            holder: KeyCopy { domain, permanent_id, id: self.stored.copies().copy_id },
            kind: self.kind,
            shared: self.stored.shared_state(),
            material: self.stored.materials().into_keys().collect(),
            primary_recovery_ms: 0,
        }
    }

    /// Like [`Self::state`], with all that a merge needs.
    pub(super) fn state_to_merge(
        &self,
        txn: &mut TxnBuilder<'_>,
    ) -> Result<CopyState, DecideError> {
        let mut state = self.state(txn);
        if self.kind.external && self.stored.pending.is_some() {
            let copies = self.stored.copies();
            state.primary_recovery_ms = match copies.is_primary() {
                true => txn.reads.theft_ms()?,
                false => {
                    let link = txn.reads.link(&copies.header.primary_copy().domain)?;
                    link.and_then(|it| it.stored.peer).map_or(u64::MAX, |peer| peer.recovery_ms)
                }
            };
        }
        Ok(state)
    }

    /// Writes the copy and its tasks, and returns the domains that got a task.
    pub(super) fn store(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        audience: Audience<'_>,
    ) -> Result<BTreeSet<String>, DecideError> {
        let told = store_copy(txn, self.old.as_ref(), &mut self.stored, audience)?;
        let Replication { header, pins, .. } = self.stored.copies();
        let domains: Vec<_> = header.copies.iter().map(|copy| copy.domain.as_str()).collect();
        txn.add_parameter("Copies", domains.join(","));
        txn.add_parameter("Primary", header.primary_copy().domain.clone());
        txn.add_parameter("State", format!("{}.{}", header.epoch, header.serial));
        if !pins.is_empty() {
            txn.add_parameter("Pins", pins.iter().cloned().collect::<Vec<_>>().join(","));
        }
        if self.stored.copies().is_detached() {
            txn.add_parameter("Detached", "true".to_owned());
        }
        Ok(told)
    }

    /// Takes over `merged`, the result of a merge with `offer`, and stores the copy.
    pub(super) fn hear(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        offer: &Offer,
        merged: &SharedState,
    ) -> Result<BTreeSet<String>, DecideError> {
        let (before, held) = (self.stored.copies().clone(), self.stored.materials().len());
        let period_before = self.stored.rotation.map(|rotation| rotation.period_days);
        self.stored.set_shared_state(merged, &offer.material);
        let period = self.stored.rotation.map(|rotation| rotation.period_days);
        if period != period_before {
            let days = period.map_or("off".to_owned(), |days| days.to_string());
            txn.add_parameter("RotationDays", days);
        }
        if self.old.is_some() && before.is_primary() && !self.stored.copies().is_primary() {
            txn.add_parameter("SteppedDown", "true".to_owned());
        }
        let gained = self.stored.materials().len().saturating_sub(held);
        if gained > 0 {
            txn.add_parameter(MATERIAL_STORED, gained.to_string());
        }
        let peer = &offer.state;
        // Nobody else would tell these copies that the winner does not list them.
        let is_dropped = |copy: &&KeyCopy| !merged.header.lists(copy) && **copy != peer.holder;
        let mut also: Vec<_> = before.task_targets().filter(is_dropped).cloned().collect();

        let copies = self.stored.copies_mut();
        if peer.holder.id == copies.header.primary {
            copies.is_handing_over &= peer.shared.header.epoch < copies.header.epoch;
            copies.is_primary_lost = false;
        }
        if peer.is_detached() && peer.shared.header > copies.header {
            // We lag or were restored, and the copy stays detached whatever we send.
            record_loss(txn, copies, &peer.holder);
        } else if copies.is_primary() && copies.header.lists(&peer.holder) {
            let id = peer.holder.id;
            if merged.content.pending.is_some_and(|pending| offer.has_stored(&pending)) {
                copies.confirmed.insert(id);
            } else if self.kind.external && copies.confirmed.remove(&id) {
                // The copy has deleted the material, or the message is old. Ask again.
                also.push(peer.holder.clone());
            }
        }
        // The message may be older than the news of its sender's end, or than the primary's drop of
        // our new copy. Nobody repeats such news, so we ask.
        let was_relied_on = self.old.is_some() && before.relies_on(&peer.holder);
        let was_awaited = copies.awaited.remove(&peer.holder.id);
        if was_awaited || !was_relied_on && copies.relies_on(&peer.holder) {
            also.push(peer.holder.clone());
        }
        let informed = Some((peer.holder.id, &peer.shared));
        self.store(txn, Audience { also, informed, create: None })
    }

    /// Draws the consequences of the news that the copy `gone` does not exist, and stores our copy.
    pub(super) fn forget(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        gone: &KeyCopy,
    ) -> Result<BTreeSet<String>, DecideError> {
        let copies = self.stored.copies_mut();
        if !copies.header.lists(gone) {
            return Ok(BTreeSet::new());
        }
        record_loss(txn, copies, gone);
        self.store(txn, Audience::default())
    }

    /// Like [`Self::forget`], for a copy that nobody has deleted. A deletion of the primary goes on
    /// waiting for it, because the primary may be the last copy of a key that is in use.
    pub(super) fn miss(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        lost: &KeyCopy,
    ) -> Result<BTreeSet<String>, DecideError> {
        let is_waiting = self.stored.state() == record::KeyState::PendingReplicaDeletion
            && !conclave_planted_bugs::Bug::LostReplicaCountsAsDestroyed.is_active();
        let copies = self.stored.copies_mut();
        if !(is_waiting && copies.is_primary() && copies.header.lists(lost)) {
            return self.forget(txn, lost);
        }
        copies.awaited.insert(lost.id);
        self.store(txn, Audience::default())
    }

    /// Builds the message for the copy `to`. This is the only place where material leaves: only
    /// generated material, for a listed copy, within the pins, and not what the copy `has`.
    pub(super) fn offer_to(
        &self,
        txn: &mut TxnBuilder<'_>,
        to: &KeyCopy,
        link: &Link,
        has: &BTreeSet<MaterialId>,
    ) -> Result<SharedKey, DecideError> {
        let own = self.state(txn);
        let is_listed = own.shared.header.lists(to) || Bug::MaterialForUnlistedCopy.is_active();
        let mut leaving = self.stored.materials();
        leaving.retain(|id, _| is_listed && !self.kind.external && !has.contains(id));
        if !leaving.is_empty() && !may_cross(&find_binding_rules(txn, &self.stored)?, link) {
            leaving.clear();
            txn.add_parameter("MaterialWithheld", "true".to_owned());
        }
        if !leaving.is_empty() {
            txn.add_parameter(MATERIAL_SENT, leaving.len().to_string());
        }
        Ok(Offer::encode(&own, |id| leaving.get(id).copied()))
    }
}

/// A primary drops the copy `lost`, and a replica that has followed it may be promoted.
fn record_loss(txn: &mut TxnBuilder<'_>, copies: &mut Replication, lost: &KeyCopy) {
    if copies.is_primary() && copies.header.lists(lost) {
        copies.header.drop_copy(lost.id);
        txn.add_parameter("Dropped", lost.domain.clone());
    } else if copies.header.primary_copy() == lost {
        (copies.is_primary_lost, copies.is_handing_over) = (true, false);
        txn.add_parameter("PrimaryLost", "true".to_owned());
    }
}

/// Reads the link of `peer` under a guard, and checks that keys may pass.
pub(super) fn check_link(txn: &mut TxnBuilder<'_>, peer: &LinkPeer) -> Result<Link, Abort> {
    let Some(link) = txn.reads.link(&peer.name)? else {
        let (own, name) = (txn.domain.name.clone(), peer.name.clone());
        return Err(LinkRefusal::NoLink { own, name }.into());
    };
    link.check_peer(txn.domain, peer)?;
    describe_domain(txn, &link);
    Ok(link)
}

/// Tells the residency report which domain is behind `link`, and where the domain may be.
pub(super) fn describe_domain(txn: &mut TxnBuilder<'_>, link: &Link) {
    txn.add_parameter("Regions", link.stored.regions.join(","));
    if let Some(id) = link.permanent_id() {
        txn.add_parameter("PermanentId", id.to_string());
    }
}
