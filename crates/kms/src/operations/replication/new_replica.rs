//! The checks and the creation of a replica, in the replica's domain. The dry run shares the checks.

use conclave_audit::annotation::policy_digest;
use conclave_proto::link::Creation;
use conclave_proto::record::{self, RuleBorder};
use conclave_store::{ChildSet, Kind};

use super::hear::OwnCopy;
use super::pins::check_copies_covered;
use crate::engine::reads::{key_record_id, tombstone_record_id};
use crate::model::records::{EditableKey, stored_tags};
use crate::model::refusal::bounds::foreign_text;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::replication::{
    CopyId, KeyCopy, Offer, Replication, adopt, check_borders, is_related,
};
use crate::model::residency::Rule;
use crate::operations::policies::{annotate_default_policy, check_in_domain, put_policy};
use crate::operations::prelude::*;
use crate::params::{Description, PolicyDocument, Tags};

/// The properties of a new replica.
#[derive(Debug)]
pub(super) struct NewReplica {
    description: Description,
    tags: Tags,
    policy: Option<PolicyDocument>,
    /// The caller of ReplicateKey, in the other domain.
    principal: String,
    /// The sender's rules that pin the key.
    rules: Vec<RuleBorder>,
}

impl NewReplica {
    pub(super) fn parse(creation: Creation) -> Result<Self, Refusal> {
        let replica = creation.replica.unwrap_or_default();
        check_borders(&creation.rules)?;
        let policy = Some(replica.policy).filter(|policy| !policy.is_empty());
        Ok(Self {
            description: Description::parse(replica.description)?,
            tags: Tags::parse(replica.tags.into_iter().map(|tag| (tag.key, tag.value)))?,
            policy: policy.map(PolicyDocument::parse).transpose()?,
            principal: foreign_text(&replica.principal),
            rules: creation.rules,
        })
    }

    /// Checks that this domain accepts the replica. `own` is a copy that the primary does not list.
    pub(super) fn check(
        &self,
        txn: &mut TxnBuilder<'_>,
        key: KeyId,
        offer: &Offer,
        own: Option<&OwnCopy>,
    ) -> Result<(), Abort> {
        txn.add_parameter("RemotePrincipal", self.principal.clone());
        let arn = txn.domain.key_arn(key);
        self.check_rules(txn, key, offer)?;
        if let Some(own) = own {
            let state = own.state(txn);
            if !state.is_detached() && state.shared.header > offer.state.shared.header {
                return Err(LinkRefusal::CopyExists { arn }.into());
            }
            return Ok(());
        }
        if let Some(policy) = &self.policy {
            check_in_domain(txn, policy.policy())?;
        }
        // The grants of a destroyed copy would apply to the new copy.
        if !txn.reads.children(ChildSet::new(key_record_id(key), Kind::Grant), 1).is_empty() {
            return Err(LinkRefusal::GrantsRemain { arn }.into());
        }
        txn.check_key_quota()?;
        Ok(())
    }

    /// Creates the copy with the id `copy`, or lists the copy `own` again under that id. A copy that
    /// exists keeps its own properties.
    pub(super) fn create(
        &self,
        txn: &mut TxnBuilder<'_>,
        (key, copy): (KeyId, CopyId),
        offer: &Offer,
        own: Option<OwnCopy>,
    ) -> Result<OwnCopy, Abort> {
        let (domain, permanent_id) = (txn.domain.name.clone(), txn.keyring.domain());
        let header = &offer.state.shared.header;
        let is_listed = header.lists(&KeyCopy { domain, permanent_id, id: copy });
        if !is_listed || copy == CopyId::ORIGINAL || offer.state.is_detached() {
            return Err(LinkRefusal::Malformed { part: "order to create a replica" }.into());
        }
        let former_ids = match &own {
            Some(own) if !is_related(&own.state(txn), &offer.state) => {
                return Err(LinkRefusal::Unrelated.into());
            }
            Some(own) => own.stored.copies().used_ids(),
            None => {
                let tombstone = txn.reads.tombstone(key)?.unwrap_or_default();
                tombstone.copy_ids.into_iter().map(CopyId).collect()
            }
        };
        if former_ids.contains(&copy) {
            return Err(LinkRefusal::CopyEnded { arn: txn.domain.key_arn(key) }.into());
        }
        self.check(txn, key, offer, own.as_ref())?;
        txn.add_parameter(if own.is_some() { "Relisted" } else { "Created" }, "true".to_owned());
        let mut own = match own {
            Some(own) => own,
            None => self.start_copy(txn, key, offer)?,
        };
        own.stored.copies_mut().rename_copy(copy);
        own.stored.copies_mut().former_ids = former_ids;
        let adopted = adopt(&own.state_to_merge(txn)?, &offer.state).map_err(LinkRefusal::from)?;
        own.hear(txn, offer, &adopted)?;
        Ok(own)
    }

