//! The traits of operations, and [`Request`], which holds any operation.

use std::fmt;

use conclave_crypto::{Entropy, sha256};
use conclave_proto::v1;
use prost::Message;

use crate::action::Action;
use crate::administration::{Admin, ReadAudit, RotateDomainKey};
use crate::answer::WriteOutcome;
use crate::audit_entry::AuditFields;
use crate::custom_key_stores::{CreateCustomKeyStore, DescribeCustomKeyStores, UseCustomKeyStore};
use crate::grants::{CreateGrant, ListGrants, ListRetirableGrants, RetireGrant, RevokeGrant};
use crate::importing::{DeleteImportedKeyMaterial, GetParametersForImport, ImportKeyMaterial};
use crate::key_ref::DomainInfo;
use crate::keys::{
    ChangeKey, ChangeRotation, CreateKey, DescribeKey, GetKeyLastUsage, GetKeyRotationStatus,
    GetKeyTombstone, GetPublicKey, ListKeyRotations, ListKeys,
};
use crate::keys::{
    CreateAlias, DeleteAlias, ListAliases, ListResourceTags, ReplicateKey, TagResource,
    UntagResource, UpdateAlias, UpdateKeyDescription, UpdatePrimaryRegion,
};
use crate::material::LazyMaterial;
use crate::policies::{GetKeyPolicy, ListKeyPolicies, PutKeyPolicy};
use crate::principals::{CreatePrincipal, DeletePrincipal, ListPrincipals};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::usage::{
    Decapsulate, Decrypt, DeriveSharedSecret, Encapsulate, Encrypt, GenerateDataKey,
    GenerateDataKeyPair, GenerateDataKeyPairWithoutPlaintext, GenerateDataKeyWithoutPlaintext,
    GenerateMac, GenerateRandom, ReEncrypt, Sign, Verify, VerifyMac,
};
use crate::work::{Abort, TxnBuilder};

/// A parsed request, as seen by authorization and audit.
pub(crate) trait Operation: fmt::Debug + Send + Sync {
    fn action(&self) -> Action;

    /// Adds the request's resources and parameters to the audit entry. Never add a secret.
    fn describe(&self, audit: &mut AuditFields<'_>);

    /// The key material for [`Request::prepare`] to generate.
    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        None
    }
}

/// An operation without an idempotency record: a retry runs the operation again.
///
/// API operations of this kind write no records. Scheduled actions and administrative steps may
/// write, and rely on guards to take effect only once.
pub(crate) trait ReadOperation: Operation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort>;
}

/// A mutation that takes effect once per request id. For a retry, `response` rebuilds the first
/// response from the stored [`WriteOutcome`].
pub(crate) trait WriteOperation: Operation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort>;

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response;
}

/// A parsed and validated request. Convert a protocol message with `try_from`.
#[derive(Debug)]
pub struct Request(pub(crate) RequestKind);

#[derive(Debug)]
pub(crate) enum RequestKind {
    Read(Box<dyn ReadOperation>),
    /// A listing. The listed records are not guarded, so the server needs a ReadIndex first.
    List(Box<dyn ReadOperation>),
    /// An action of the scheduler, without a principal.
    Scheduled(Box<dyn ReadOperation>),
    /// A step signed by k operators. The caller's roles do not matter.
    Approved(Box<dyn ReadOperation>),
    /// A mutation, with the request's fingerprint.
    Write(Box<dyn WriteOperation>, [u8; 16]),
}

impl Request {
    /// Wraps a step approved by k operators, bypassing the role check. Verify the signatures first.
    pub fn approved(step: Admin) -> Self {
        Self(RequestKind::Approved(Box::new(step)))
    }

    /// Wraps a step that commits once per request id. A retry gets the revision of the first
    /// attempt.
    //> once idempotent
    pub fn once(step: Admin) -> Self {
        let fingerprint = fingerprint(step.action(), step.resources.join("\0").as_bytes());
        Self(RequestKind::Write(Box::new(step), fingerprint))
    }

    pub(crate) fn operation(&self) -> &dyn Operation {
        match &self.0 {
            RequestKind::Read(operation)
            | RequestKind::List(operation)
            | RequestKind::Scheduled(operation)
            | RequestKind::Approved(operation) => &**operation,
            RequestKind::Write(operation, _) => &**operation,
        }
    }

