//! The fate of each action while the service is restricted. A new action needs a place here.

use conclave_kms::Action;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It succeeds as usual. Only a failure counts against the caller's ration.
    Continues,
    /// Applications send it too, so every outcome counts against the ration.
    Rationed,
    /// It is refused before it begins, without an audit entry.
    Refused,
}

#[rustfmt::skip]
pub(crate) fn fate_of(action: Action) -> Fate {
    use Action as A;
    match action {
        // Operators' procedures, which must not stop halfway, and the way out.
        A::AddNodes | A::RemoveNode | A::SealNode | A::ChangeSeal | A::DrainNode | A::UndrainNode
        | A::RotateRoot | A::ExcludeNode | A::DealOperatorShares | A::CreateBackup | A::ProveShare
        | A::RunDrill | A::ArchiveAudit | A::RaiseFeatureLevel | A::RotateDomainKey | A::ExportAudit
        | A::SetBackupJournal => Fate::Continues,
        // Disabling, revoking, and saving a key from its deletion.
        A::DisableKey | A::CancelKeyDeletion | A::UpdateStoredKey | A::PutKeyPolicy | A::RetireGrant
        | A::RevokeGrant | A::DeleteAlias | A::UntagResource | A::DeletePrincipal
        | A::SetPrincipalTags | A::DeleteAccessKey | A::UpdateRole | A::DeleteRole | A::EndRole
        | A::ResetMfa | A::PutAccessSettings | A::UpdateAccount | A::RemoveIssuer
        | A::UnfollowIssuer | A::EndIssuerSessions | A::RemoveTrust | A::RemoveService
        | A::SuspendLink | A::RemoveLink | A::RevokeCertificate
        | A::RetireIssuingCa | A::SuspendAccount | A::ResumeAccount
        | A::SuspendPrincipal | A::ResumePrincipal
        | A::DisconnectCustomKeyStore | A::UpdateCustomKeyStore => Fate::Continues,
        // The way out may need a new auditor, an approval, or a CA or issuer that works.
        A::CreatePrincipal | A::SetPrincipalRoles | A::CreateEnrolmentToken | A::Approve
        | A::DeleteApproval | A::CreateIssuingCa | A::EnableIssuingCa
        | A::PutIssuer | A::SetPrincipalMark => Fate::Continues,
        // The upkeep of the nodes.
        A::UpdateIssuerKeys | A::ConfirmIssuerKeys | A::SaveKeys | A::ReleaseKeys | A::RestoreKey
        | A::RestoreStoredKey | A::UpdateLink | A::RecordCertificateUses | A::PruneCertificates
        | A::RotateKey | A::EraseKey | A::DeleteGrantsOfDestroyedKey | A::DeleteStoredKeysOfDestroyedKey
        | A::SynchronizeMultiRegionKey => Fate::Continues,
        // Logins.
        A::AssumeRoleWithWebIdentity | A::RequestRole | A::EnrollMfa | A::VerifyMfa
        | A::RenewCertificate | A::EnrolClient | A::PrepareCertificate | A::IssueCertificate
        | A::GetCallerIdentity => Fate::Rationed,
        // The reads with which people and commands find what to disable or revoke.
        A::DescribeKey | A::ListKeys | A::SearchKeys | A::ListAliases | A::ListResourceTags
        | A::GetKeyPolicy | A::ListGrants | A::ListRetirableGrants | A::ListStoredKeys
        | A::ListPrincipals | A::ListRoles | A::GetAccessSettings | A::ListApprovals
        | A::ListAccounts | A::ListIssuers | A::ListServices | A::ListLinks | A::ListCertificates
        | A::GetIssuingCa | A::ListAudit | A::DescribeCustomKeyStores => Fate::Rationed,
        // While every use of a key fails, nobody can notice that a doomed key is still needed.
        A::ScheduleKeyDeletion | A::DestroyKey | A::DeleteImportedKeyMaterial
        | A::DeleteExpiredKeyMaterial | A::DestroyStoredKey | A::DeleteStoredKey
        | A::RemoveAccount => Fate::Refused,
        // Ordinary requests.
        A::CreateAccessKey | A::CreateRole | A::CreateAccount | A::AddAccountOperator | A::AddTrust
        | A::GetResidencyRules | A::PutResidencyRules | A::ListResidencyViolations | A::AddLink
        | A::CreateKey | A::EnableKey | A::RotateKeyOnDemand | A::GetPublicKey | A::GetKeyLastUsage
        | A::GetParametersForImport | A::ImportKeyMaterial | A::ImportTransitKey
        | A::EnableKeyRotation | A::DisableKeyRotation | A::GetKeyRotationStatus
        | A::ListKeyRotations | A::GetKeyTombstone | A::RegisterService | A::ListKeyPolicies
        | A::CreateGrant | A::Encrypt | A::Decrypt | A::ReEncrypt | A::GenerateDataKey
        | A::GenerateDataKeyWithoutPlaintext | A::GenerateDataKeyPair
        | A::GenerateDataKeyPairWithoutPlaintext | A::GenerateRandom | A::Sign | A::Verify
        | A::GenerateMac | A::VerifyMac | A::DeriveSharedSecret | A::Encapsulate | A::Decapsulate
        | A::CreateStoredKey | A::GetStoredKey | A::CreateAlias | A::UpdateAlias | A::TagResource
        | A::UpdateKeyDescription | A::ReplicateKey | A::UpdatePrimaryRegion
        | A::CreateCustomKeyStore | A::ConnectCustomKeyStore
        | A::DeleteCustomKeyStore | A::RequestTrustPlan => Fate::Refused,
    }
}

#[cfg(test)]
mod tests {
    use conclave_audit::action::Class;

    use super::*;

    #[test]
    fn no_key_is_used_and_every_login_and_all_upkeep_go_on() {
        for action in Action::ALL.iter().copied() {
            let expected = match Class::of(action.name()) {
                Class::UsesKey | Class::Decrypts => Fate::Refused,
                Class::Authenticates => Fate::Rationed,
                Class::Routine | Class::CopiesKeys => Fate::Continues,
                _ => continue,
            };
            assert_eq!(fate_of(action), expected, "{action:?}");
        }
    }
}
