//! Principals: the names in client certificates, with roles.

mod create_principal;
mod delete_principal;
mod list_principals;
mod set_principal_roles;

pub(crate) use create_principal::CreatePrincipal;
pub(crate) use delete_principal::DeletePrincipal;
pub(crate) use list_principals::ListPrincipals;
pub(crate) use set_principal_roles::SetPrincipalRoles;
