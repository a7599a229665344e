//! How each action can change who uses a key. The match is exhaustive, so a new action needs an answer.

use conclave_kms::Action;

/// The effect of a successful call on the use of an existing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessChange {
    SetsTags,
    RemovesTags,
    SetsAlias,
    RemovesAlias,
    MovesPrimary,
    ReplacesPolicy,
    ChangesMode,
    AddsOwnRole,
    EndsOwnRole,
    /// Turns the holder of an enrolment token into a principal.
    Enrols,
    /// Moves a plaintext under another key.
    ReEncrypts,
    /// Makes a copy of the key, with a policy of the caller's choice.
    Replicates,
    /// Gives the key material that the caller knows.
    Imports,
    /// Changes the rights of other principals, but never those of the caller.
    Administers,
    /// A grant allows nothing for its issuer, and the answer lists who can create grants.
    Grants,
    /// Changes only a fact that the answer prints, or ignores: the values of a request, the state of
    /// the key, or the credentials of a listed principal, subject or account.
    AlreadyCovered,
    /// Concerns the root key or the domain's trust, which the holders of k shares control.
    NeedsShares,
    /// Gives nobody a further use.
    Nothing,
}

pub(super) fn classify(action: Action) -> AccessChange {
    use Action as A;
    match action {
        A::TagResource => AccessChange::SetsTags,
        A::UntagResource => AccessChange::RemovesTags,
        A::CreateAlias | A::UpdateAlias => AccessChange::SetsAlias,
        A::DeleteAlias => AccessChange::RemovesAlias,
        A::UpdatePrimaryRegion => AccessChange::MovesPrimary,
        A::PutKeyPolicy => AccessChange::ReplacesPolicy,
        A::PutAccessSettings => AccessChange::ChangesMode,
        A::RequestRole => AccessChange::AddsOwnRole,
        A::EndRole => AccessChange::EndsOwnRole,
        A::EnrolClient => AccessChange::Enrols,
        A::ReEncrypt => AccessChange::ReEncrypts,
        A::ReplicateKey => AccessChange::Replicates,
        A::ImportKeyMaterial | A::ImportTransitKey => AccessChange::Imports,
        A::CreateGrant => AccessChange::Grants,

        A::CreatePrincipal
        | A::SetPrincipalRoles
        | A::SetPrincipalTags
        | A::UpdateRole
        // The terms of an issuer can leave it to the account.
        | A::AddTrust
        | A::DeleteRole
        | A::CreateEnrolmentToken => AccessChange::Administers,

        A::EnrollMfa
        | A::VerifyMfa
        | A::ResetMfa
        | A::Approve
        | A::SetPrincipalMark
        | A::RequestTrustPlan
        | A::EnableKey
        | A::ConnectCustomKeyStore
        | A::CancelKeyDeletion
        | A::CreateAccessKey
        | A::AddAccountOperator
        | A::ResumeAccount
        | A::ResumePrincipal
        | A::RenewCertificate
        | A::AssumeRoleWithWebIdentity
        | A::UpdateIssuerKeys
        | A::GetPublicKey
        | A::Encrypt
        | A::Decrypt
        | A::GenerateDataKey
        | A::GenerateDataKeyWithoutPlaintext
        | A::GenerateDataKeyPair
        | A::GenerateDataKeyPairWithoutPlaintext
        | A::Sign
        | A::Verify
        | A::GenerateMac
        | A::VerifyMac
        | A::DeriveSharedSecret
        | A::Encapsulate
        | A::Decapsulate
        // Each also needs Encrypt or Decrypt.
        | A::CreateStoredKey
        | A::GetStoredKey => AccessChange::AlreadyCovered,

        A::AddNodes
        | A::ChangeSeal
        | A::RotateRoot
        | A::DealOperatorShares
        | A::CreateBackup
        | A::PutIssuer
        | A::AddLink
        | A::PutResidencyRules
        | A::IssueCertificate
        | A::EnableIssuingCa => AccessChange::NeedsShares,

        // The cluster.
        A::RemoveNode
        | A::SealNode
        | A::DrainNode
        | A::UndrainNode
        | A::ExcludeNode
        | A::ProveShare
        | A::RunDrill
        | A::ArchiveAudit
        | A::RaiseFeatureLevel
        | A::RotateDomainKey
        | A::SetBackupJournal
        | A::UpdateAccount
        // Removals. None of these records can hold a Deny.
        | A::DeletePrincipal
        | A::RemoveAccount
        | A::SuspendAccount
        | A::SuspendPrincipal
        | A::DeleteAccessKey
        | A::DeleteApproval
        | A::RemoveIssuer
        | A::UnfollowIssuer
        | A::EndIssuerSessions
        | A::RemoveTrust
        | A::SuspendLink
        | A::RemoveLink
        | A::RemoveService
        | A::RevokeCertificate
        | A::RetireIssuingCa
        | A::RetireGrant
        | A::RevokeGrant
        // New objects, which have no rights on an existing key.
        | A::CreateAccount
        | A::CreateRole
        | A::CreateKey
        | A::CreateIssuingCa
        | A::RegisterService
        // The life cycle of keys.
        | A::DisableKey
        | A::ScheduleKeyDeletion
        | A::RotateKeyOnDemand
        | A::EnableKeyRotation
        | A::DisableKeyRotation
        | A::GetParametersForImport
        | A::DeleteImportedKeyMaterial
        | A::UpdateKeyDescription
        | A::UpdateStoredKey
        | A::DestroyStoredKey
        // Actions of the nodes themselves.
        | A::UpdateLink
        | A::SaveKeys
        | A::ReleaseKeys
        | A::RestoreKey
        | A::RestoreStoredKey
        | A::ConfirmIssuerKeys
        | A::RecordCertificateUses
        | A::PruneCertificates
        | A::RotateKey
        | A::DeleteExpiredKeyMaterial
        | A::DestroyKey
        | A::EraseKey
        | A::DeleteGrantsOfDestroyedKey
        | A::DeleteStoredKey
        | A::DeleteStoredKeysOfDestroyedKey
        | A::SynchronizeMultiRegionKey
        // Reads.
        | A::GetCallerIdentity
        | A::GetAccessSettings
        | A::GetResidencyRules
        | A::GetIssuingCa
        | A::PrepareCertificate
        | A::GetKeyLastUsage
        | A::GetKeyRotationStatus
        | A::GetKeyTombstone
        | A::GetKeyPolicy
        | A::DescribeKey
        | A::GenerateRandom
        | A::ExportAudit
        | A::ListAudit
        | A::ListAccounts
        | A::ListPrincipals
        | A::ListRoles
        | A::ListApprovals
        | A::ListIssuers
        | A::ListResidencyViolations
        | A::ListLinks
        | A::ListCertificates
        | A::ListServices
        | A::ListKeys
        | A::SearchKeys
        | A::ListKeyRotations
        | A::ListKeyPolicies
        | A::ListGrants
        | A::ListRetirableGrants
        | A::ListAliases
        | A::ListResourceTags
        | A::ListStoredKeys
        | A::DescribeCustomKeyStores
        // Key stores. The policies of their keys stay as they are.
        | A::CreateCustomKeyStore
        | A::DisconnectCustomKeyStore
        | A::UpdateCustomKeyStore
        | A::DeleteCustomKeyStore => AccessChange::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_warn_of_every_action_that_a_policy_can_turn_into_further_use() {
        for action in Action::ALL {
            let is_harmless = matches!(
                classify(*action),
                AccessChange::Enrols
                    | AccessChange::AlreadyCovered
                    | AccessChange::NeedsShares
                    | AccessChange::Nothing
            );
            let name = action.policy_name();
            assert_eq!(conclave_policy::can_lead_to_use(&name), !is_harmless, "{name}");
        }
    }
}
