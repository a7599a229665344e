//! Reads the audit log.

mod folds;
mod receipt;
mod scope;
mod search;
mod source;
mod stream;
mod usage;

pub use folds::{
    coverage, policy_history, read_coverage, read_listed_evidence, role_history,
    warn_of_lost_entries,
};
pub use receipt::{ReceiptBuilder, fetch_receipt, find_request};
pub use scope::read_key_scope;
pub(crate) use search::collect;
pub use search::{Search, SearchProgress};
pub use source::{AuditSource, ClusterCursor};
pub use stream::ExportStream;
pub use usage::read_usage;
