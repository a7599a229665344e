//! The node's side of the audit log's search index: the files, the keys, and the loop that keeps
//! the index complete. `conclave_audit::index` has the format and the rules.

mod files;
pub(crate) mod host;
pub(crate) mod upkeep;
