//! Administration of the cluster, and access to the audit log. The server does most of the work,
//! and these operations add authorization, guards and the audit entry.

mod read_audit;
mod rotate_domain_key;
mod step;

pub use read_audit::ReadAudit;
pub(crate) use rotate_domain_key::RotateDomainKey;
pub use step::AdminStep;
