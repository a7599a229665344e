//! The choice of the node for a call.

pub(crate) mod balance;
pub(crate) mod survey;
