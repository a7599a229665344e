//! The built-in roles and the default key policy.

use std::sync::{Arc, LazyLock};

use conclave_proto::v1;

use super::role::Role;
use crate::model::action::{Action, RE_ENCRYPT_TO};
use crate::model::key_ref::DomainInfo;

/// A role with a fixed policy. [`Action::roles`] has the actions of each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`description` explains the variants")]
pub enum BuiltInRole {
    Operator,
    KeyAdministrator,
    KeyImporter,
    KeyUser,
    Auditor,
}

impl BuiltInRole {
    /// Every built-in role.
    pub const ALL: [Self; 5] =
        [Self::Operator, Self::KeyAdministrator, Self::KeyImporter, Self::KeyUser, Self::Auditor];

    /// The name in requests, listings and ARNs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::KeyAdministrator => "key-administrator",
            Self::KeyImporter => "key-importer",
            Self::KeyUser => "key-user",
            Self::Auditor => "auditor",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Operator => "Manages nodes, principals and roles.",
            Self::KeyAdministrator => "Manages keys, but cannot use keys.",
            Self::KeyImporter => "Imports key material.",
            Self::KeyUser => "Uses keys to encrypt, decrypt and sign.",
            Self::Auditor => "Reads the audit log and all metadata.",
        }
    }

    fn to_role(self) -> Role {
        let allowed = Action::ALL.iter().filter(|action| action.roles().contains(&self));
        let mut actions: Vec<String> = allowed.map(|action| action.policy_name()).collect();
        if Action::ReEncrypt.roles().contains(&self) {
            actions.push(RE_ENCRYPT_TO.to_owned());
        }
        let policy = format!(
            r#"{{"Version": "2012-10-17", "Statement": {{"Effect": "Allow", "Action": {actions:?}, "Resource": "*"}}}}"#
        );
        let info = v1::RoleInfo {
            name: self.name().to_owned(),
            description: self.description().to_owned(),
            policies: [("built-in".to_owned(), policy)].into(),
            built_in: true,
        };
        Role::parse(info).expect("the tests use every built-in role")
    }
}

/// Looks up a built-in role by name.
pub fn built_in_role(name: &str) -> Option<&'static Arc<Role>> {
    static ROLES: LazyLock<[Arc<Role>; 5]> =
        LazyLock::new(|| BuiltInRole::ALL.map(|role| Arc::new(role.to_role())));
    ROLES.iter().find(|role| role.info().name == name)
}

impl Action {
    /// The built-in roles that allow the action.
    pub fn roles(self) -> &'static [BuiltInRole] {
        use BuiltInRole::{Auditor, KeyAdministrator, KeyImporter, KeyUser, Operator};
        match self {
            // Cluster and principals
            Self::AddNodes
            | Self::RemoveNode
            | Self::SealNode
            | Self::ChangeSeal
            | Self::DrainNode
            | Self::UndrainNode
            | Self::RotateRoot
            | Self::ExcludeNode
            | Self::DealOperatorShares
            | Self::RotateDomainKey
            | Self::CreateBackup
            | Self::ProveShare
            | Self::RunDrill
            | Self::ArchiveAudit
            | Self::RaiseFeatureLevel
            | Self::CreatePrincipal
            | Self::SetPrincipalRoles
            | Self::SetPrincipalTags
            | Self::DeletePrincipal
            | Self::CreateRole
            | Self::UpdateRole
            | Self::DeleteRole
            | Self::PutAccessSettings
            | Self::ResetMfa => &[Operator],
            Self::ListPrincipals | Self::ListRoles | Self::GetAccessSettings => {
                &[Operator, Auditor]
            }
            // Every principal may act on itself (`Settings`). Operators may also act on others.
            Self::DeleteAccessKey | Self::EndRole => &[Operator],
            Self::GetCallerIdentity
            | Self::CreateAccessKey
            | Self::EnrollMfa
            | Self::VerifyMfa
            | Self::RequestRole
            | Self::ListApprovals
            | Self::Approve
            | Self::DeleteApproval => &[],
            // Keys
            Self::CreateKey
            | Self::EnableKey
            | Self::DisableKey
            | Self::ScheduleKeyDeletion
            | Self::CancelKeyDeletion
            | Self::RotateKeyOnDemand
            | Self::EnableKeyRotation
            | Self::DisableKeyRotation
            | Self::DeleteImportedKeyMaterial
            | Self::CreateAlias
            | Self::UpdateAlias
            | Self::DeleteAlias
            | Self::TagResource
            | Self::UntagResource
            | Self::UpdateKeyDescription
            | Self::ReplicateKey
            | Self::UpdatePrimaryRegion
            | Self::CreateCustomKeyStore
            | Self::ConnectCustomKeyStore
            | Self::DisconnectCustomKeyStore
            | Self::UpdateCustomKeyStore
            | Self::DeleteCustomKeyStore => &[KeyAdministrator],
            // An importer knows the key material. With UpdateAlias too, the importer could read all
            // data that is encrypted later.
            Self::GetParametersForImport | Self::ImportKeyMaterial => &[KeyImporter],
            Self::DescribeKey => &[KeyAdministrator, KeyImporter, KeyUser, Auditor],
            Self::GetKeyRotationStatus | Self::ListKeyRotations | Self::GetKeyTombstone => {
                &[KeyAdministrator, Auditor]
            }
            Self::ListKeys
            | Self::GetPublicKey
            | Self::GetKeyLastUsage
            | Self::ListAliases
            | Self::ListResourceTags
            | Self::DescribeCustomKeyStores => &[KeyAdministrator, KeyUser, Auditor],
            // Key policies and grants
            Self::PutKeyPolicy | Self::CreateGrant | Self::RevokeGrant | Self::RetireGrant => {
                &[KeyAdministrator]
            }
            Self::GetKeyPolicy | Self::ListKeyPolicies | Self::ListGrants => {
                &[KeyAdministrator, Auditor]
            }
            Self::ListRetirableGrants => &[KeyAdministrator, KeyUser, Auditor],
            // Use of keys
            Self::Encrypt
            | Self::Decrypt
            | Self::ReEncrypt
            | Self::GenerateDataKey
            | Self::GenerateDataKeyWithoutPlaintext
            | Self::GenerateDataKeyPair
            | Self::GenerateDataKeyPairWithoutPlaintext
            | Self::GenerateRandom
            | Self::Sign
            | Self::Verify
            | Self::GenerateMac
            | Self::VerifyMac
            | Self::DeriveSharedSecret
            | Self::Encapsulate
            | Self::Decapsulate => &[KeyUser],
            // Audit log
            Self::ListAudit | Self::ExportAudit => &[Auditor],
            // Only the scheduler performs these actions
            Self::RotateKey
            | Self::DeleteExpiredKeyMaterial
            | Self::DestroyKey
            | Self::DeleteGrantsOfDestroyedKey => &[],
        }
    }
}

/// The policy of a key without a stored policy, formatted as in AWS KMS.
pub fn default_key_policy(domain: &DomainInfo) -> String {
    let root = domain.root_arn();
    format!(
        r#"{{
  "Version" : "2012-10-17",
  "Id" : "key-default-1",
  "Statement" : [ {{
    "Sid" : "Enable IAM User Permissions",
    "Effect" : "Allow",
    "Principal" : {{
      "AWS" : "{root}"
    }},
    "Action" : "kms:*",
    "Resource" : "*"
  }} ]
}}"#
    )
}
