//! Transactions: the content of a txn, batching, and the outcome that the proposer receives.

pub(crate) mod batch;
pub(crate) mod body;
pub(crate) mod guard;
pub(crate) mod outcome;
pub(crate) mod write;
