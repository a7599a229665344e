//! DeleteCustomKeyStore: forgets a disconnected store without keys. Its objects stay in the device.

use super::common::StoreRef;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct DeleteCustomKeyStore(StoreRef);

impl DeleteCustomKeyStore {
    pub(crate) fn parse(request: v1::DeleteCustomKeyStoreRequest) -> Result<Self, Refusal> {
        StoreRef::parse_id(request.custom_key_store_id).map(Self)
    }
}

impl Operation for DeleteCustomKeyStore {
    fn action(&self) -> Action {
        Action::DeleteCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl WriteOperation for DeleteCustomKeyStore {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let store = self.0.find(txn)?;
        let name = store.name.to_string();
        let keys = txn.reads.keys_in(store.id);
        if keys > 0 {
            return Err(KeyStoreRefusal::HasKeys { name, keys }.into());
        }
        if store.is_connected {
            return Err(KeyStoreRefusal::Connected { name }.into());
        }
        txn.delete(store.id.record());
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DeleteCustomKeyStore(v1::DeleteCustomKeyStoreResponse {})
    }
}
