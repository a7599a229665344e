//! The choice of the node for a call.

pub(crate) mod balance;
pub(crate) mod node;
pub(crate) mod survey;
