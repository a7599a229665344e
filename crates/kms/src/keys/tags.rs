use conclave_proto::v1;

use crate::action::Action;
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::fields::{PageLimit, TAGS_MAX, TagKey, TagKeys, Tags};
use crate::key_ref::{DomainInfo, KeyRef};
use crate::keys::metadata::api_tags;
use crate::keys::state::check_metadata_editable;
use crate::operation::{Operation, ReadOperation, WriteOperation};
use crate::records::{KeyRecord, stored_tags};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct TagResource {
    key: KeyRef,
    tags: Tags,
}

impl TryFrom<v1::TagResourceRequest> for TagResource {
    type Error = Refusal;

    fn try_from(request: v1::TagResourceRequest) -> Result<Self, Refusal> {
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
        v1::TagResourceResponse {}.into()
    }
}

#[derive(Debug)]
pub(crate) struct UntagResource {
    key: KeyRef,
    tag_keys: TagKeys,
}

impl TryFrom<v1::UntagResourceRequest> for UntagResource {
    type Error = Refusal;

    fn try_from(request: v1::UntagResourceRequest) -> Result<Self, Refusal> {
        let tag_keys = TagKeys::parse(request.tag_keys)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, tag_keys })
    }
}

impl Operation for UntagResource {
    fn action(&self) -> Action {
        Action::UntagResource
    }

    /// Uses the parameter names of TagResource, with empty values.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        for key in self.tag_keys.as_slice() {
            audit.put(&format!("Tag.{key}"), "");
        }
    }
}

impl WriteOperation for UntagResource {
    /// Removing an absent tag succeeds.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        change_tags(txn, &self.key, |key| Ok(Tags::without(&key.tags, &self.tag_keys)))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        v1::UntagResourceResponse {}.into()
    }
}

fn change_tags(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    change: impl FnOnce(&KeyRecord) -> Result<Tags, Refusal>,
) -> Result<WriteOutcome, Abort> {
    let key = txn.find_key(key)?;
    check_metadata_editable(key.state, &txn.domain.key_arn(key.id))?;
    let tags = change(&key)?;
    // Skip a write without changes: a new ciphertext has a new digest, so every concurrent use of
    // the key would conflict.
    if tags.pairs() != key.tags {
        let mut stored = key.to_stored();
        stored.tags = stored_tags(tags.pairs());
        txn.put_key(&stored);
    }
    Ok(WriteOutcome::empty(txn.now_ms))
}

#[derive(Debug)]
pub(crate) struct ListResourceTags {
    key: KeyRef,
    limit: PageLimit,
    after: Option<TagKey>,
}

impl TryFrom<v1::ListResourceTagsRequest> for ListResourceTags {
    type Error = Refusal;

    fn try_from(request: v1::ListResourceTagsRequest) -> Result<Self, Refusal> {
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(TagKey::from_marker(marker).ok_or(Refusal::InvalidMarker)?),
        };
        let limit = PageLimit::parse(request.limit, TAGS_MAX, TAGS_MAX)?;
        Ok(Self { key: KeyRef::parse_id(&request.key_id)?, limit, after })
    }
}

impl Operation for ListResourceTags {
    fn action(&self) -> Action {
        Action::ListResourceTags
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("Limit", &self.limit.get().to_string());
    }
}

impl ReadOperation for ListResourceTags {
    /// The tags are part of the key's guarded record, so the listing needs no ReadIndex.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let start = match &self.after {
            None => 0,
            Some(after) => key.tags.partition_point(|(key, _)| key.as_str() <= after.as_str()),
        };
        let rest = key.tags.get(start..).unwrap_or_default();
        let page = &rest[..rest.len().min(self.limit.get())];
        let truncated = page.len() < rest.len();
        let last = page.last().filter(|_| truncated);
        Ok(v1::ListResourceTagsResponse {
            tags: api_tags(page),
            next_marker: last.map(|(key, _)| TagKey::to_marker(key)),
            truncated,
        }
        .into())
    }
}
