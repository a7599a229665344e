//! The operations on access control: principals, roles, settings, approvals and second factors.

pub(super) mod approvals;
pub(super) mod mfa;
mod name_uses;
pub(crate) mod principals;
pub(super) mod roles;
pub(super) mod settings;
pub(crate) mod unknown_names;
