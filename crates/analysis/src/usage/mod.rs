//! The use of keys: a summary of the audit log, and the unusual days in that summary.
//!
//! A *day* is a calendar day in UTC. A *use* is a successful cryptographic operation with a key.
//! A request counts once, and its further attempts count as *repeats*.

mod coverage;
mod metrics;
mod summary;
mod unusual;

pub use coverage::Coverage;
pub use metrics::unusual_use_metrics;
pub use summary::{Usage, UsageFilter, UsageRow};
pub use unusual::{UnusualFinding, UnusualKind, UnusualUse, baseline_start_ms, unusual_use};
