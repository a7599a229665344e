//! The operations on access control: principals, roles, settings, approvals and second factors.

pub(super) mod approvals;
pub(super) mod mfa;
pub(super) mod principals;
pub(super) mod roles;
pub(super) mod settings;
