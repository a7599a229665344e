//! The commands about who a caller is: accounts, issuers, the trusts of roles, and `login`.

pub(crate) mod account;
pub(crate) mod issuer;
mod key_source;
pub(crate) mod login;
mod suspension;
pub(crate) mod trust;
pub(crate) mod widening;
