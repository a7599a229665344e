//! The check of the caller's certificate, before any policy: the certificate is not revoked, and the
//! domain has a record of it if the issuing CA has signed it.

use conclave_pki::{Identity, IdentityKind};
use conclave_proto::Feature;

use crate::engine::request::Request;
use crate::engine::txn_builder::{Abort, TxnBuilder};
use crate::model::action::Action;
use crate::model::certificate_family::{CertificateFamily, CertificateStatus};
use crate::model::records::{entry_after_use, entry_record_id};
use crate::model::refusal::certificate::CertificateRefusal;

/// A request updates the last use of its certificate only if the inventory is further behind. All
/// other requests write nothing.
const USE_PRECISION_MS: u64 = 10 * 60_000;

/// Checks the certificate of the caller, if any, and notes its use.
pub(crate) fn check_certificate(txn: &mut TxnBuilder<'_>, request: &Request) -> Result<(), Abort> {
    let caller = txn.caller;
    let Some(certificate) = caller.certificate.as_deref() else { return Ok(()) };
    let record = entry_record_id(certificate.lineage());
    let entry = txn.reads.unguarded_certificate_entry(record)?;
    // An entry proves the level, which saves nearly every request a read and a guard.
    let has_level = entry.is_some() || txn.reads.has(Feature::Certificates)?;
    let family = if has_level { txn.reads.family(certificate.lineage())? } else { None };
    let without_members = CertificateFamily::default();
    let family = family.as_deref().unwrap_or(&without_members);
    let status = txn.reads.certificate_status(certificate, family)?;
    let checked = match status {
        CertificateStatus::Token if request.action() == Action::EnrolClient => Ok(()),
        CertificateStatus::Good if certificate.kind() == IdentityKind::Node => {
            Err(CertificateRefusal::NodeKeyAlone)
        }
        CertificateStatus::Good if family.0.has_no_rights => {
            Err(CertificateRefusal::NoRights { name: certificate.name().to_owned() })
        }
        status => status.require_good(certificate),
    };
    if let Err(refusal) = checked {
        txn.mark_principal_unknown();
        txn.entry.decided_by = vec!["certificate:refused".to_owned()];
        return Err(refusal.into());
    }
    // A step of a procedure may go into a membership entry, which takes only the step's writes.
    if has_level && request.digest.is_some() {
        // The entry of a certificate that is older than its account moves there at once.
        let is_placed =
            txn.account().is_first() || txn.reads.unguarded_belongs_to(txn.account(), &record);
        let precision_ms = if is_placed { USE_PRECISION_MS } else { 0 };
        let used = entry_after_use(entry.as_deref(), certificate, txn.now_ms, precision_ms);
        txn.certificate_use = used.map(|used| (record, Box::new(used)));
    }
    Ok(())
}

impl CertificateStatus {
    /// The refusal for every status but [`CertificateStatus::Good`].
    ///
    /// # Errors
    /// The reason, in words for the holder of `certificate`.
    pub fn require_good(self, certificate: &Identity) -> Result<(), CertificateRefusal> {
        let serial = || certificate.serial().to_owned();
        match self {
            Self::Good => Ok(()),
            Self::Token => Err(CertificateRefusal::OnlyToken),
            Self::Revoked => Err(CertificateRefusal::Revoked { serial: serial() }),
            Self::Unrecorded => Err(CertificateRefusal::Unrecorded { serial: serial() }),
        }
    }
}
