//! Role-based authorization. An action is denied unless [`Action::roles`] lists a role of the
//! caller.
//!
//! A *principal* is the name in a client certificate, and a replicated record holds its roles.
//! `decide` calls `authorize` before performing a client's request. The node's copy of the record
//! may be stale, so the request's transaction commits only if the record is still unchanged, or
//! still absent. After a concurrent change of roles, the server decides the request again.

use crate::model::action::Action;
use crate::model::grant::GrantOperation;
use crate::model::principal::Role;
use crate::model::records::{GrantRecord, PrincipalRecord};

impl Action {
    /// The roles allowed to perform the action.
    pub fn roles(self) -> &'static [Role] {
        use Role::{Auditor, KeyAdministrator, KeyUser, Operator};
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
            | Self::CreatePrincipal
            | Self::SetPrincipalRoles
            | Self::DeletePrincipal => &[Operator],
            Self::ListPrincipals => &[Operator, Auditor],
            // The caller's own principal. Operators can also delete the access keys of others.
            Self::GetCallerIdentity | Self::CreateAccessKey | Self::DeleteAccessKey => &Role::ALL,
            // Keys
            Self::CreateKey
            | Self::EnableKey
            | Self::DisableKey
            | Self::ScheduleKeyDeletion
            | Self::CancelKeyDeletion
            | Self::RotateKeyOnDemand
            | Self::EnableKeyRotation
            | Self::DisableKeyRotation
            | Self::GetParametersForImport
            | Self::ImportKeyMaterial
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
            Self::GetKeyRotationStatus | Self::ListKeyRotations | Self::GetKeyTombstone => {
                &[KeyAdministrator, Auditor]
            }
            Self::DescribeKey
            | Self::ListKeys
            | Self::GetPublicKey
            | Self::GetKeyLastUsage
            | Self::ListAliases
            | Self::ListResourceTags
            | Self::DescribeCustomKeyStores => &[KeyAdministrator, KeyUser, Auditor],
            // Key policies and grants
            Self::PutKeyPolicy | Self::CreateGrant | Self::RevokeGrant => &[KeyAdministrator],
            Self::GetKeyPolicy | Self::ListKeyPolicies | Self::ListGrants => {
                &[KeyAdministrator, Auditor]
            }
            Self::ListRetirableGrants => &[KeyAdministrator, KeyUser, Auditor],
            Self::RetireGrant => &[KeyAdministrator, KeyUser], // `may_retire` also checks the grant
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

/// The result of authorization, with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Authorization {
    Allowed {
        by: Vec<Role>,
    },
    /// A scheduled action is due. The scheduler needs no role.
    Scheduled,
    /// Enough holders of Shamir shares of the operator key have approved the request. The caller's
    /// roles do not matter.
    Approved,
    /// The principal lacks the role or does not exist.
    Denied {
        principal_exists: bool,
    },
}

impl Authorization {
    /// The reason for the audit entry.
    pub(crate) fn decided_by(&self) -> Vec<String> {
        match self {
            Self::Allowed { by } => by.iter().map(|role| format!("role:{}", role.name())).collect(),
            Self::Scheduled => vec!["schedule".to_owned()],
            Self::Approved => vec!["approval:operators".to_owned()],
            Self::Denied { principal_exists: true } => vec!["default:deny".to_owned()],
            Self::Denied { principal_exists: false } => vec!["principal:unknown".to_owned()],
        }
    }
}

/// Checks the roles of a principal. `None` stands for a caller without a principal record.
pub(crate) fn authorize(principal: Option<&PrincipalRecord>, action: Action) -> Authorization {
    let Some(principal) = principal else {
        return Authorization::Denied { principal_exists: false };
    };
    let mut by = principal.roles.as_slice().to_vec();
    by.retain(|role| action.roles().contains(role));
    if by.is_empty() {
        Authorization::Denied { principal_exists: true }
    } else {
        Authorization::Allowed { by }
    }
}

/// The end of a denial's message: the cause, and the command that would allow `action`.
pub(crate) fn denial_hint(
    name: &str,
    principal: Option<&PrincipalRecord>,
    action: Action,
) -> String {
    // The roles differ in power, so the operator chooses among several.
    let names: Vec<_> = action.roles().iter().map(|role| role.name()).collect();
    let (needed, choice) = match names[..] {
        [] => return String::new(),
        [only] => (only, String::new()),
        _ => ("ROLE", format!(", where ROLE is {}", names.join(" or "))),
    };
    let (cause, command, present) = match principal {
        Some(principal) => ("a role is missing", "set-roles", principal.roles.as_slice()),
        None => ("the principal does not exist", "create", &[][..]),
    };
    // Operators cannot change their own roles.
    let operator =
        if present.contains(&Role::Operator) { "Another operator" } else { "An operator" };
    let roles: Vec<_> = present.iter().map(|role| role.name()).chain([needed]).collect();
    let command = format!("conclave principal {command} {name} --role {}", roles.join(" --role "));
    format!(" because {cause}. {operator} can run `{command}`{choice}")
}

/// Whether a principal may retire a grant. `arn` is the ARN of the principal.
///
/// Allowed are the retiring principal, the grantee if the grant includes RetireGrant, and every
/// principal with the right to revoke grants.
pub(crate) fn may_retire(principal: &PrincipalRecord, arn: &str, grant: &GrantRecord) -> bool {
    let is_retiring_principal = grant.retiring.as_deref() == Some(arn);
    let is_allowed_grantee =
        grant.grantee == arn && grant.operations.contains(GrantOperation::RetireGrant);
    let may_revoke =
        matches!(authorize(Some(principal), Action::RevokeGrant), Authorization::Allowed { .. });
    is_retiring_principal || is_allowed_grantee || may_revoke
}
