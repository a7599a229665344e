//! GetKeyTombstone: what became of a key that was destroyed, and how far that has come.

use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::key_ref::{KeyName, KeyRef};
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct GetKeyTombstone {
    key: KeyRef,
}

impl TryFrom<v1::GetKeyTombstoneRequest> for GetKeyTombstone {
    type Error = Refusal;

    fn try_from(request: v1::GetKeyTombstoneRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for GetKeyTombstone {
    fn action(&self) -> Action {
        Action::GetKeyTombstone
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyTombstone {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let arn = self.key.arn(txn.domain);
        let found = match self.key.name {
            KeyName::Id(id) => txn.reads.tombstone(id)?,
            KeyName::Alias(_) => None,
        };
        let tombstone = found.ok_or_else(|| Refusal::NotDestroyed { arn: arn.clone() })?;
        let epochs = txn.reads.domain_keys()?;
        let is_in_use = epochs.is_some_and(|epochs| {
            epochs.current <= tombstone.domain_key
                || epochs.older.iter().any(|epoch| *epoch <= tombstone.domain_key)
        });
        Ok(v1::GetKeyTombstoneResponse {
            key_id: arn,
            destroyed_date_ms: tombstone.destroyed_ms,
            domain_key: tombstone.domain_key,
            domain_key_retired: !is_in_use,
        }
        .into())
    }
}
