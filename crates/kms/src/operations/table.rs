//! The table of all operations, with a row for each action in policies and audit entries.
//!
//! ```text
//! kms Sign: read(signing::Sign::parse), roles [KeyUser], costly, key_use 8;
//! ```
//!
//! | part | meaning |
//! |---|---|
//! | `kms`, `conclave` | the prefix of the action in policies |
//! | `read(parser)` | a retry runs the operation again |
//! | `list(parser)` | like `read`, after a ReadIndex, because the listed records are not guarded |
//! | `write(parser)` | takes effect once per request id |
//! | `internal` | the server or the scheduler builds the request, without a protocol message |
//! | `roles` | the built-in roles that allow the action |
//! | `costly` | computes with a key pair, and so can take many times longer than an Encrypt |
//! | `key_use N` | counts as the last use of a key. Records store the number, so never reuse one |
//! | `since FEATURE` | stored policies may name the action once the domain has this `Feature`. Every new row needs it |
//!
//! The `procedures` are the steps of administration that the server prepares (`AdminStep`). Their
//! prefix is `conclave`.
//!
//! The table is plain data and imports nothing. `model/action.rs` makes the actions from the rows,
//! and `operations/registry.rs` the conversions from protocol messages.

/// Passes the table to the macro `$with`.
#[doc(hidden)]
#[macro_export]
macro_rules! operation_table {
    ($with:ident) => { $with! {
        procedures {
            AddNodes: roles [Operator];
            RemoveNode: roles [Operator];
            SealNode: roles [Operator];
            ChangeSeal: roles [Operator];
            DrainNode: roles [Operator];
            UndrainNode: roles [Operator];
            /// Replaces the root key, which the nodes hold as Shamir shares.
            RotateRoot: roles [Operator];
            ExcludeNode: roles [Operator];
            DealOperatorShares: roles [Operator];
            CreateBackup: roles [Operator];
            ProveShare: roles [Operator];
            RunDrill: roles [Operator];
            ArchiveAudit: roles [Operator];
            RaiseFeatureLevel: roles [Operator];
        }
        operations {
            /// Replaces the key that encrypts the replicated records.
            conclave RotateDomainKey: write(admin::RotateDomainKey::parse), roles [Operator];

            // Access control. The domain's settings let every principal act on itself, and let
            // approvers approve. The role `operator` also allows DeleteAccessKey and EndRole on others.
            conclave CreatePrincipal: write(principals::CreatePrincipal::parse), roles [Operator];
            conclave SetPrincipalRoles: write(principals::SetPrincipalRoles::parse), roles [Operator];
            conclave DeletePrincipal: write(principals::DeletePrincipal::parse), roles [Operator];
            conclave ListPrincipals: list(principals::ListPrincipals::parse), roles [Operator, Auditor];
            conclave GetCallerIdentity: read(principals::GetCallerIdentity::parse), roles [];
            conclave CreateAccessKey: write(principals::CreateAccessKey::parse), roles [];
            conclave DeleteAccessKey: write(principals::DeleteAccessKey::parse), roles [Operator];
            conclave SetPrincipalTags: write(principals::SetPrincipalTags::parse), roles [Operator];
            conclave CreateRole: write(roles::CreateRole::parse), roles [Operator];
            conclave UpdateRole: write(roles::UpdateRole::parse), roles [Operator];
            conclave DeleteRole: write(roles::DeleteRole::parse), roles [Operator];
            conclave ListRoles: list(roles::ListRoles::parse), roles [Operator, Auditor];
            conclave GetAccessSettings: read(settings::GetAccessSettings::parse), roles [Operator, Auditor];
            conclave PutAccessSettings: write(settings::PutAccessSettings::parse), roles [Operator];
            conclave ListApprovals: list(approvals::ListApprovals::parse), roles [];
            conclave Approve: write(approvals::Approve::parse), roles [];
            conclave DeleteApproval: write(approvals::DeleteApproval::parse), roles [];
            conclave RequestRole: write(roles::RequestRole::parse), roles [];
            conclave EndRole: write(roles::EndRole::parse), roles [Operator];
            conclave EnrollMfa: write(mfa::EnrollMfa::parse), roles [];
            conclave VerifyMfa: write(mfa::VerifyMfa::parse), roles [];
            conclave ResetMfa: write(mfa::ResetMfa::parse), roles [Operator];

            // Workload identity.
            conclave PutIssuer: write(identity::PutIssuer::parse), roles [Operator], since WorkloadIdentity;
            conclave RemoveIssuer: write(identity::RemoveIssuer::parse), roles [Operator], since WorkloadIdentity;
            conclave UnfollowIssuer: write(identity::UnfollowIssuer::parse), roles [Operator], since FollowedIssuers;
            conclave EndIssuerSessions: write(identity::EndIssuerSessions::parse),
                roles [Operator], since FollowedIssuers;
            /// The leader has fetched other keys of a followed issuer.
            conclave UpdateIssuerKeys: internal, roles [];
            /// The leader renews the recorded age of unchanged keys.
            conclave ConfirmIssuerKeys: internal, roles [];
            conclave ListIssuers: list(identity::ListIssuers::parse), roles [Operator, Auditor], since WorkloadIdentity;
            conclave AddTrust: write(identity::AddTrust::parse), roles [Operator], since WorkloadIdentity;
            conclave RemoveTrust: write(identity::RemoveTrust::parse), roles [Operator], since WorkloadIdentity;
            /// A trust authorizes the action, without a policy.
            conclave AssumeRoleWithWebIdentity: internal, roles [];

            // Residency rules.
            conclave GetResidencyRules: list(residency::GetResidencyRules::parse),
                roles [Operator, KeyAdministrator, Auditor], since ResidencyRules;
            conclave PutResidencyRules: write(residency::PutResidencyRules::parse),
                roles [Operator], since ResidencyRules;
            conclave ListResidencyViolations: list(residency::ListResidencyViolations::parse),
                roles [Operator, Auditor], since ResidencyRules;

            // The key journal.
            conclave SetBackupJournal: write(journal::SetBackupJournal::parse), roles [Operator], since KeyJournal;
            /// The leader has read a journal object back.
            conclave SaveKeys: internal, roles [];
            /// Unsaved keys become usable, because the mode is no longer `require`.
            conclave ReleaseKeys: internal, roles [];
            conclave RestoreKey: internal, roles [];

            // Links to other domains.
            conclave AddLink: write(links::AddLink::parse), roles [Operator], since Links;
            conclave SuspendLink: write(links::SuspendLink::parse), roles [Operator], since Links;
            conclave RemoveLink: write(links::RemoveLink::parse), roles [Operator], since Links;
            conclave ListLinks: list(links::ListLinks::parse), roles [Operator, KeyAdministrator, Auditor], since Links;
            /// The news in a greeting of the other domain.
            conclave UpdateLink: internal, roles [];

            // Certificates. The domain's settings let every principal renew its own.
            conclave ListCertificates: list(certificates::ListCertificates::parse),
                roles [Operator, Auditor], since Certificates;
            conclave RevokeCertificate: read(certificates::RevokeCertificate::parse),
                roles [Operator], since Certificates;
            conclave RenewCertificate: read(certificates::RenewCertificate::parse),
                roles [], costly, since Certificates;
            conclave CreateEnrolmentToken: read(certificates::CreateEnrolmentToken::parse),
                roles [Operator], costly, since Certificates;
            /// The token authorizes the action, without a policy.
            conclave EnrolClient: read(certificates::EnrolClient::parse), roles [], costly, since Certificates;
            conclave CreateIssuingCa: read(certificates::CreateIssuingCa::parse),
                roles [Operator], costly, since Certificates;
            conclave EnableIssuingCa: write(certificates::EnableIssuingCa::parse),
                roles [Operator], costly, since Certificates;
            conclave RetireIssuingCa: write(certificates::RetireIssuingCa::parse), roles [Operator], since Certificates;
            conclave GetIssuingCa: read(certificates::GetIssuingCa::parse),
                roles [Operator, Auditor], since Certificates;
            /// The uses of certificates in calls without an audit entry.
            conclave RecordCertificateUses: internal, roles [];
            conclave PruneCertificates: internal, roles [];

            // The audit log.
            conclave ListAudit: internal, roles [Auditor];
            conclave ExportAudit: internal, roles [Auditor];

            // The life cycle of keys.
            kms CreateKey: write(keys::CreateKey::parse), roles [KeyAdministrator], costly;
            kms DescribeKey: read(keys::DescribeKey::parse), roles [KeyAdministrator, KeyImporter, KeyUser, Auditor];
            kms ListKeys: list(keys::ListKeys::parse), roles [KeyAdministrator, KeyUser, Auditor];
            kms EnableKey: write(keys::EnableKey::parse), roles [KeyAdministrator];
            kms DisableKey: write(keys::DisableKey::parse), roles [KeyAdministrator];
            kms ScheduleKeyDeletion: write(keys::ScheduleKeyDeletion::parse), roles [KeyAdministrator];
            kms CancelKeyDeletion: write(keys::CancelKeyDeletion::parse), roles [KeyAdministrator];
            kms RotateKeyOnDemand: write(rotation::RotateKeyOnDemand::parse), roles [KeyAdministrator];
            kms GetPublicKey: read(keys::GetPublicKey::parse), roles [KeyAdministrator, KeyUser, Auditor];
            kms GetKeyLastUsage: list(keys::GetKeyLastUsage::parse), roles [KeyAdministrator, KeyUser, Auditor];
            // An importer knows the key material. With UpdateAlias too, the importer could read all
            // data that is encrypted later.
            kms GetParametersForImport: read(import::GetParametersForImport::parse), roles [KeyImporter];
            kms ImportKeyMaterial: write(import::ImportKeyMaterial::parse), roles [KeyImporter];
            /// Policies know this action as ImportKeyMaterial.
            kms ImportTransitKey: write(import::ImportTransitKey::parse), roles [KeyImporter];
            kms DeleteImportedKeyMaterial: write(import::DeleteImportedKeyMaterial::parse), roles [KeyAdministrator];
            kms EnableKeyRotation: write(rotation::EnableKeyRotation::parse), roles [KeyAdministrator];
            kms DisableKeyRotation: write(rotation::DisableKeyRotation::parse), roles [KeyAdministrator];
            kms GetKeyRotationStatus: read(rotation::GetKeyRotationStatus::parse), roles [KeyAdministrator, Auditor];
            kms ListKeyRotations: read(rotation::ListKeyRotations::parse), roles [KeyAdministrator, Auditor];
            /// An automatic rotation. Only the scheduler performs this action and the next three.
            kms RotateKey: internal, roles [];
            kms DeleteExpiredKeyMaterial: internal, roles [];
            kms DestroyKey: internal, roles [];
            kms DeleteGrantsOfDestroyedKey: internal, roles [];
            kms GetKeyTombstone: read(keys::GetKeyTombstone::parse), roles [KeyAdministrator, Auditor];

            // Services with a managed key.
            conclave RegisterService: write(services::RegisterService::parse), roles [Operator], since ManagedKeys;
            conclave RemoveService: write(services::RemoveService::parse), roles [Operator], since ManagedKeys;
            conclave ListServices: list(services::ListServices::parse),
                roles [Operator, KeyAdministrator, Auditor], since ManagedKeys;

            // Key policies and grants.
            kms GetKeyPolicy: read(policies::GetKeyPolicy::parse), roles [KeyAdministrator, Auditor];
            kms PutKeyPolicy: write(policies::PutKeyPolicy::parse), roles [KeyAdministrator];
            kms ListKeyPolicies: read(policies::ListKeyPolicies::parse), roles [KeyAdministrator, Auditor];
            kms CreateGrant: write(grants::CreateGrant::parse), roles [KeyAdministrator];
            kms ListGrants: list(grants::ListGrants::parse), roles [KeyAdministrator, Auditor];
            kms ListRetirableGrants: list(grants::ListRetirableGrants::parse),
                roles [KeyAdministrator, KeyUser, Auditor];
            kms RetireGrant: write(grants::RetireGrant::parse), roles [KeyAdministrator];
            kms RevokeGrant: write(grants::RevokeGrant::parse), roles [KeyAdministrator];

            // The use of keys.
            kms Encrypt: read(encryption::Encrypt::parse), roles [KeyUser], key_use 1;
            kms Decrypt: read(encryption::Decrypt::parse), roles [KeyUser], key_use 2;
            kms ReEncrypt: read(encryption::ReEncrypt::parse), roles [KeyUser], key_use 3;
            kms GenerateDataKey: read(encryption::GenerateDataKey::parse), roles [KeyUser], key_use 4;
            kms GenerateDataKeyWithoutPlaintext: read(encryption::GenerateDataKeyWithoutPlaintext::parse),
                roles [KeyUser], key_use 5;
            kms GenerateDataKeyPair: read(encryption::GenerateDataKeyPair::parse), roles [KeyUser], costly, key_use 6;
            kms GenerateDataKeyPairWithoutPlaintext: read(encryption::GenerateDataKeyPairWithoutPlaintext::parse),
                roles [KeyUser], costly, key_use 7;
            kms GenerateRandom: read(encryption::GenerateRandom::parse), roles [KeyUser];
            kms Sign: read(signing::Sign::parse), roles [KeyUser], costly, key_use 8;
            kms Verify: read(signing::Verify::parse), roles [KeyUser], costly, key_use 9;
            kms GenerateMac: read(signing::GenerateMac::parse), roles [KeyUser], key_use 10;
            kms VerifyMac: read(signing::VerifyMac::parse), roles [KeyUser], key_use 11;
            kms DeriveSharedSecret: read(key_agreement::DeriveSharedSecret::parse), roles [KeyUser], costly, key_use 12;
            kms Encapsulate: read(key_agreement::Encapsulate::parse), roles [KeyUser], costly, key_use 13;
            kms Decapsulate: read(key_agreement::Decapsulate::parse), roles [KeyUser], costly, key_use 14;

            // Aliases, tags and descriptions.
            kms CreateAlias: write(aliases::CreateAlias::parse), roles [KeyAdministrator];
            kms UpdateAlias: write(aliases::UpdateAlias::parse), roles [KeyAdministrator];
            kms DeleteAlias: write(aliases::DeleteAlias::parse), roles [KeyAdministrator];
            kms ListAliases: list(aliases::ListAliases::parse), roles [KeyAdministrator, KeyUser, Auditor];
            kms TagResource: write(tags::TagResource::parse), roles [KeyAdministrator];
            kms UntagResource: write(tags::UntagResource::parse), roles [KeyAdministrator];
            kms ListResourceTags: read(tags::ListResourceTags::parse), roles [KeyAdministrator, KeyUser, Auditor];
            kms UpdateKeyDescription: write(keys::UpdateKeyDescription::parse), roles [KeyAdministrator];

            // Multi-region keys.
            kms ReplicateKey: write(replication::ReplicateKey::parse), roles [KeyAdministrator];
            kms UpdatePrimaryRegion: write(replication::UpdatePrimaryRegion::parse), roles [KeyAdministrator];
            /// A step of the exchange about a key with a linked domain.
            kms SynchronizeMultiRegionKey: internal, roles [];

            // Not supported: custom key stores.
            kms CreateCustomKeyStore: read(unsupported::CreateCustomKeyStore::parse), roles [KeyAdministrator];
            kms DescribeCustomKeyStores: read(unsupported::DescribeCustomKeyStores::parse),
                roles [KeyAdministrator, KeyUser, Auditor];
            kms ConnectCustomKeyStore: read(unsupported::ManageCustomKeyStore::parse_connect), roles [KeyAdministrator];
            kms DisconnectCustomKeyStore: read(unsupported::ManageCustomKeyStore::parse_disconnect),
                roles [KeyAdministrator];
            kms UpdateCustomKeyStore: read(unsupported::ManageCustomKeyStore::parse_update), roles [KeyAdministrator];
            kms DeleteCustomKeyStore: read(unsupported::ManageCustomKeyStore::parse_delete), roles [KeyAdministrator];
        }
    } };
}
