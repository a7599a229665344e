//! The table of all operations, with a row for each action in policies and audit entries.
//!
//! ```text
//! kms Sign: read(signing::Sign::parse), scope Shared, roles [KeyUser], costly, key_use 8;
//! ```
//!
//! | part | meaning |
//! |---|---|
//! | `kms`, `conclave` | the prefix of the action in policies |
//! | `read(parser)` | a retry runs the operation again |
//! | `list(parser)` | like `read`, after a ReadIndex, because the listed records are not guarded |
//! | `write(parser)` | takes effect once per request id |
//! | `internal` | the server or the scheduler builds the request, without a protocol message |
//! | `scope` | the accounts that may call the action, and on whose keys; see `Scope` |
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
            AddNodes: scope Domain, roles [Operator];
            RemoveNode: scope Domain, roles [Operator];
            SealNode: scope Domain, roles [Operator];
            ChangeSeal: scope Domain, roles [Operator];
            DrainNode: scope Domain, roles [Operator];
            UndrainNode: scope Domain, roles [Operator];
            /// Replaces the root key, which the nodes hold as Shamir shares.
            RotateRoot: scope Domain, roles [Operator];
            ExcludeNode: scope Domain, roles [Operator];
            DealOperatorShares: scope Domain, roles [Operator];
            CreateBackup: scope Domain, roles [Operator];
            ProveShare: scope Domain, roles [Operator];
            RunDrill: scope Domain, roles [Operator];
            ArchiveAudit: scope Domain, roles [Operator];
            RaiseFeatureLevel: scope Domain, roles [Operator];
        }
        operations {
            /// Replaces the key that encrypts the replicated records.
            conclave RotateDomainKey: write(admin::RotateDomainKey::parse), scope Domain, roles [Operator];

            // Access control. The domain's settings let every principal act on itself, and let
            // approvers approve. The role `operator` also allows DeleteAccessKey and EndRole on others.
            conclave CreatePrincipal: write(principals::CreatePrincipal::parse), scope Account, roles [Operator];
            conclave SetPrincipalRoles: write(principals::SetPrincipalRoles::parse), scope Account, roles [Operator];
            conclave DeletePrincipal: write(principals::DeletePrincipal::parse), scope Account, roles [Operator];
            conclave ListPrincipals: list(principals::ListPrincipals::parse), scope Account, roles [Operator, Auditor];
            conclave GetCallerIdentity: read(principals::GetCallerIdentity::parse), scope Account, roles [];
            conclave CreateAccessKey: write(principals::CreateAccessKey::parse), scope Account, roles [];
            conclave DeleteAccessKey: write(principals::DeleteAccessKey::parse), scope Account, roles [Operator];
            conclave SetPrincipalTags: write(principals::SetPrincipalTags::parse), scope Account, roles [Operator];
            conclave SetPrincipalMark: write(principals::SetPrincipalMark::parse),
                scope Account, roles [Operator], since MarkedPeople;
            conclave SuspendPrincipal: write(principals::SuspendPrincipal::parse),
                scope Account, roles [Operator], since SuspendedPrincipals;
            conclave ResumePrincipal: write(principals::ResumePrincipal::parse),
                scope Account, roles [Operator], since SuspendedPrincipals;
            conclave CreateRole: write(roles::CreateRole::parse), scope Account, roles [Operator];
            conclave UpdateRole: write(roles::UpdateRole::parse), scope Account, roles [Operator];
            conclave DeleteRole: write(roles::DeleteRole::parse), scope Account, roles [Operator];
            conclave ListRoles: list(roles::ListRoles::parse), scope Account, roles [Operator, Auditor];
            conclave GetAccessSettings: read(settings::GetAccessSettings::parse),
                scope Account, roles [Operator, Auditor];
            conclave PutAccessSettings: write(settings::PutAccessSettings::parse), scope Domain, roles [Operator];
            conclave ListApprovals: list(approvals::ListApprovals::parse), scope Account, roles [];
            conclave Approve: write(approvals::Approve::parse), scope Account, roles [];
            conclave DeleteApproval: write(approvals::DeleteApproval::parse), scope Account, roles [];
            conclave RequestRole: write(roles::RequestRole::parse), scope Account, roles [];
            conclave EndRole: write(roles::EndRole::parse), scope Account, roles [Operator];
            conclave EnrollMfa: write(mfa::EnrollMfa::parse), scope Account, roles [];
            conclave VerifyMfa: write(mfa::VerifyMfa::parse), scope Account, roles [];
            conclave ResetMfa: write(mfa::ResetMfa::parse), scope Account, roles [Operator];

            // Further accounts.
            conclave CreateAccount: write(accounts::CreateAccount::parse),
                scope Domain, roles [Operator], costly, since Accounts;
            conclave ListAccounts: list(accounts::ListAccounts::parse),
                scope Domain, roles [Operator, Auditor], since Accounts;
            conclave UpdateAccount: write(accounts::UpdateAccount::parse),
                scope Domain, roles [Operator], since Accounts;
            conclave AddAccountOperator: write(accounts::AddAccountOperator::parse),
                scope Domain, roles [Operator], since Accounts;
            conclave SuspendAccount: write(accounts::SuspendAccount::parse),
                scope Domain, roles [Operator], since Suspensions;
            conclave ResumeAccount: write(accounts::ResumeAccount::parse),
                scope Domain, roles [Operator], since Suspensions;
            conclave RemoveAccount: write(accounts::RemoveAccount::parse),
                scope Domain, roles [Operator], since Accounts;

            // Workload identity.
            conclave PutIssuer: write(identity::PutIssuer::parse),
                scope Domain, roles [Operator], since WorkloadIdentity;
            conclave RemoveIssuer: write(identity::RemoveIssuer::parse),
                scope Domain, roles [Operator], since WorkloadIdentity;
            conclave UnfollowIssuer: write(identity::UnfollowIssuer::parse),
                scope Domain, roles [Operator], since FollowedIssuers;
            conclave EndIssuerSessions: write(identity::EndIssuerSessions::parse),
                scope Domain, roles [Operator], since FollowedIssuers;
            /// The leader has fetched other keys of a followed issuer.
            conclave UpdateIssuerKeys: internal, scope Domain, roles [];
            /// The leader renews the recorded age of unchanged keys.
            conclave ConfirmIssuerKeys: internal, scope Domain, roles [];
            conclave ListIssuers: list(identity::ListIssuers::parse),
                scope Account, roles [Operator, Auditor], since WorkloadIdentity;
            conclave AddTrust: write(identity::AddTrust::parse),
                scope Account, roles [Operator], since WorkloadIdentity;
            conclave RequestTrustPlan: read(identity::RequestTrustPlan::parse),
                scope Account, roles [Operator], costly, since TrustPlans;
            conclave RemoveTrust: write(identity::RemoveTrust::parse),
                scope Account, roles [Operator], since WorkloadIdentity;
            /// A trust authorizes the action, without a policy.
            conclave AssumeRoleWithWebIdentity: internal, scope Account, roles [];

            // Residency rules.
            conclave GetResidencyRules: list(residency::GetResidencyRules::parse),
                scope Domain, roles [Operator, KeyAdministrator, Auditor], since ResidencyRules;
            conclave PutResidencyRules: write(residency::PutResidencyRules::parse),
                scope Domain, roles [Operator], since ResidencyRules;
            conclave ListResidencyViolations: list(residency::ListResidencyViolations::parse),
                scope Domain, roles [Operator, Auditor], since ResidencyRules;

            // The key journal.
            conclave SetBackupJournal: write(journal::SetBackupJournal::parse), scope Domain, roles [Operator], since KeyJournal;
            /// The leader has read a journal object back.
            conclave SaveKeys: internal, scope Domain, roles [];
            /// Unsaved keys become usable, because the mode is no longer `require`.
            conclave ReleaseKeys: internal, scope Domain, roles [];
            conclave RestoreKey: internal, scope Domain, roles [];
            conclave RestoreStoredKey: internal, scope Domain, roles [];

            // Links to other domains.
            conclave AddLink: write(links::AddLink::parse), scope Domain, roles [Operator], since Links;
            conclave SuspendLink: write(links::SuspendLink::parse), scope Domain, roles [Operator], since Links;
            conclave RemoveLink: write(links::RemoveLink::parse), scope Domain, roles [Operator], since Links;
            conclave ListLinks: list(links::ListLinks::parse),
                scope Domain, roles [Operator, KeyAdministrator, Auditor], since Links;
            /// The news in a greeting of the other domain.
            conclave UpdateLink: internal, scope Domain, roles [];

            // Certificates. The domain's settings let every principal renew its own.
            conclave ListCertificates: list(certificates::ListCertificates::parse),
                scope Account, roles [Operator, Auditor], since Certificates;
            conclave RevokeCertificate: read(certificates::RevokeCertificate::parse),
                scope Account, roles [Operator], since Certificates;
            conclave RenewCertificate: read(certificates::RenewCertificate::parse),
                scope Account, roles [], costly, since Certificates;
            conclave CreateEnrolmentToken: read(certificates::CreateEnrolmentToken::parse),
                scope Account, roles [Operator], costly, since Certificates;
            /// The token authorizes the action, without a policy.
            conclave EnrolClient: read(certificates::EnrolClient::parse),
                scope Account, roles [], costly, since Certificates;
            conclave PrepareCertificate: read(certificates::PrepareCertificate::parse),
                scope Domain, roles [Operator], costly, since ApprovedCertificates;
            conclave IssueCertificate: read(certificates::IssueCertificate::parse),
                scope Domain, roles [Operator], costly, since ApprovedCertificates;
            conclave CreateIssuingCa: read(certificates::CreateIssuingCa::parse),
                scope Domain, roles [Operator], costly, since Certificates;
            conclave EnableIssuingCa: write(certificates::EnableIssuingCa::parse),
                scope Domain, roles [Operator], costly, since Certificates;
            conclave RetireIssuingCa: write(certificates::RetireIssuingCa::parse),
                scope Domain, roles [Operator], since Certificates;
            conclave GetIssuingCa: read(certificates::GetIssuingCa::parse),
                scope Account, roles [Operator, Auditor], since Certificates;
            /// The uses of certificates in calls without an audit entry.
            conclave RecordCertificateUses: internal, scope Domain, roles [];
            conclave PruneCertificates: internal, scope Domain, roles [];

            // The audit log.
            conclave ListAudit: internal, scope Account, roles [Auditor];
            conclave ExportAudit: internal, scope Domain, roles [Auditor];

            // The life cycle of keys.
            kms CreateKey: write(keys::CreateKey::parse), scope Account, roles [KeyAdministrator], costly;
            kms DescribeKey: read(keys::DescribeKey::parse),
                scope Shared, roles [KeyAdministrator, KeyImporter, KeyUser, Auditor];
            kms ListKeys: list(search::ListKeys::parse), scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            /// Policies know this action as ListKeys, so it needs no feature level.
            kms SearchKeys: list(search::SearchKeys::parse), scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            kms EnableKey: write(keys::EnableKey::parse), scope Account, roles [KeyAdministrator];
            kms DisableKey: write(keys::DisableKey::parse), scope Account, roles [KeyAdministrator];
            kms ScheduleKeyDeletion: write(keys::ScheduleKeyDeletion::parse), scope Account, roles [KeyAdministrator];
            kms CancelKeyDeletion: write(keys::CancelKeyDeletion::parse), scope Account, roles [KeyAdministrator];
            kms RotateKeyOnDemand: write(rotation::RotateKeyOnDemand::parse), scope Account, roles [KeyAdministrator];
            kms GetPublicKey: read(keys::GetPublicKey::parse), scope Shared, roles [KeyAdministrator, KeyUser, Auditor];
            kms GetKeyLastUsage: list(keys::GetKeyLastUsage::parse),
                scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            // An importer knows the key material. With UpdateAlias too, the importer could read all
            // data that is encrypted later.
            kms GetParametersForImport: read(import::GetParametersForImport::parse), scope Account, roles [KeyImporter];
            kms ImportKeyMaterial: write(import::ImportKeyMaterial::parse), scope Account, roles [KeyImporter];
            /// Policies know this action as ImportKeyMaterial.
            kms ImportTransitKey: write(import::ImportTransitKey::parse), scope Account, roles [KeyImporter];
            kms DeleteImportedKeyMaterial: write(import::DeleteImportedKeyMaterial::parse),
                scope Account, roles [KeyAdministrator];
            kms EnableKeyRotation: write(rotation::EnableKeyRotation::parse), scope Account, roles [KeyAdministrator];
            kms DisableKeyRotation: write(rotation::DisableKeyRotation::parse), scope Account, roles [KeyAdministrator];
            kms GetKeyRotationStatus: read(rotation::GetKeyRotationStatus::parse),
                scope Shared, roles [KeyAdministrator, Auditor];
            kms ListKeyRotations: read(rotation::ListKeyRotations::parse),
                scope Account, roles [KeyAdministrator, Auditor];
            /// An automatic rotation. Only the scheduler performs this action and the next three.
            kms RotateKey: internal, scope Domain, roles [];
            kms DeleteExpiredKeyMaterial: internal, scope Domain, roles [];
            kms DestroyKey: internal, scope Domain, roles [];
            /// Records that a destroyed key has left the files of the cluster.
            conclave EraseKey: internal, scope Domain, roles [];
            kms DeleteGrantsOfDestroyedKey: internal, scope Domain, roles [];
            kms GetKeyTombstone: read(keys::GetKeyTombstone::parse), scope Account, roles [KeyAdministrator, Auditor];

            // Services with a managed key.
            conclave RegisterService: write(services::RegisterService::parse),
                scope Domain, roles [Operator], since ManagedKeys;
            conclave RemoveService: write(services::RemoveService::parse),
                scope Domain, roles [Operator], since ManagedKeys;
            conclave ListServices: list(services::ListServices::parse),
                scope Domain, roles [Operator, KeyAdministrator, Auditor], since ManagedKeys;

            // Key policies and grants.
            kms GetKeyPolicy: read(policies::GetKeyPolicy::parse), scope Account, roles [KeyAdministrator, Auditor];
            kms PutKeyPolicy: write(policies::PutKeyPolicy::parse), scope Account, roles [KeyAdministrator];
            kms ListKeyPolicies: read(policies::ListKeyPolicies::parse),
                scope Account, roles [KeyAdministrator, Auditor];
            kms CreateGrant: write(grants::CreateGrant::parse), scope Shared, roles [KeyAdministrator];
            kms ListGrants: list(grants::ListGrants::parse), scope Shared, roles [KeyAdministrator, Auditor];
            kms ListRetirableGrants: list(grants::ListRetirableGrants::parse),
                scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            kms RetireGrant: write(grants::RetireGrant::parse), scope Shared, roles [KeyAdministrator];
            kms RevokeGrant: write(grants::RevokeGrant::parse), scope Shared, roles [KeyAdministrator];

            // The use of keys.
            kms Encrypt: read(encryption::Encrypt::parse), scope Shared, roles [KeyUser], key_use 1;
            kms Decrypt: read(encryption::Decrypt::parse), scope Shared, roles [KeyUser], key_use 2;
            kms ReEncrypt: read(encryption::ReEncrypt::parse), scope Shared, roles [KeyUser], key_use 3;
            kms GenerateDataKey: read(encryption::GenerateDataKey::parse), scope Shared, roles [KeyUser], key_use 4;
            kms GenerateDataKeyWithoutPlaintext: read(encryption::GenerateDataKeyWithoutPlaintext::parse),
                scope Shared, roles [KeyUser], key_use 5;
            kms GenerateDataKeyPair: read(encryption::GenerateDataKeyPair::parse),
                scope Shared, roles [KeyUser], costly, key_use 6;
            kms GenerateDataKeyPairWithoutPlaintext: read(encryption::GenerateDataKeyPairWithoutPlaintext::parse),
                scope Shared, roles [KeyUser], costly, key_use 7;
            kms GenerateRandom: read(encryption::GenerateRandom::parse), scope Account, roles [KeyUser];
            kms Sign: read(signing::Sign::parse), scope Shared, roles [KeyUser], costly, key_use 8;
            kms Verify: read(signing::Verify::parse), scope Shared, roles [KeyUser], costly, key_use 9;
            kms GenerateMac: read(signing::GenerateMac::parse), scope Shared, roles [KeyUser], key_use 10;
            kms VerifyMac: read(signing::VerifyMac::parse), scope Shared, roles [KeyUser], key_use 11;
            kms DeriveSharedSecret: read(key_agreement::DeriveSharedSecret::parse),
                scope Shared, roles [KeyUser], costly, key_use 12;
            kms Encapsulate: read(key_agreement::Encapsulate::parse), scope Shared, roles [KeyUser], costly, key_use 13;
            kms Decapsulate: read(key_agreement::Decapsulate::parse), scope Shared, roles [KeyUser], costly, key_use 14;

            // Stored keys. They stay within the account of their parent, even if the parent is shared.
            /// Also needs Encrypt on the parent.
            kms CreateStoredKey: write(stored_keys::CreateStoredKey::parse),
                scope Account, roles [], key_use 15, since StoredKeys;
            /// Also needs Decrypt on the parent.
            kms GetStoredKey: read(stored_keys::GetStoredKey::parse),
                scope Account, roles [], key_use 16, since StoredKeys;
            kms ListStoredKeys: list(stored_keys::ListStoredKeys::parse),
                scope Account, roles [KeyAdministrator, Auditor], since StoredKeys;
            kms UpdateStoredKey: write(stored_keys::UpdateStoredKey::parse),
                scope Account, roles [], since StoredKeys;
            kms DestroyStoredKey: write(stored_keys::DestroyStoredKey::parse),
                scope Account, roles [], since StoredKeys;
            /// The end of a destroyed stored key. Only the scheduler performs this action and the next.
            kms DeleteStoredKey: internal, scope Domain, roles [];
            kms DeleteStoredKeysOfDestroyedKey: internal, scope Domain, roles [];

            // Aliases, tags and descriptions.
            kms CreateAlias: write(aliases::CreateAlias::parse), scope Account, roles [KeyAdministrator];
            kms UpdateAlias: write(aliases::UpdateAlias::parse), scope Account, roles [KeyAdministrator];
            kms DeleteAlias: write(aliases::DeleteAlias::parse), scope Account, roles [KeyAdministrator];
            kms ListAliases: list(aliases::ListAliases::parse),
                scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            kms TagResource: write(tags::TagResource::parse), scope Account, roles [KeyAdministrator];
            kms UntagResource: write(tags::UntagResource::parse), scope Account, roles [KeyAdministrator];
            kms ListResourceTags: read(tags::ListResourceTags::parse),
                scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            kms UpdateKeyDescription: write(keys::UpdateKeyDescription::parse), scope Account, roles [KeyAdministrator];

            // Multi-region keys.
            kms ReplicateKey: write(replication::ReplicateKey::parse), scope Account, roles [KeyAdministrator];
            kms UpdatePrimaryRegion: write(replication::UpdatePrimaryRegion::parse),
                scope Account, roles [KeyAdministrator];
            /// A step of the exchange about a key with a linked domain.
            kms SynchronizeMultiRegionKey: internal, scope Domain, roles [];

            // Key stores. Policies could name these actions before any feature level.
            kms CreateCustomKeyStore: write(key_stores::CreateCustomKeyStore::parse),
                scope Account, roles [KeyAdministrator];
            kms DescribeCustomKeyStores: list(key_stores::DescribeCustomKeyStores::parse),
                scope Account, roles [KeyAdministrator, KeyUser, Auditor];
            kms ConnectCustomKeyStore: write(key_stores::ConnectCustomKeyStore::parse),
                scope Account, roles [KeyAdministrator];
            kms DisconnectCustomKeyStore: write(key_stores::DisconnectCustomKeyStore::parse),
                scope Account, roles [KeyAdministrator];
            kms UpdateCustomKeyStore: write(key_stores::UpdateCustomKeyStore::parse),
                scope Account, roles [KeyAdministrator];
            kms DeleteCustomKeyStore: write(key_stores::DeleteCustomKeyStore::parse),
                scope Account, roles [KeyAdministrator];
        }
    } };
}
