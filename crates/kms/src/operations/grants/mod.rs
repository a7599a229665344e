//! Grants: permissions on a single key, stored as children of the key.
//!
//! `engine/authorize/grants.rs` decides which requests a grant allows.

mod create_grant;
mod list_grants;
mod list_retirable_grants;
mod page;
mod principal;
mod retire_grant;
mod revoke_grant;

pub(crate) use create_grant::CreateGrant;
pub(crate) use list_grants::ListGrants;
pub(crate) use list_retirable_grants::ListRetirableGrants;
pub(crate) use page::build_grant_page;
pub(crate) use retire_grant::RetireGrant;
pub(crate) use revoke_grant::RevokeGrant;
