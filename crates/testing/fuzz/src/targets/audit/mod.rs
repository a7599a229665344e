//! The targets that read the entries and the index of an audit log.

pub(super) mod archive;
pub(super) mod gaps;
pub(super) mod index;
pub(super) mod packed;
pub(super) mod residency_history;
