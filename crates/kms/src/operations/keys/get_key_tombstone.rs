//! GetKeyTombstone: returns when a key was destroyed, and whether the domain keys of that time are
//! retired.
//!
//! A *tombstone* is the record that replaces a destroyed key. Old Raft logs and snapshots may still
//! hold the key's record, encrypted under a *domain key*. Domain keys are numbered by *epoch*, and
//! the tombstone names the newest epoch that may have encrypted a copy. Once that epoch and all
//! earlier epochs are *retired* (deleted), the current domain keys cannot decrypt any copy.

use crate::model::key_ref::KeyName;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetKeyTombstone {
    key: KeyRef,
}

impl GetKeyTombstone {
    pub(crate) fn parse(request: v1::GetKeyTombstoneRequest) -> Result<Self, Refusal> {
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
        txn.check_domain(&self.key)?;
        let arn = self.key.arn(txn.domain);
        let found = match self.key.name {
            KeyName::Id(id) => txn.reads.tombstone(id)?,
            KeyName::Alias(_) | KeyName::Unassigned(_) => None,
        };
        let found = found.filter(|it| it.account == txn.account().to_stored());
        let tombstone = found.ok_or_else(|| Refusal::NotDestroyed { arn: arn.clone() })?;
        let epochs = txn.reads.domain_keys()?;
        let is_in_use = epochs.is_some_and(|epochs| {
            epochs.current <= tombstone.domain_key
                || epochs.older.iter().any(|epoch| *epoch <= tombstone.domain_key)
        });
        Ok(Response::GetKeyTombstone(v1::GetKeyTombstoneResponse {
            key_id: arn,
            destroyed_date_ms: tombstone.destroyed_ms,
            domain_key: tombstone.domain_key,
            domain_key_retired: !is_in_use,
        }))
    }
}
