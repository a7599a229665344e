//! The calls to the cluster, and the result reasons of its errors.
//!
//! No function repeats a call. The client does, under the same request id, so that a retry after a
//! lost leader creates no second key.

use std::sync::{Arc, OnceLock};

use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, RefusalCause, v1};
use zeroize::Zeroizing;

use super::wire::{Failure, Reason};
use crate::cluster::{CallError, Cluster};

/// The key whose stored keys the agent serves.
pub(super) struct Parent {
    cluster: Arc<dyn Cluster>,
    /// As the operator has written it.
    name: String,
    /// The first target of an alias. If the agent followed an alias to another key, all objects would
    /// vanish, and clients would create new ones.
    arn: OnceLock<String>,
}

/// A stored key with its value.
pub(super) struct FetchedKey {
    pub(super) metadata: v1::StoredKeyMetadata,
    pub(super) value: Zeroizing<Vec<u8>>,
}

impl Parent {
    pub(super) fn new(cluster: Arc<dyn Cluster>, name: String) -> Self {
        Self { cluster, name, arn: OnceLock::new() }
    }

    pub(super) async fn create(
        &self,
        mut request: v1::CreateStoredKeyRequest,
    ) -> Result<v1::CreateStoredKeyResponse, CallError> {
        request.key_id = self.key_id().await?;
        self.cluster.call(request).await
    }

    pub(super) async fn fetch(&self, id: &str) -> Result<FetchedKey, CallError> {
        let key_id = self.key_id().await?;
        let request = v1::GetStoredKeyRequest { key_id, stored_key_id: id.to_owned() };
        let response = self.cluster.call(request).await?;
        let value = Zeroizing::new(response.value);
        Ok(FetchedKey { metadata: response.metadata.ok_or_else(CallError::malformed)?, value })
    }

    /// Returns one page.
    pub(super) async fn list(
        &self,
        mut request: v1::ListStoredKeysRequest,
    ) -> Result<v1::ListStoredKeysResponse, CallError> {
        request.key_id = self.key_id().await?;
        self.cluster.call(request).await
    }

    /// The metadata with the attributes. `id` must not be empty, which would mean any id.
    pub(super) async fn describe(&self, id: &str) -> Result<v1::StoredKeyMetadata, Failure> {
        assert!(!id.is_empty(), "the context refuses an empty id");
        let request = v1::ListStoredKeysRequest {
            stored_key_id: id.to_owned(),
            include_attributes: true,
            ..Default::default()
        };
        let found = self.list(request).await?.stored_keys.pop();
        found.ok_or_else(|| Reason::ItemNotFound.because("no object has this unique identifier"))
    }

    /// Returns the index of the attribute, if the change is to one.
    pub(super) async fn update(&self, id: &str, change: Change) -> Result<u32, CallError> {
        let key_id = self.key_id().await?;
        let stored_key_id = id.to_owned();
        let request = v1::UpdateStoredKeyRequest { key_id, stored_key_id, change: Some(change) };
        Ok(self.cluster.call(request).await?.attribute_index)
    }

    pub(super) async fn destroy(&self, id: &str) -> Result<(), CallError> {
        let key_id = self.key_id().await?;
        let request = v1::DestroyStoredKeyRequest { key_id, stored_key_id: id.to_owned() };
        self.cluster.call(request).await.map(drop)
    }

    async fn key_id(&self) -> Result<String, CallError> {
        if !self.name.contains("alias/") {
            return Ok(self.name.clone());
        }
        if let Some(arn) = self.arn.get() {
            return Ok(arn.clone());
        }
        // A listing names the parent, and needs no right beyond those of KMIP's operations.
        let key_id = self.name.clone();
        let request = v1::ListStoredKeysRequest { key_id, limit: Some(1), ..Default::default() };
        let arn = self.cluster.call(request).await?.key_id;
        Ok(self.arn.get_or_init(|| arn).clone())
    }
}

/// Only one refusal proves that an object does not exist. A missing parent, an outage or an unknown
/// error is a general failure.
impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let CallError::Refused { name, cause, .. } = &error else {
            return Reason::GeneralFailure.because(&error);
        };
        let reason = match (Exception::parse(name), cause) {
            (Some(Exception::NotFound), Some(RefusalCause::UnknownStoredKey)) => {
                Reason::ItemNotFound
            }
            (_, Some(RefusalCause::KeyUnsaved)) => Reason::GeneralFailure,
            (Some(Exception::AccessDenied | Exception::Disabled | Exception::InvalidState), _) => {
                Reason::PermissionDenied
            }
            (Some(Exception::Validation), _) => Reason::InvalidField,
            _ => Reason::GeneralFailure,
        };
        reason.because(&error)
    }
}
