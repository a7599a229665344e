//! The registry from protocol message to operation, for the operations on access control.

use conclave_proto::v1;

use super::{approvals, mfa, principals, roles, settings};
use crate::engine::request::Request;
use crate::model::refusal::Refusal;

impl TryFrom<v1::CreatePrincipalRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreatePrincipalRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::CreatePrincipal::parse)
    }
}

impl TryFrom<v1::SetPrincipalRolesRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::SetPrincipalRolesRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::SetPrincipalRoles::parse)
    }
}

impl TryFrom<v1::DeletePrincipalRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeletePrincipalRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::DeletePrincipal::parse)
    }
}

impl TryFrom<v1::ListPrincipalsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListPrincipalsRequest) -> Result<Self, Refusal> {
        Self::list(request, principals::ListPrincipals::parse)
    }
}

impl TryFrom<v1::GetCallerIdentityRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetCallerIdentityRequest) -> Result<Self, Refusal> {
        Self::read(request, |_| Ok(principals::GetCallerIdentity))
    }
}

impl TryFrom<v1::CreateAccessKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateAccessKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::CreateAccessKey::parse)
    }
}

impl TryFrom<v1::DeleteAccessKeyRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteAccessKeyRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::DeleteAccessKey::parse)
    }
}

impl TryFrom<v1::SetPrincipalTagsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::SetPrincipalTagsRequest) -> Result<Self, Refusal> {
        Self::write(request, principals::SetPrincipalTags::parse)
    }
}

impl TryFrom<v1::CreateRoleRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::CreateRoleRequest) -> Result<Self, Refusal> {
        Self::write(request, roles::CreateRole::parse)
    }
}

impl TryFrom<v1::UpdateRoleRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::UpdateRoleRequest) -> Result<Self, Refusal> {
        Self::write(request, roles::UpdateRole::parse)
    }
}

impl TryFrom<v1::DeleteRoleRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteRoleRequest) -> Result<Self, Refusal> {
        Self::write(request, roles::DeleteRole::parse)
    }
}

impl TryFrom<v1::ListRolesRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListRolesRequest) -> Result<Self, Refusal> {
        Self::list(request, roles::ListRoles::parse)
    }
}

impl TryFrom<v1::GetAccessSettingsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::GetAccessSettingsRequest) -> Result<Self, Refusal> {
        Self::read(request, settings::GetAccessSettings::parse)
    }
}

impl TryFrom<v1::PutAccessSettingsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::PutAccessSettingsRequest) -> Result<Self, Refusal> {
        Self::write(request, settings::PutAccessSettings::parse)
    }
}

impl TryFrom<v1::ListApprovalsRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ListApprovalsRequest) -> Result<Self, Refusal> {
        Self::list(request, approvals::ListApprovals::parse)
    }
}

impl TryFrom<v1::ApproveRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ApproveRequest) -> Result<Self, Refusal> {
        Self::write(request, approvals::Approve::parse)
    }
}

impl TryFrom<v1::DeleteApprovalRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::DeleteApprovalRequest) -> Result<Self, Refusal> {
        Self::write(request, approvals::DeleteApproval::parse)
    }
}

impl TryFrom<v1::RequestRoleRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::RequestRoleRequest) -> Result<Self, Refusal> {
        Self::write(request, roles::RequestRole::parse)
    }
}

impl TryFrom<v1::EndRoleRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EndRoleRequest) -> Result<Self, Refusal> {
        Self::write(request, roles::EndRole::parse)
    }
}

impl TryFrom<v1::EnrollMfaRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::EnrollMfaRequest) -> Result<Self, Refusal> {
        Self::write(request, mfa::EnrollMfa::parse)
    }
}

impl TryFrom<v1::VerifyMfaRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::VerifyMfaRequest) -> Result<Self, Refusal> {
        Self::write(request, mfa::VerifyMfa::parse)
    }
}

impl TryFrom<v1::ResetMfaRequest> for Request {
    type Error = Refusal;
    fn try_from(request: v1::ResetMfaRequest) -> Result<Self, Refusal> {
        Self::write(request, mfa::ResetMfa::parse)
    }
}