    /// A copy without versions, which the adoption of the offer completes.
    fn start_copy(
        &self,
        txn: &mut TxnBuilder<'_>,
        key: KeyId,
        offer: &Offer,
    ) -> Result<OwnCopy, Abort> {
        let kind = offer.state.kind;
        let mut stored = EditableKey::new(record::Key {
            id: key.bytes().to_vec(),
            description: self.description.as_str().to_owned(),
            tags: stored_tags(self.tags.pairs()),
            created_ms: txn.now_ms,
            spec: kind.spec.to_proto() as i32,
            usage: kind.usage.to_proto() as i32,
            external: kind.external,
            multi_region: true,
            ..Default::default()
        });
        stored.set_state(if kind.external { KeyState::PendingImport } else { KeyState::Enabled });
        stored.copies = Some(Replication::original(&txn.domain.name, txn.keyring.domain()));
        if let Some(policy) = &self.policy {
            // The other domain has made the lockout check, since the caller is its principal.
            put_policy(txn, key, policy, true)?;
            txn.add_parameter("PolicySha256", policy_digest(policy.text()));
            txn.annotations.add_policy(policy.text());
        } else {
            annotate_default_policy(txn);
        }
        for (name, value) in self.tags.pairs() {
            txn.add_parameter(&format!("Tag.{name}"), value.clone());
        }
        if txn.reads.tombstone(key)?.is_some() {
            txn.delete(tombstone_record_id(key));
        }
        Ok(OwnCopy::new_replica(kind, stored))
    }

    /// The rules in the message count too, because they may be newer than the last greeting.
    fn check_sender_covered(
        &self,
        txn: &mut TxnBuilder<'_>,
        rule: &Rule,
        sender: &KeyCopy,
    ) -> Result<(), Abort> {
        let mut link = txn.reads.link(&sender.domain)?.ok_or(Refusal::Conflict)?;
        if let Some(peer) = &mut link.stored.peer {
            peer.rules.extend(self.rules.iter().cloned());
        }
        Ok(link.check_covered_by(rule).map_err(Refusal::from)?)
    }

    fn check_rules(
        &self,
        txn: &mut TxnBuilder<'_>,
        key: KeyId,
        offer: &Offer,
    ) -> Result<(), Abort> {
        let (rules, regions) = (txn.reads.residency()?, txn.reads.allowed_regions()?);
        let (own, shared, sender) = (txn.domain, &offer.state.shared, &offer.state.holder);
        // The sender has checked our rules as of our last greeting.
        for border in &self.rules {
            let rule = rules.get(&border.name);
            if !rule.is_some_and(|rule| rule.regions.iter().all(|it| border.regions.contains(it))) {
                let (rule, domain) = (border.name.clone(), own.name.clone());
                return Err(Refusal::from(ResidencyRefusal::RuleMissing { rule, domain }).into());
            }
        }
        let tags = self.tags.pairs();
        for rule in rules.iter().filter(|rule| rule.binds(key, tags, &shared.pins)) {
            if !rule.covers(&regions) {
                let (rule, regions, outside) = rule.border(&regions);
                let refusal = ResidencyRefusal::KeptOut { rule, regions, outside };
                return Err(Refusal::from(refusal).into());
            }
            if rule.pins(key, tags) {
                self.check_sender_covered(txn, rule, sender)?;
                let others = shared.header.copies.iter().filter(|it| it.domain != sender.domain);
                check_copies_covered(txn, rule, others)?.map_err(Refusal::from)?;
            }
        }
        Ok(())
    }
}
