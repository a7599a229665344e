//! A domain, as one person reaches it.

use std::sync::Arc;

use conclave_audit::VerifierKey;
use conclave_client::Client;
use conclave_pki::{TlsMaterial, domain::DomainId};
use tokio::sync::watch;

use crate::drill::DrillRunner;

/// A client of a domain, with the facts that the client must not learn from the nodes.
#[derive(Clone)]
pub struct Domain {
    /// The name of the profile. Empty without profiles.
    pub name: String,
    /// Carries the person's credentials.
    pub client: Client,
    /// The id that `client` makes the nodes prove.
    pub id: Option<DomainId>,
    /// The key that verifies receipts, or the reason for its absence.
    pub audit_key: Result<VerifierKey, String>,
    /// Absent in a team console.
    pub certificate: Option<CertificateAccess>,
}

/// The abilities that need a principal's certificate.
#[derive(Clone)]
pub struct CertificateAccess {
    /// The present certificate, whose key signs approvals. `None` until the files are usable.
    pub tls: watch::Receiver<Option<TlsMaterial>>,
    /// Runs drills with the certificate.
    pub drills: Arc<DrillRunner>,
}
