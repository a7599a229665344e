//! The registry from protocol message to operation, for both the gRPC API and the AWS API.
//!
//! An entry also chooses the kind of request: `read` runs again on a retry, `list` needs a
//! ReadIndex first, and `write` takes effect once per request id. The entries are written out, so
//! "go to definition" leads from a message to the operation. `access/registry.rs` has the
//! entries for principals, roles and approvals.

use conclave_proto::v1;

use super::unsupported::ManageCustomKeyStore;
use super::{
    admin, aliases, encryption, grants, import, key_agreement, keys, policies, rotation, signing,
    tags, unsupported,
};
use crate::engine::request::Request;
use crate::model::action::Action;
use crate::model::refusal::Refusal;

impl TryFrom<v1::RotateDomainKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::RotateDomainKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, admin::RotateDomainKey::parse)
    }
}

impl TryFrom<v1::CreateAliasRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateAliasRequest) -> Result<Self, Refusal> {
        Self::write(request, aliases::CreateAlias::parse)
    }
}

impl TryFrom<v1::DeleteAliasRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteAliasRequest) -> Result<Self, Refusal> {
        Self::write(request, aliases::DeleteAlias::parse)
    }
}

impl TryFrom<v1::ListAliasesRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListAliasesRequest) -> Result<Self, Refusal> {
        Self::list(request, aliases::ListAliases::parse)
    }
}

impl TryFrom<v1::UpdateAliasRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UpdateAliasRequest) -> Result<Self, Refusal> {
        Self::write(request, aliases::UpdateAlias::parse)
    }
}

impl TryFrom<v1::DecryptRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DecryptRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::Decrypt::parse)
    }
}

impl TryFrom<v1::EncryptRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EncryptRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::Encrypt::parse)
    }
}

impl TryFrom<v1::GenerateDataKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateDataKeyRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::GenerateDataKey::parse)
    }
}

impl TryFrom<v1::GenerateDataKeyPairRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateDataKeyPairRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::GenerateDataKeyPair::parse)
    }
}

impl TryFrom<v1::GenerateDataKeyPairWithoutPlaintextRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateDataKeyPairWithoutPlaintextRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::GenerateDataKeyPairWithoutPlaintext::parse)
    }
}

impl TryFrom<v1::GenerateDataKeyWithoutPlaintextRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateDataKeyWithoutPlaintextRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::GenerateDataKeyWithoutPlaintext::parse)
    }
}

impl TryFrom<v1::GenerateRandomRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateRandomRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::GenerateRandom::parse)
    }
}

impl TryFrom<v1::ReEncryptRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ReEncryptRequest) -> Result<Self, Refusal> {
        Self::read(request, encryption::ReEncrypt::parse)
    }
}

impl TryFrom<v1::CreateGrantRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateGrantRequest) -> Result<Self, Refusal> {
        Self::write(request, grants::CreateGrant::parse)
    }
}

impl TryFrom<v1::ListGrantsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListGrantsRequest) -> Result<Self, Refusal> {
        Self::list(request, grants::ListGrants::parse)
    }
}

impl TryFrom<v1::ListRetirableGrantsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListRetirableGrantsRequest) -> Result<Self, Refusal> {
        Self::list(request, grants::ListRetirableGrants::parse)
    }
}

impl TryFrom<v1::RetireGrantRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::RetireGrantRequest) -> Result<Self, Refusal> {
        Self::write(request, grants::RetireGrant::parse)
    }
}

impl TryFrom<v1::RevokeGrantRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::RevokeGrantRequest) -> Result<Self, Refusal> {
        Self::write(request, grants::RevokeGrant::parse)
    }
}

impl TryFrom<v1::DeleteImportedKeyMaterialRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteImportedKeyMaterialRequest) -> Result<Self, Refusal> {
        Self::write(request, import::DeleteImportedKeyMaterial::parse)
    }
}

impl TryFrom<v1::GetParametersForImportRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetParametersForImportRequest) -> Result<Self, Refusal> {
        Self::read(request, import::GetParametersForImport::parse)
    }
}

impl TryFrom<v1::ImportKeyMaterialRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ImportKeyMaterialRequest) -> Result<Self, Refusal> {
        Self::write(request, import::ImportKeyMaterial::parse)
    }
}

impl TryFrom<v1::DecapsulateRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DecapsulateRequest) -> Result<Self, Refusal> {
        Self::read(request, key_agreement::Decapsulate::parse)
    }
}

impl TryFrom<v1::DeriveSharedSecretRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeriveSharedSecretRequest) -> Result<Self, Refusal> {
        Self::read(request, key_agreement::DeriveSharedSecret::parse)
    }
}

impl TryFrom<v1::EncapsulateRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EncapsulateRequest) -> Result<Self, Refusal> {
        Self::read(request, key_agreement::Encapsulate::parse)
    }
}

impl TryFrom<v1::CancelKeyDeletionRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CancelKeyDeletionRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::CancelKeyDeletion::parse)
    }
}

impl TryFrom<v1::CreateKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::CreateKey::parse)
    }
}

impl TryFrom<v1::DescribeKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DescribeKeyRequest) -> Result<Self, Refusal> {
        Self::read(request, keys::DescribeKey::parse)
    }
}

impl TryFrom<v1::DisableKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DisableKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::DisableKey::parse)
    }
}

impl TryFrom<v1::EnableKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EnableKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::EnableKey::parse)
    }
}

impl TryFrom<v1::GetKeyLastUsageRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetKeyLastUsageRequest) -> Result<Self, Refusal> {
        Self::list(request, keys::GetKeyLastUsage::parse)
    }
}

