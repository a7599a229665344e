//! ReplicateKey: lists a new copy in a linked domain, and writes the task that creates the copy.
//!
//! A failure of the local checks or of the dry run changes nothing. The list of copies is in the
//! key's record, so a concurrent TagResource conflicts, and one of the two requests sees the other.

use conclave_audit::parameters::REPLICA_REGION;
use conclave_proto::link::{CheckKeyRequest, Creation};
use conclave_proto::record;
use prost::Message;

use super::hear::{OwnCopy, describe_domain};
use super::pins::find_binding_rules;
use super::save::{Audience, check_changeable};
use super::tasks::random_number;
use crate::engine::authorize::check_lockout;
use crate::engine::link_question::LinkAnswer;
use crate::model::access::default_key_policy;
use crate::model::key_state::check_usable;
use crate::model::replication::{COPIES_MAX, CopyId, KeyCopy, Offer, borders_of};
use crate::operations::metadata::api_tags;
use crate::operations::policies::describe_policy;
use crate::operations::prelude::*;
use crate::params::{Description, PolicyDocument, RegionName, Tags};

/// The limit on the policy, the tags and the description together, which share the record of a task.
const PROPERTIES_BYTES_MAX: usize = 56 << 10;

#[derive(Debug)]
pub(crate) struct ReplicateKey {
    key: KeyRef,
    region: RegionName,
    description: Description,
    tags: Tags,
    policy: Option<PolicyDocument>,
    bypass_lockout_check: bool,
    dry_run: LinkAnswer,
}

impl ReplicateKey {
    pub(crate) fn parse(request: v1::ReplicateKeyRequest) -> Result<Self, Refusal> {
        let policy = Some(request.policy).filter(|policy| !policy.is_empty());
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            region: RegionName::parse("replicaRegion", request.replica_region)?,
            description: Description::parse(request.description)?,
            tags: Tags::parse_proto(request.tags)?,
            policy: policy.map(PolicyDocument::parse).transpose()?,
            bypass_lockout_check: request.bypass_policy_lockout_safety_check,
            dry_run: LinkAnswer::default(),
        })
    }

    fn replica_domain(&self, own: &DomainInfo) -> DomainInfo {
        DomainInfo { name: self.region.as_str().to_owned(), account: own.account.clone() }
    }

    fn check_policy(&self, txn: &mut TxnBuilder<'_>, key: KeyId) -> Result<(), Abort> {
        let Some(policy) = self.policy.as_ref().map(PolicyDocument::policy) else { return Ok(()) };
        // Only the replica's domain knows its accounts, and checks them in the dry run.
        if self.bypass_lockout_check {
            return Ok(());
        }
        let domain = self.replica_domain(txn.domain);
        check_lockout(txn, (&domain, key), policy)
    }

    fn properties(&self, principal: &str) -> record::NewReplica {
        let tag = |(key, value): &(String, String)| record::ReplicaTag {
            key: key.clone(),
            value: value.clone(),
        };
        record::NewReplica {
            description: self.description.as_str().to_owned(),
            tags: self.tags.pairs().iter().map(tag).collect(),
            policy: self.policy.as_ref().map_or("", PolicyDocument::text).to_owned(),
            principal: principal.to_owned(),
        }
    }
}

impl Operation for ReplicateKey {
    fn action(&self) -> Action {
        Action::ReplicateKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put(REPLICA_REGION, self.region.as_str());
        audit.put_non_empty("Description", self.description.as_str());
        audit.put_all("Tag.", self.tags.pairs());
        if !self.tags.pairs().is_empty() {
            audit.require_action(Action::TagResource.policy_name(), Target::Domain);
        }
        if let Some(policy) = &self.policy {
            describe_policy(audit, policy, self.bypass_lockout_check);
        }
    }

    fn awaited_change(&self) -> Option<(&KeyRef, Option<&str>)> {
        Some((&self.key, Some(self.region.as_str())))
    }
}

