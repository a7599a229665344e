//! The evaluation of a request against the key policy and the identity policies.

pub(crate) mod matcher;
mod names;
mod policies;
pub(crate) mod readings;
pub(crate) mod truth;

pub(crate) use policies::Located;
pub use policies::{IdentityPolicy, Layer, Mode, Outcome, Policies, Verdict};
