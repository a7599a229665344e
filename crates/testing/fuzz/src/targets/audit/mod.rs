//! The targets that read many entries of an audit log.

pub(super) mod index;
pub(super) mod residency_history;
