//! EraseKey: records that a destroyed key has left all files of the cluster. Only the leader performs
//! it, and a receipt for its audit entry is the proof. See [`crate::erasure`].

use conclave_audit::erasure::{DESTROYED_MS, MEMBERS, NOTHING_OUTSIDE, OUTSIDE, STORE_OBJECTS};
use conclave_crypto::Secret;
use conclave_proto::record::{Erased, Tombstone};
use conclave_store::RecordId;
use prost::Message;

use crate::engine::context::RequestContext;
use crate::engine::reads::erasure::ERASED;
use crate::engine::reads::tombstone_record_id;
use crate::engine::request::{Request, RequestKind};
use crate::operations::prelude::*;

/// The newest labels that surely fit into a parameter. The tombstone has all of them.
const LABELS_MAX: usize = 20;

#[derive(Debug)]
struct EraseKey {
    key: KeyId,
    /// In the key's account.
    arn: String,
}

/// The tombstone `record` in the node's own records, unless its key is erased.
///
/// # Errors
/// [`DecideError`] if it cannot be read.
pub fn read_awaiting(
    ctx: &mut RequestContext<'_>,
    record: RecordId,
) -> Result<Option<Tombstone>, DecideError> {
    let tombstone = TxnBuilder::new(ctx).reads.unguarded_tombstone(record)?;
    Ok(tombstone.filter(|it| it.erased.is_none()))
}

impl Request {
    /// The request that erases the key of the tombstone `record`, whose content is `tombstone`.
    ///
    /// # Errors
    /// [`DecideError`] if the tombstone is malformed.
    pub fn erase_key(
        ctx: &mut RequestContext<'_>,
        record: RecordId,
        tombstone: &Tombstone,
    ) -> Result<Self, DecideError> {
        let account = Account::from_stored(&tombstone.account)
            .map_err(|error| DecideError::Record { record, source: error.into() })?;
        let key = KeyId::new(*record.id());
        let arn = TxnBuilder::new(ctx).domain_of(account).key_arn(key);
        Ok(Self::internal(RequestKind::Scheduled(Box::new(EraseKey { key, arn }))))
    }
}

impl Operation for EraseKey {
    fn action(&self) -> Action {
        Action::EraseKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_resource(self.arn.clone());
    }
}

impl ReadOperation for EraseKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::Erasure)?;
        let state = txn.reads.erasure()?;
        let is_due = |it: &Tombstone| it.erased.is_none() && state.is_erased(it.destroyed_ms);
        let Some(mut tombstone) = txn.reads.tombstone(self.key)?.filter(is_due) else {
            return Err(Refusal::NotDue { arn: self.arn.clone() }.into());
        };
        let members: Vec<&str> = state.voters.iter().map(|voter| voter.name.as_str()).collect();
        let outside: Vec<String> =
            state.find_outside(&tombstone).iter().map(|kind| kind.name().to_owned()).collect();
        txn.add_parameter(DESTROYED_MS, tombstone.destroyed_ms.to_string());
        txn.add_parameter(MEMBERS, members.join(","));
        let listed =
            if outside.is_empty() { NOTHING_OUTSIDE.to_owned() } else { outside.join(",") };
        txn.add_parameter(OUTSIDE, listed);
        if !tombstone.objects.is_empty() {
            let labels = tombstone.objects.iter().rev().take(LABELS_MAX);
            let mut labels: Vec<&str> = labels.map(|object| object.label.as_str()).collect();
            labels.extend((tombstone.objects.len() > LABELS_MAX).then_some("..."));
            txn.add_parameter(STORE_OBJECTS, labels.join(","));
        }
        let request_id = txn.caller.request_id.as_str().to_owned();
        tombstone.erased = Some(Erased { time_ms: txn.now_ms, request_id, outside });
        let tombstone = Secret::from_vec(tombstone.encode_to_vec());
        txn.put_child(ERASED, tombstone_record_id(self.key), &tombstone);
        Ok(Response::Done)
    }
}