impl WriteOperation for ReplicateKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let (key, name) = (txn.find_key(&self.key)?, self.region.as_str());
        // AWS KMS replicates a key before its material is imported.
        if key.state != KeyState::PendingImport {
            check_usable(key.state, &txn.key_arn(&key))?;
        }
        check_multi_region(txn, &key)?;
        // The replica would encrypt at once.
        if key.awaits_journal() {
            return Err(JournalRefusal::Unsaved { arn: txn.key_arn(&key) }.into());
        }
        let counting = check_changeable(txn, &key)?;
        if name == txn.domain.name || counting.iter().any(|(copy, _)| copy.domain == name) {
            let arn = self.replica_domain(txn.domain).key_arn(key.id);
            return Err(LinkRefusal::CopyExists { arn }.into());
        }
        let Some(link) = txn.reads.link(name)? else {
            let (own, name) = (txn.domain.name.clone(), name.escape_debug().to_string());
            return Err(LinkRefusal::NoLink { own, name }.into());
        };
        link.check_usable(txn.domain)?;
        let permanent_id = link.permanent_id().ok_or(Refusal::Conflict)?;
        describe_domain(txn, &link);

        let mut own = OwnCopy::of(txn, &key);
        let rules = find_binding_rules(txn, &own.stored)?;
        for rule in &rules {
            link.check_covered_by(rule).map_err(Refusal::from)?;
            own.stored.copies_mut().add_pin(rule.name());
        }
        self.check_policy(txn, key.id)?;
        let copy =
            KeyCopy { domain: name.to_owned(), permanent_id, id: CopyId(random_number(txn)) };
        own.stored.copies_mut().header.add_copy(copy);
        if own.stored.copies().header.copies.len() > COPIES_MAX {
            return Err(LinkRefusal::CopyLimit { max: COPIES_MAX }.into());
        }
        let replica = self.properties(&txn.caller.principal);
        if replica.encoded_len() > PROPERTIES_BYTES_MAX {
            return Err(LinkRefusal::ReplicaTooLarge { max: PROPERTIES_BYTES_MAX }.into());
        }
        let Some(answer) = self.dry_run.get() else {
            let question = CheckKeyRequest {
                key_id: key.id.bytes().to_vec(),
                from_copy: own.stored.copies().copy_id.0,
                key: Some(Offer::encode(&own.state(txn), |_| None)),
                create: Some(Creation { replica: Some(replica), rules: borders_of(&rules) }),
                counting: counting.into_iter().map(|(copy, _)| copy.domain).collect(),
                ..Default::default()
            };
            return Err(Abort::NeedsAnswer(self.dry_run.ask(name, question)));
        };
        answer?;
        own.store(txn, Audience { create: Some((name, &replica)), ..Audience::default() })?;
        let summary = KeySummary { id: key.id, state: key.state, versions: key.versions() };
        Ok(WriteOutcome::for_key(txn.now_ms, summary))
    }

    /// An idempotency record has no room for the metadata, so `follow_up.rs` completes it.
    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let metadata = outcome.key.map(|key| v1::KeyMetadata {
            key_id: key.id.to_string(),
            arn: self.replica_domain(domain).key_arn(key.id),
            creation_date_ms: outcome.now_ms,
            description: self.description.as_str().to_owned(),
            key_state: "Creating".to_owned(),
            multi_region: true,
            tags: api_tags(self.tags.pairs()),
            ..Default::default()
        });
        let given = self.policy.as_ref().map(|policy| policy.text().to_owned());
        Response::ReplicateKey(v1::ReplicateKeyResponse {
            replica_key_metadata: metadata,
            replica_policy: given.unwrap_or_else(|| default_key_policy(domain)),
            replica_tags: api_tags(self.tags.pairs()),
        })
    }
}

/// Refuses a single-region key, and a domain whose nodes may not know links.
pub(super) fn check_multi_region(txn: &mut TxnBuilder<'_>, key: &KeyRecord) -> Result<(), Abort> {
    // A key from format 1 may have the flag without such an id, which a linked domain requires.
    if !key.multi_region || !key.id.is_multi_region() {
        return Err(Refusal::NotPrimary { arn: txn.key_arn(key) }.into());
    }
    txn.require(Feature::Links)
}
