//! The operations on access control: principals, roles, settings, approvals and second factors.

mod approvals;
mod mfa;
mod principals;
mod registry;
mod roles;
mod settings;