    /// The action to authorize and audit.
    pub fn action(&self) -> Action {
        self.operation().action()
    }

    /// Whether [`prepare`](Self::prepare) has slow work left.
    pub fn is_slow(&self) -> bool {
        self.operation().material_to_generate().is_some_and(LazyMaterial::is_slow)
    }

    /// Generates key material before the decision, to avoid blocking other requests. Without this
    /// call, the decision generates the material.
    pub fn prepare(&self, entropy: &mut dyn Entropy) {
        if let Some(material) = self.operation().material_to_generate() {
            // An error is stored, and the decision reports it.
            let _ = material.get(entropy);
        }
    }

    /// Whether a retry must not repeat the request. A mutation has an idempotency key and an
    /// idempotency record.
    pub fn is_mutation(&self) -> bool {
        matches!(self.0, RequestKind::Write(..))
    }

    /// Whether the server must wait for a ReadIndex before deciding. Listings need a fresh view,
    /// because the listed records are not guarded.
    pub fn needs_read_index(&self) -> bool {
        matches!(self.0, RequestKind::List(_))
    }
}

impl From<Admin> for Request {
    fn from(step: Admin) -> Self {
        Self(RequestKind::Read(Box::new(step)))
    }
}

impl From<ReadAudit> for Request {
    fn from(read: ReadAudit) -> Self {
        Self(RequestKind::List(Box::new(read)))
    }
}

macro_rules! asked {
    (Write, $request:ident, $operation:ty) => {{
        let canonical = $request.encode_to_vec();
        let operation = <$operation>::try_from($request)?;
        let fingerprint = fingerprint(operation.action(), &canonical);
        RequestKind::Write(Box::new(operation), fingerprint)
    }};
    ($kind:ident, $request:ident, $operation:ty) => {
        RequestKind::$kind(Box::new(<$operation>::try_from($request)?))
    };
}

/// The hash label of fingerprints, which distinguish requests with equal request ids. The protobuf
/// encoding is canonical enough, since a retry sends an identical message.
const FINGERPRINT_LABEL: &[u8] = b"conclave/kms/request/v2";

fn fingerprint(action: Action, canonical: &[u8]) -> [u8; 16] {
    let hash = sha256(&[FINGERPRINT_LABEL, action.name().as_bytes(), b"\0", canonical]);
    *hash.first_chunk().expect("SHA-256 has 32 bytes")
}

