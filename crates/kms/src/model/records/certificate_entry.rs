//! The entries of the inventory of certificates.

use conclave_pki::lineage::Lineage;
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::record::CertificateEntry;
use conclave_store::{Kind, RecordId};

use crate::model::certificate_family::{end_ms, unix_ms};

pub(crate) fn entry_record_id(lineage: &Lineage) -> RecordId {
    RecordId::new(Kind::CertificateEntry, lineage.entry_id())
}

/// The entry of a certificate without a use.
pub(crate) fn new_certificate_entry(certificate: &Identity) -> CertificateEntry {
    CertificateEntry {
        is_node: certificate.kind() == IdentityKind::Node,
        name: certificate.name().to_owned(),
        serial: certificate.serial().to_owned(),
        issuer: certificate.issuer().to_owned(),
        not_before_ms: unix_ms(certificate.not_before()),
        not_after_ms: end_ms(certificate),
        ..Default::default()
    }
}

/// The entry after a use at `now_ms`, or `None` if `stored` has a use within `precision_ms`.
pub(crate) fn entry_after_use(
    stored: Option<&CertificateEntry>,
    certificate: &Identity,
    now_ms: u64,
    precision_ms: u64,
) -> Option<CertificateEntry> {
    let used = stored.filter(|stored| stored.last_use_ms != 0);
    if used.is_some_and(|used| now_ms < used.last_use_ms.saturating_add(precision_ms)) {
        return None;
    }
    Some(CertificateEntry {
        first_use_ms: used.map_or(now_ms, |used| used.first_use_ms),
        last_use_ms: now_ms,
        token: stored.and_then(|stored| stored.token.clone()),
        keeps_previous: stored.is_some_and(|stored| stored.keeps_previous),
        ..new_certificate_entry(certificate)
    })
}

pub(crate) fn entry_kind(entry: &CertificateEntry) -> IdentityKind {
    if entry.is_node { IdentityKind::Node } else { IdentityKind::Client }
}

pub(crate) fn entry_lineage(entry: &CertificateEntry) -> Lineage {
    Lineage::new(&format!("{}/{}", entry_kind(entry), entry.name), &entry.serial)
}
