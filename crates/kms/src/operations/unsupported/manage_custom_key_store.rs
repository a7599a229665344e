//! ConnectCustomKeyStore, DisconnectCustomKeyStore, UpdateCustomKeyStore and DeleteCustomKeyStore.

use super::describe_custom_key_stores::unknown_key_store;
use crate::operations::prelude::*;
use crate::params::KeyStoreName;

/// Any of the four operations. All are refused, since no custom key store exists.
#[derive(Debug)]
pub(crate) struct ManageCustomKeyStore {
    action: Action,
    id: KeyStoreName,
}

impl ManageCustomKeyStore {
    pub(crate) fn parse_connect(
        request: v1::ConnectCustomKeyStoreRequest,
    ) -> Result<Self, Refusal> {
        Self::parse(Action::ConnectCustomKeyStore, request.custom_key_store_id)
    }

    pub(crate) fn parse_disconnect(
        request: v1::DisconnectCustomKeyStoreRequest,
    ) -> Result<Self, Refusal> {
        Self::parse(Action::DisconnectCustomKeyStore, request.custom_key_store_id)
    }

    pub(crate) fn parse_update(request: v1::UpdateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::parse(Action::UpdateCustomKeyStore, request.custom_key_store_id)
    }

    pub(crate) fn parse_delete(request: v1::DeleteCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::parse(Action::DeleteCustomKeyStore, request.custom_key_store_id)
    }

    fn parse(action: Action, id: String) -> Result<Self, Refusal> {
        let id =
            KeyStoreName::parse_id(id)?.ok_or(Invalid::Missing { field: "customKeyStoreId" })?;
        Ok(Self { action, id })
    }
}

impl Operation for ManageCustomKeyStore {
    fn action(&self) -> Action {
        self.action
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CustomKeyStoreId", self.id.as_str());
    }
}

impl ReadOperation for ManageCustomKeyStore {
    fn perform(&self, _: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Err(unknown_key_store(&self.id).into())
    }
}
