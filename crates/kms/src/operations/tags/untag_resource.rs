//! UntagResource: removes tags from a key.

use super::tag_resource::change_tags;
use crate::operations::prelude::*;
use crate::params::{TagKeys, Tags};

#[derive(Debug)]
pub(crate) struct UntagResource {
    key: KeyRef,
    tag_keys: TagKeys,
}

impl UntagResource {
    pub(crate) fn parse(request: v1::UntagResourceRequest) -> Result<Self, Refusal> {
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
        Response::UntagResource(v1::UntagResourceResponse {})
    }
}
