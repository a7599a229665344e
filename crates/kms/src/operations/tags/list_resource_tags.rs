//! ListResourceTags: returns a page of a key's tags.

use crate::operations::metadata::api_tags;
use crate::operations::prelude::*;
use crate::params::{TAGS_MAX, TagKey};

#[derive(Debug)]
pub(crate) struct ListResourceTags {
    key: KeyRef,
    limit: PageLimit,
    after: Option<TagKey>,
}

impl ListResourceTags {
    pub(crate) fn parse(request: v1::ListResourceTagsRequest) -> Result<Self, Refusal> {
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
    /// Unlike most listings, this listing needs no ReadIndex. The tags are part of the key's
    /// record, and the request commits only if that record is unchanged.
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
        Ok(Response::ListResourceTags(v1::ListResourceTagsResponse {
            tags: api_tags(page),
            next_marker: last.map(|(key, _)| TagKey::to_marker(key)),
            truncated,
        }))
    }
}
