//! The responses of all operations, as protocol messages.
//!
//! Secrets leave the crate only in responses. The messages cannot wipe themselves, but the
//! allocator overwrites all freed memory.

use conclave_proto::v1;

/// A response was converted to the message of a different operation. The cause is a bug in the API
/// layer, never the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("wrong response type, expected {wanted}")]
pub struct WrongResponse {
    /// The name of the expected message.
    pub wanted: &'static str,
}

/// The response to a request.
#[derive(Debug)]
#[expect(missing_docs, reason = "variants are named after their operations")]
pub enum Response {
    CreateKey(v1::CreateKeyResponse),
    DescribeKey(v1::DescribeKeyResponse),
    ListKeys(v1::ListKeysResponse),
    EnableKey(v1::EnableKeyResponse),
    DisableKey(v1::DisableKeyResponse),
    ScheduleKeyDeletion(v1::ScheduleKeyDeletionResponse),
    CancelKeyDeletion(v1::CancelKeyDeletionResponse),
    GetPublicKey(v1::GetPublicKeyResponse),
    GetKeyLastUsage(v1::GetKeyLastUsageResponse),
    RotateKeyOnDemand(v1::RotateKeyOnDemandResponse),
    EnableKeyRotation(v1::EnableKeyRotationResponse),
    DisableKeyRotation(v1::DisableKeyRotationResponse),
    GetKeyRotationStatus(v1::GetKeyRotationStatusResponse),
    ListKeyRotations(v1::ListKeyRotationsResponse),
    GetKeyTombstone(v1::GetKeyTombstoneResponse),
    GetParametersForImport(v1::GetParametersForImportResponse),
    ImportKeyMaterial(v1::ImportKeyMaterialResponse),
    DeleteImportedKeyMaterial(v1::DeleteImportedKeyMaterialResponse),
    Encrypt(v1::EncryptResponse),
    Decrypt(v1::DecryptResponse),
    ReEncrypt(v1::ReEncryptResponse),
    GenerateDataKey(v1::GenerateDataKeyResponse),
    GenerateDataKeyWithoutPlaintext(v1::GenerateDataKeyWithoutPlaintextResponse),
    GenerateDataKeyPair(v1::GenerateDataKeyPairResponse),
    GenerateDataKeyPairWithoutPlaintext(v1::GenerateDataKeyPairWithoutPlaintextResponse),
    GenerateRandom(v1::GenerateRandomResponse),
    Sign(v1::SignResponse),
    Verify(v1::VerifyResponse),
    GenerateMac(v1::GenerateMacResponse),
    VerifyMac(v1::VerifyMacResponse),
    DeriveSharedSecret(v1::DeriveSharedSecretResponse),
    Encapsulate(v1::EncapsulateResponse),
    Decapsulate(v1::DecapsulateResponse),
    GetKeyPolicy(v1::GetKeyPolicyResponse),
    PutKeyPolicy(v1::PutKeyPolicyResponse),
    ListKeyPolicies(v1::ListKeyPoliciesResponse),
    CreateGrant(v1::CreateGrantResponse),
    ListGrants(v1::ListGrantsResponse),
    ListRetirableGrants(v1::ListRetirableGrantsResponse),
    RetireGrant(v1::RetireGrantResponse),
    RevokeGrant(v1::RevokeGrantResponse),
    CreateAlias(v1::CreateAliasResponse),
    UpdateAlias(v1::UpdateAliasResponse),
    DeleteAlias(v1::DeleteAliasResponse),
    ListAliases(v1::ListAliasesResponse),
    TagResource(v1::TagResourceResponse),
    UntagResource(v1::UntagResourceResponse),
    ListResourceTags(v1::ListResourceTagsResponse),
    UpdateKeyDescription(v1::UpdateKeyDescriptionResponse),
    ReplicateKey(v1::ReplicateKeyResponse),
    UpdatePrimaryRegion(v1::UpdatePrimaryRegionResponse),
    CreateCustomKeyStore(v1::CreateCustomKeyStoreResponse),
    DescribeCustomKeyStores(v1::DescribeCustomKeyStoresResponse),
    ConnectCustomKeyStore(v1::ConnectCustomKeyStoreResponse),
    DisconnectCustomKeyStore(v1::DisconnectCustomKeyStoreResponse),
    UpdateCustomKeyStore(v1::UpdateCustomKeyStoreResponse),
    DeleteCustomKeyStore(v1::DeleteCustomKeyStoreResponse),
    CreatePrincipal(v1::CreatePrincipalResponse),
    SetPrincipalRoles(v1::SetPrincipalRolesResponse),
    ListPrincipals(v1::ListPrincipalsResponse),
    DeletePrincipal(v1::DeletePrincipalResponse),
    GetCallerIdentity(v1::GetCallerIdentityResponse),
    CreateAccessKey(v1::CreateAccessKeyResponse),
    DeleteAccessKey(v1::DeleteAccessKeyResponse),
    SetPrincipalTags(v1::SetPrincipalTagsResponse),
    CreateRole(v1::CreateRoleResponse),
    UpdateRole(v1::UpdateRoleResponse),
    DeleteRole(v1::DeleteRoleResponse),
    ListRoles(v1::ListRolesResponse),
    GetAccessSettings(v1::GetAccessSettingsResponse),
    PutAccessSettings(v1::PutAccessSettingsResponse),
    ListApprovals(v1::ListApprovalsResponse),
    Approve(v1::ApproveResponse),
    DeleteApproval(v1::DeleteApprovalResponse),
    RequestRole(v1::RequestRoleResponse),
    EndRole(v1::EndRoleResponse),
    EnrollMfa(v1::EnrollMfaResponse),
    VerifyMfa(v1::VerifyMfaResponse),
    ResetMfa(v1::ResetMfaResponse),
    RotateDomainKey(v1::RotateDomainKeyResponse),
    /// The first step of an administrative procedure is committed.
    Began {
        /// The newest share epoch when the first attempt began.
        share_epoch: u64,
    },
    /// Success without a message: an administrative step, access to the audit log, or a scheduled
    /// action.
    Done,
}

/// Implements `TryFrom<Response>` for response messages. The conversion only unwraps the variant.
macro_rules! unwrap_responses {
    ($($name:ident $method:ident $request:ident $message:ident;)*) => {$(
        impl TryFrom<Response> for v1::$message {
            type Error = WrongResponse;

            fn try_from(response: Response) -> Result<Self, WrongResponse> {
                match response {
                    Response::$name(message) => Ok(message),
                    _ => Err(WrongResponse { wanted: stringify!($message) }),
                }
            }
        }
    )*};
}

conclave_proto::operations!(unwrap_responses);

unwrap_responses! {
    RotateDomainKey rotate_domain_key RotateDomainKeyRequest RotateDomainKeyResponse;
}
