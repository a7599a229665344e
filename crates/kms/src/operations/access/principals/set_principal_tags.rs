//! SetPrincipalTags: replaces the tags of a principal. Policies read the tags as `aws:PrincipalTag`.

use conclave_proto::record;

use super::common::{find_other_principal, parse_principal_tags};
use crate::model::principal::PrincipalName;
use crate::model::records::stored_tags;
use crate::operations::prelude::*;
use crate::params::Tags;

#[derive(Debug)]
pub(crate) struct SetPrincipalTags {
    name: PrincipalName,
    tags: Tags,
}

impl SetPrincipalTags {
    pub(crate) fn parse(request: v1::SetPrincipalTagsRequest) -> Result<Self, Refusal> {
        Ok(Self {
            name: PrincipalName::parse(&request.name)?,
            tags: parse_principal_tags(request.tags)?,
        })
    }
}

impl Operation for SetPrincipalTags {
    fn action(&self) -> Action {
        Action::SetPrincipalTags
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_principal(self.name.as_str());
        audit.put_all("Tag.", self.tags.pairs());
    }
}

impl WriteOperation for SetPrincipalTags {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let principal = find_other_principal(txn, &self.name, "its own tags")?;
        let tags = stored_tags(self.tags.pairs());
        txn.put_principal(&record::Principal {
            tags,
            rights_version: principal.rights_version + 1,
            ..principal.to_stored()
        });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::SetPrincipalTags(v1::SetPrincipalTagsResponse {})
    }
}
