//! The evaluation of a request against the key policy and the identity policies.

pub(crate) mod matcher;
mod names;
mod policies;
pub(crate) mod readings;
pub(crate) mod truth;
mod watches;

pub(crate) use policies::Located;
pub use policies::{IdentityPolicy, Layer, Mode, Outcome, Policies, Verdict};
pub use watches::{UseLimit, Watch};
