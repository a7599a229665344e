//! ConnectCustomKeyStore and DisconnectCustomKeyStore: make all keys of a store usable or
//! unavailable. Every use guards the store's record, so a disconnection stops them at once.

use super::common::StoreRef;
use super::survey::with_default_secret;
use crate::model::key_store::{KeyStore, ObjectLabel};
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct ConnectCustomKeyStore(StoreRef);

impl ConnectCustomKeyStore {
    pub(crate) fn parse(request: v1::ConnectCustomKeyStoreRequest) -> Result<Self, Refusal> {
        StoreRef::parse_id(request.custom_key_store_id).map(Self)
    }
}

impl Operation for ConnectCustomKeyStore {
    fn action(&self) -> Action {
        Action::ConnectCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl WriteOperation for ConnectCustomKeyStore {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let store = self.0.find(txn)?;
        let label = match &store.default_secret {
            Some(secret) => secret.label.clone(),
            None => ObjectLabel::default_of(&store.name),
        };
        let checked = with_default_secret(txn, &store, label, false)?;
        if !store.is_connected {
            txn.put_key_store(&KeyStore { is_connected: true, ..checked });
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::ConnectCustomKeyStore(v1::ConnectCustomKeyStoreResponse {})
    }
}

#[derive(Debug)]
pub(crate) struct DisconnectCustomKeyStore(StoreRef);

impl DisconnectCustomKeyStore {
    pub(crate) fn parse(request: v1::DisconnectCustomKeyStoreRequest) -> Result<Self, Refusal> {
        StoreRef::parse_id(request.custom_key_store_id).map(Self)
    }
}

impl Operation for DisconnectCustomKeyStore {
    fn action(&self) -> Action {
        Action::DisconnectCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl WriteOperation for DisconnectCustomKeyStore {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let store = self.0.find(txn)?;
        if store.is_connected {
            txn.put_key_store(&KeyStore { is_connected: false, ..KeyStore::clone(&store) });
        }
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::DisconnectCustomKeyStore(v1::DisconnectCustomKeyStoreResponse {})
    }
}
