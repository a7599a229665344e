//! What the leader saves in the key journal.

pub(crate) mod batch;
pub(crate) mod terms;
