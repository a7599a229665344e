//! Workload identity.
//!
//! An *issuer* signs *tokens* (JWTs) about its *subjects*. A *trust* lets subjects take a role. The
//! result is a *session*: temporary credentials, which no record lists. A session names its trust
//! and the issuer's key by random ids, and works only while the records have both ids.

pub(crate) mod certificate;
pub(crate) mod claim;
pub(crate) mod diagnosis;
pub(crate) mod following;
pub(crate) mod issuer;
pub(crate) mod key_set;
pub(crate) mod key_source;
pub(crate) mod restrictions;
pub(crate) mod session;
pub(crate) mod text;
pub(crate) mod token;
pub(crate) mod trust;
pub(crate) mod trust_terms;
pub(crate) mod widening;
