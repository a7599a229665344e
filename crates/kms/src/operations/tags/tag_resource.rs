//! TagResource: adds tags to a key, or replaces their values.

use crate::model::key_state::check_metadata_editable;
use crate::model::records::stored_tags;
use crate::model::refusal::residency::ResidencyRefusal;
use crate::model::residency::Rule;
use crate::operations::prelude::*;
use crate::operations::replication::{check_copies_covered, save_key};
use crate::params::Tags;

#[derive(Debug)]
pub(crate) struct TagResource {
    key: KeyRef,
    tags: Tags,
}

impl TagResource {
    pub(crate) fn parse(request: v1::TagResourceRequest) -> Result<Self, Refusal> {
        let tags = Tags::parse_proto(request.tags)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, tags })
    }
}

impl Operation for TagResource {
    fn action(&self) -> Action {
        Action::TagResource
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put_all("Tag.", self.tags.pairs());
    }
}

impl WriteOperation for TagResource {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        change_tags(txn, &self.key, |key| self.tags.merge_into(&key.tags))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::TagResource(v1::TagResourceResponse {})
    }
}

pub(super) fn change_tags(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    change: impl FnOnce(&KeyRecord) -> Result<Tags, Refusal>,
) -> Result<WriteOutcome, Abort> {
    let key = txn.find_key(key)?;
    check_metadata_editable(key.state, &txn.key_arn(&key))?;
    let tags = change(&key)?;
    // Skip a write without changes. Encrypting the record anew changes its digest, so every
    // concurrent request that read the key would have to run again.
    if tags.pairs() != key.tags {
        let (rules, regions) = (txn.reads.residency()?, txn.reads.allowed_regions()?);
        rules.check_tags(key.id, &key.tags, tags.pairs(), &regions).map_err(Refusal::from)?;
        let is_new_pin =
            |rule: &&Rule| rule.pins(key.id, tags.pairs()) && !rule.pins(key.id, &key.tags);
        for rule in rules.iter().filter(is_new_pin) {
            let copies = key.copies.iter().flat_map(|copies| copies.other_copies());
            if let Err(outside) = check_copies_covered(txn, rule, copies)? {
                return Err(Refusal::from(ResidencyRefusal::CopyOutside(Box::new(outside))).into());
            }
        }
        let mut stored = key.to_stored();
        stored.tags = stored_tags(tags.pairs());
        save_key(txn, &key, &mut stored)?;
    }
    Ok(WriteOutcome::empty(txn.now_ms))
}