impl TryFrom<v1::GetKeyTombstoneRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetKeyTombstoneRequest) -> Result<Self, Refusal> {
        Self::read(request, keys::GetKeyTombstone::parse)
    }
}

impl TryFrom<v1::GetPublicKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetPublicKeyRequest) -> Result<Self, Refusal> {
        Self::read(request, keys::GetPublicKey::parse)
    }
}

impl TryFrom<v1::ListKeysRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListKeysRequest) -> Result<Self, Refusal> {
        Self::list(request, keys::ListKeys::parse)
    }
}

impl TryFrom<v1::ScheduleKeyDeletionRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ScheduleKeyDeletionRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::ScheduleKeyDeletion::parse)
    }
}

impl TryFrom<v1::UpdateKeyDescriptionRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UpdateKeyDescriptionRequest) -> Result<Self, Refusal> {
        Self::write(request, keys::UpdateKeyDescription::parse)
    }
}

impl TryFrom<v1::GetKeyPolicyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetKeyPolicyRequest) -> Result<Self, Refusal> {
        Self::read(request, policies::GetKeyPolicy::parse)
    }
}

impl TryFrom<v1::ListKeyPoliciesRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListKeyPoliciesRequest) -> Result<Self, Refusal> {
        Self::read(request, policies::ListKeyPolicies::parse)
    }
}

impl TryFrom<v1::PutKeyPolicyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::PutKeyPolicyRequest) -> Result<Self, Refusal> {
        Self::write(request, policies::PutKeyPolicy::parse)
    }
}

impl TryFrom<v1::DisableKeyRotationRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DisableKeyRotationRequest) -> Result<Self, Refusal> {
        Self::write(request, rotation::DisableKeyRotation::parse)
    }
}

impl TryFrom<v1::EnableKeyRotationRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EnableKeyRotationRequest) -> Result<Self, Refusal> {
        Self::write(request, rotation::EnableKeyRotation::parse)
    }
}

impl TryFrom<v1::GetKeyRotationStatusRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetKeyRotationStatusRequest) -> Result<Self, Refusal> {
        Self::read(request, rotation::GetKeyRotationStatus::parse)
    }
}

impl TryFrom<v1::ListKeyRotationsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListKeyRotationsRequest) -> Result<Self, Refusal> {
        Self::read(request, rotation::ListKeyRotations::parse)
    }
}

impl TryFrom<v1::RotateKeyOnDemandRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::RotateKeyOnDemandRequest) -> Result<Self, Refusal> {
        Self::write(request, rotation::RotateKeyOnDemand::parse)
    }
}

impl TryFrom<v1::GenerateMacRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GenerateMacRequest) -> Result<Self, Refusal> {
        Self::read(request, signing::GenerateMac::parse)
    }
}

impl TryFrom<v1::SignRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::SignRequest) -> Result<Self, Refusal> {
        Self::read(request, signing::Sign::parse)
    }
}

impl TryFrom<v1::VerifyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::VerifyRequest) -> Result<Self, Refusal> {
        Self::read(request, signing::Verify::parse)
    }
}

impl TryFrom<v1::VerifyMacRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::VerifyMacRequest) -> Result<Self, Refusal> {
        Self::read(request, signing::VerifyMac::parse)
    }
}

impl TryFrom<v1::ListResourceTagsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListResourceTagsRequest) -> Result<Self, Refusal> {
        Self::read(request, tags::ListResourceTags::parse)
    }
}

impl TryFrom<v1::TagResourceRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::TagResourceRequest) -> Result<Self, Refusal> {
        Self::write(request, tags::TagResource::parse)
    }
}

impl TryFrom<v1::UntagResourceRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UntagResourceRequest) -> Result<Self, Refusal> {
        Self::write(request, tags::UntagResource::parse)
    }
}

impl TryFrom<v1::ConnectCustomKeyStoreRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ConnectCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::read(request, |it| {
            ManageCustomKeyStore::parse(Action::ConnectCustomKeyStore, it.custom_key_store_id)
        })
    }
}

impl TryFrom<v1::CreateCustomKeyStoreRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::read(request, unsupported::CreateCustomKeyStore::parse)
    }
}

impl TryFrom<v1::DeleteCustomKeyStoreRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::read(request, |it| {
            ManageCustomKeyStore::parse(Action::DeleteCustomKeyStore, it.custom_key_store_id)
        })
    }
}

impl TryFrom<v1::DescribeCustomKeyStoresRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DescribeCustomKeyStoresRequest) -> Result<Self, Refusal> {
        Self::read(request, unsupported::DescribeCustomKeyStores::parse)
    }
}

impl TryFrom<v1::DisconnectCustomKeyStoreRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DisconnectCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::read(request, |it| {
            ManageCustomKeyStore::parse(Action::DisconnectCustomKeyStore, it.custom_key_store_id)
        })
    }
}

impl TryFrom<v1::ReplicateKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ReplicateKeyRequest) -> Result<Self, Refusal> {
        Self::read(request, unsupported::ReplicateKey::parse)
    }
}

impl TryFrom<v1::UpdateCustomKeyStoreRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UpdateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        Self::read(request, |it| {
            ManageCustomKeyStore::parse(Action::UpdateCustomKeyStore, it.custom_key_store_id)
        })
    }
}

impl TryFrom<v1::UpdatePrimaryRegionRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UpdatePrimaryRegionRequest) -> Result<Self, Refusal> {
        Self::read(request, unsupported::UpdatePrimaryRegion::parse)
    }
}
