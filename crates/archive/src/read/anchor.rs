//! Where the trust of a reader begins.

use std::error::Error;

use conclave_audit::archive::Link;
use futures::future::BoxFuture;

/// What names the newest summary.
pub enum Anchor {
    /// The listing of the location. The audit key must have signed the summary.
    Listing,
    /// A node, which may lie. The audit key must have signed the summary.
    Cluster(Box<dyn NewestLink>),
    /// The reader is a node, and trusts its own records and configuration.
    Records {
        /// The newest links, oldest first.
        links: Vec<Link>,
        /// The stated age.
        expires_days: Option<u32>,
    },
}

/// Asks a cluster for the cursor of its archive.
pub trait NewestLink: Send + Sync {
    /// `None` before the leader has written a file.
    fn fetch(&self) -> BoxFuture<'_, Result<Option<Link>, Box<dyn Error + Send + Sync>>>;
}
