//! The calls to the cluster, and the result reasons of its errors.
//!
//! No function retries a call. The client does, under the same request id, so that a retry after a
//! lost leader creates no second key.

use std::sync::{Arc, OnceLock};

use conclave_kms::stored_keys::{CONTEXT_NAME, StoredKeyId};
use conclave_proto::v1::update_stored_key_request::Change;
use conclave_proto::{Exception, RefusalCause, v1};
use zeroize::Zeroizing;

use super::wire::{Failure, Reason};
use crate::cluster::{CallError, Cluster, Operation};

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

#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0} cannot have stored keys; give an ordinary symmetric key")]
    Unsuitable(&'static str),
}

impl Parent {
    pub(super) fn new(cluster: Arc<dyn Cluster>, name: String) -> Self {
        Self { cluster, name, arn: OnceLock::new() }
    }

    pub(super) async fn check(&self) -> Option<String> {
        let name = &self.name;
        let error = self.probe().await.err()?;
        Some(match error.is_mistake() {
            true => format!("cannot serve KMIP with {name}: {error}"),
            false => format!("kmip: calls may fail, because {name} cannot be used now: {error}"),
        })
    }

    pub(super) fn alias_warning(&self) -> Option<String> {
        let name = &self.name;
        let arn = self.arn.get().map_or("its id", String::as_str);
        self.is_alias().then(|| {
            format!("kmip: if {name} moves, a restarted agent finds no stored key; name the parent by {arn}")
        })
    }

    /// Changes nothing, and needs no right beyond those of KMIP's operations.
    async fn probe(&self) -> Result<(), ProbeError> {
        let key_id = self.resolve().await?.to_owned();
        if key_id.contains(":key/mrk-") {
            return Err(ProbeError::Unsuitable("a multi-region key"));
        }
        let request = v1::EncryptRequest {
            key_id,
            plaintext: vec![0],
            // The context that the policies see for CreateStoredKey.
            encryption_context: [(CONTEXT_NAME.to_owned(), "new".to_owned())].into(),
            dry_run: true,
            ..Default::default()
        };
        match self.cluster.call(request).await {
            Err(error) if error.is(Exception::InvalidKeyUsage) => {
                Err(ProbeError::Unsuitable("an asymmetric key or an HMAC key"))
            }
            Err(error) if !error.is(Exception::DryRun) => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn create(
        &self,
        mut request: v1::CreateStoredKeyRequest,
    ) -> Result<v1::CreateStoredKeyResponse, CallError> {
        request.key_id = self.key_id().await?;
        self.cluster.call(request).await
    }

    pub(super) async fn fetch(&self, id: &str) -> Result<FetchedKey, CallError> {
        let request = |key_id, stored_key_id| v1::GetStoredKeyRequest { key_id, stored_key_id };
        let response = self.call_on(id, request).await?;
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

    /// The metadata with the attributes.
    pub(super) async fn describe(&self, id: &str) -> Result<v1::StoredKeyMetadata, Failure> {
        let found = self.find(id).await?;
        found.ok_or_else(|| Reason::ItemNotFound.because("no object has this unique identifier"))
    }

    /// `id` must not be empty, which would mean any id.
    pub(super) async fn find(&self, id: &str) -> Result<Option<v1::StoredKeyMetadata>, CallError> {
        assert!(!id.is_empty(), "the callers refuse an empty id");
        let request = v1::ListStoredKeysRequest {
            stored_key_id: id.to_owned(),
            include_attributes: true,
            ..Default::default()
        };
        Ok(self.list(request).await?.stored_keys.pop())
    }

    /// Returns the index of the attribute, if the change is to one.
    pub(super) async fn update(&self, id: &str, change: Change) -> Result<u32, CallError> {
        let request = |key_id, stored_key_id| v1::UpdateStoredKeyRequest {
            key_id,
            stored_key_id,
            change: Some(change.clone()),
        };
        Ok(self.call_on(id, request).await?.attribute_index)
    }

    pub(super) async fn destroy(&self, id: &str) -> Result<(), CallError> {
        let request = |key_id, stored_key_id| v1::DestroyStoredKeyRequest { key_id, stored_key_id };
        self.call_on(id, request).await.map(drop)
    }

    /// Sends `request` with the parent and the own id of the object that a client calls `id`. Only a
    /// listing knows external ids and dashes, so these cost a second call.
    async fn call_on<O: Operation>(
        &self,
        id: &str,
        request: impl Fn(String, String) -> O,
    ) -> Result<O::Response, CallError> {
        let key_id = self.key_id().await?;
        let mut unknown = None;
        if StoredKeyId::parse(id).is_some() {
            match self.cluster.call(request(key_id.clone(), id.to_owned())).await {
                Err(error) if error.has_cause(RefusalCause::UnknownStoredKey) => {
                    unknown = Some(error)
                }
                result => return result,
            }
        }
        let own_id = match (self.find(id).await?, unknown) {
            (Some(found), _) => found.stored_key_id,
            (None, Some(error)) => return Err(error),
            // The cluster chooses the refusal, and audits the attempt.
            (None, None) => id.to_owned(),
        };
        self.cluster.call(request(key_id, own_id)).await
    }

    fn is_alias(&self) -> bool {
        self.name.contains("alias/")
    }

    async fn key_id(&self) -> Result<String, CallError> {
        Ok(if self.is_alias() { self.resolve().await? } else { &self.name }.to_owned())
    }

    /// Returns the ARN.
    async fn resolve(&self) -> Result<&str, CallError> {
        if let Some(arn) = self.arn.get() {
            return Ok(arn);
        }
        // A listing names the parent, and needs no right beyond those of KMIP's operations.
        let key_id = self.name.clone();
        let request = v1::ListStoredKeysRequest { key_id, limit: Some(1), ..Default::default() };
        let arn = self.cluster.call(request).await?.key_id;
        Ok(self.arn.get_or_init(|| arn))
    }
}

impl ProbeError {
    /// Whether the operator has to change the agent's flags.
    fn is_mistake(&self) -> bool {
        match self {
            Self::Call(error) => error.is_wrong_key(),
            Self::Unsuitable(_) => true,
        }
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