macro_rules! requests {
    ($($kind:ident: $($message:ident => $operation:ty,)*;)*) => {$($(
        impl TryFrom<v1::$message> for Request {
            type Error = Refusal;

            fn try_from(request: v1::$message) -> Result<Self, Refusal> {
                Ok(Self(asked!($kind, request, $operation)))
            }
        }
    )*)*};
}
requests! {
    Read:
        DescribeKeyRequest => DescribeKey,
        GetKeyRotationStatusRequest => GetKeyRotationStatus,
        ListKeyRotationsRequest => ListKeyRotations,
        GetKeyTombstoneRequest => GetKeyTombstone,
        GetParametersForImportRequest => GetParametersForImport,
        EncryptRequest => Encrypt,
        DecryptRequest => Decrypt,
        ReEncryptRequest => ReEncrypt,
        GenerateDataKeyRequest => GenerateDataKey,
        GenerateDataKeyWithoutPlaintextRequest => GenerateDataKeyWithoutPlaintext,
        GenerateDataKeyPairRequest => GenerateDataKeyPair,
        GenerateDataKeyPairWithoutPlaintextRequest => GenerateDataKeyPairWithoutPlaintext,
        GenerateRandomRequest => GenerateRandom,
        GetPublicKeyRequest => GetPublicKey,
        SignRequest => Sign,
        VerifyRequest => Verify,
        GenerateMacRequest => GenerateMac,
        VerifyMacRequest => VerifyMac,
        DeriveSharedSecretRequest => DeriveSharedSecret,
        EncapsulateRequest => Encapsulate,
        DecapsulateRequest => Decapsulate,
        GetKeyPolicyRequest => GetKeyPolicy,
        ListKeyPoliciesRequest => ListKeyPolicies,
    ;
    List:
        GetKeyLastUsageRequest => GetKeyLastUsage,
        ListKeysRequest => ListKeys,
        ListPrincipalsRequest => ListPrincipals,
        ListGrantsRequest => ListGrants,
        ListRetirableGrantsRequest => ListRetirableGrants,
    ;
    Write:
        CreateKeyRequest => CreateKey,
        EnableKeyRequest => ChangeKey,
        DisableKeyRequest => ChangeKey,
        ScheduleKeyDeletionRequest => ChangeKey,
        CancelKeyDeletionRequest => ChangeKey,
        RotateKeyOnDemandRequest => ChangeKey,
        EnableKeyRotationRequest => ChangeRotation,
        DisableKeyRotationRequest => ChangeRotation,
        ImportKeyMaterialRequest => ImportKeyMaterial,
        DeleteImportedKeyMaterialRequest => DeleteImportedKeyMaterial,
        CreatePrincipalRequest => CreatePrincipal,
        DeletePrincipalRequest => DeletePrincipal,
        RotateDomainKeyRequest => RotateDomainKey,
        PutKeyPolicyRequest => PutKeyPolicy,
        CreateGrantRequest => CreateGrant,
        RetireGrantRequest => RetireGrant,
        RevokeGrantRequest => RevokeGrant,
    ;
    Write:
        CreateAliasRequest => CreateAlias,
        UpdateAliasRequest => UpdateAlias,
        DeleteAliasRequest => DeleteAlias,
        TagResourceRequest => TagResource,
        UntagResourceRequest => UntagResource,
        UpdateKeyDescriptionRequest => UpdateKeyDescription,
    ;
    List:
        ListAliasesRequest => ListAliases,
    ;
    Read:
        ListResourceTagsRequest => ListResourceTags,
        ReplicateKeyRequest => ReplicateKey,
        UpdatePrimaryRegionRequest => UpdatePrimaryRegion,
        CreateCustomKeyStoreRequest => CreateCustomKeyStore,
        DescribeCustomKeyStoresRequest => DescribeCustomKeyStores,
        ConnectCustomKeyStoreRequest => UseCustomKeyStore,
        DisconnectCustomKeyStoreRequest => UseCustomKeyStore,
        UpdateCustomKeyStoreRequest => UseCustomKeyStore,
        DeleteCustomKeyStoreRequest => UseCustomKeyStore,
    ;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fingerprints are stored, so nodes of all releases must compute equal values.
    #[test]
    fn golden_fingerprints() {
        let fingerprint_of = |request: Request| match request.0 {
            RequestKind::Write(_, fingerprint) => hex::encode(fingerprint),
            _ => "none".to_owned(),
        };
        let key_id = "12345678-1234-4234-9234-123456789012".to_owned();
        let deletion = v1::ScheduleKeyDeletionRequest {
            key_id: key_id.clone(),
            pending_window_in_days: Some(7),
        };
        let creation = v1::CreateKeyRequest {
            description: "a key".to_owned(),
            tags: vec![v1::Tag { tag_key: "a".to_owned(), tag_value: "b".to_owned() }],
            key_spec: "ECC_NIST_P256".to_owned(),
            key_usage: "SIGN_VERIFY".to_owned(),
            ..Default::default()
        };
        let enabling = v1::EnableKeyRequest { key_id: key_id.clone() };
        let disabling = v1::DisableKeyRequest { key_id };
        let fingerprints = [
            fingerprint_of(deletion.try_into().unwrap()),
            fingerprint_of(creation.try_into().unwrap()),
            // The two messages have identical bytes. Only the action differs.
            fingerprint_of(enabling.try_into().unwrap()),
            fingerprint_of(disabling.try_into().unwrap()),
            fingerprint_of(
                v1::GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() }
                    .try_into()
                    .unwrap(),
            ),
        ];
        // Computed by an independent implementation.
        assert_eq!(
            fingerprints,
            [
                "c84943868f67765a427cba7593dd39eb",
                "c0fb616bb62fdcc973428b6be6a25dea",
                "b4976d5b9cc2ef8a751b883fba275643",
                "e6428372fb0622014016d42f356de023",
                "none",
            ]
        );
    }
}
