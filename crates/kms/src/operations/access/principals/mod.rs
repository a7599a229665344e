//! Principals: the names in client certificates, with roles and access keys.

pub(crate) mod common;
mod create_access_key;
mod create_principal;
mod delete_access_key;
mod delete_principal;
mod get_caller_identity;
mod list_principals;
mod set_principal_mark;
mod set_principal_roles;
mod set_principal_tags;
mod suspension;

pub(crate) use create_access_key::CreateAccessKey;
pub(crate) use create_principal::CreatePrincipal;
pub(crate) use delete_access_key::DeleteAccessKey;
pub(crate) use delete_principal::DeletePrincipal;
pub(crate) use get_caller_identity::GetCallerIdentity;
pub(crate) use list_principals::ListPrincipals;
pub(crate) use set_principal_mark::SetPrincipalMark;
pub(crate) use set_principal_roles::SetPrincipalRoles;
pub(crate) use set_principal_tags::SetPrincipalTags;
pub(crate) use suspension::{ResumePrincipal, SuspendPrincipal};
