//! DescribeKey.

use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::GrantTokens;
use crate::key_ref::KeyRef;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct DescribeKey {
    key: KeyRef,
}

impl TryFrom<v1::DescribeKeyRequest> for DescribeKey {
    type Error = Refusal;

    fn try_from(request: v1::DescribeKeyRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        Ok(Self { key: KeyRef::parse(&request.key_id)? })
    }
}

impl Operation for DescribeKey {
    fn action(&self) -> Action {
        Action::DescribeKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for DescribeKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = txn.find_key(&self.key)?;
        let aliases = txn.reads.aliases_of(key.id)?;
        let metadata = v1::KeyMetadata { aliases, ..key.metadata(txn.domain) };
        Ok(v1::DescribeKeyResponse { key_metadata: Some(metadata) }.into())
    }
}
