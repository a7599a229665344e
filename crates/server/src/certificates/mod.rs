//! Certificates outside KMS decisions: revocation for the other calls, and the upkeep of the
//! inventory. docs/design/trust.md has the reasons.

pub(crate) mod check;
pub(crate) mod gate;
pub(crate) mod inventory;
pub(crate) mod refusal_audit;
pub(crate) mod revoke;
