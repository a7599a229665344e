//! The node's own work with the inventory: checks outside a transaction, warnings, and upkeep.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_input::time::DAY_MS;
use conclave_pki::Identity;
use conclave_pki::lineage::Lineage;
use conclave_proto::CertificateState;
use conclave_store::{ReadError, View};
use prost::Message;

use crate::engine::context::RequestContext;
use crate::engine::request::{Request, RequestKind};
use crate::model::certificate_family::{BACKDATED_MS, CertificateFamily, CertificateStatus};
use crate::model::records::{entry_after_use, entry_record_id};
use crate::operations::prelude::*;

/// A certificate is in use for this long after a use. The time covers monthly jobs.
const IN_USE_MS: u64 = 35 * DAY_MS;
/// The warning begins this long before the end, or in the last quarter of a shorter life.
const WARNING_MS: u64 = 30 * DAY_MS;
/// Each update for calls without an audit entry needs an audit entry, so such updates are rare.
const SIGHTING_PRECISION_MS: u64 = DAY_MS / 4;
/// The certificates of one transaction. Each takes a guard and a write.
const BATCH_MAX: usize = 48;

/// The status of a certificate in `view`, for calls without a transaction. Needs no keys. The view
/// may be stale.
///
/// # Errors
/// If the family cannot be read from the disk.
pub fn certificate_status(
    view: &dyn View,
    certificate: &Identity,
) -> Result<CertificateStatus, ReadError> {
    let family = view_family(view, certificate.lineage())?;
    Ok(family.map_or(CertificateStatus::Unrecorded, |family| family.status(certificate)))
}

/// Why the principal of a client certificate refuses it, by the node's own records: the principal was
/// removed, or a token has replaced the certificate. Unlike [`certificate_status`], this needs keys.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn find_principal_refusal(
    ctx: &mut RequestContext<'_>,
    certificate: &Identity,
) -> Result<Option<CertificateRefusal>, DecideError> {
    let reads = &mut TxnBuilder::new(ctx).reads;
    if reads.unguarded_has_ended(certificate.name())? {
        let name = certificate.name().to_owned();
        return Ok(Some(CertificateRefusal::PrincipalRemoved { name }));
    }
    let family = reads.family(certificate.lineage())?.unwrap_or_default();
    let is_revoked = reads.certificate_status(certificate, &family)? == CertificateStatus::Revoked;
    Ok(is_revoked.then(|| CertificateRefusal::Revoked { serial: certificate.serial().to_owned() }))
}

/// `None` for a record that does not decode.
pub(super) fn view_family(
    view: &dyn View,
    lineage: &Lineage,
) -> Result<Option<CertificateFamily>, ReadError> {
    Ok(match view.blob(&CertificateFamily::record_id(lineage))? {
        Some(blob) => Message::decode(&blob[..]).ok().map(CertificateFamily),
        None => Some(CertificateFamily::default()),
    })
}

/// The client certificates of the whole `inventory` that are in use and near their end, the earliest
/// end first. A certificate is no longer in use once a newer certificate of the same
/// principal has come into use after its last use.
pub fn find_expiring_certificates(
    inventory: &[v1::CertificateInfo],
    now_ms: u64,
) -> Vec<&v1::CertificateInfo> {
    let mut by_name: BTreeMap<&str, Vec<&v1::CertificateInfo>> = BTreeMap::new();
    for it in inventory.iter().filter(|it| it.kind == "client" && it.is_in(CertificateState::Valid))
    {
        by_name.entry(&it.name).or_default().push(it);
    }
    let mut expiring = Vec::new();
    for certificates in by_name.values() {
        for it in certificates {
            let life_ms = it.not_after_ms.saturating_sub(it.not_before_ms + BACKDATED_MS);
            let is_near_end = it.not_after_ms < now_ms + WARNING_MS.min(life_ms / 4);
            let is_used = it.last_use_ms != 0 && now_ms < it.last_use_ms + IN_USE_MS;
            let replaces = |next: &&v1::CertificateInfo| {
                let is_newer = next.not_after_ms > it.not_after_ms
                    || next.issued_by_domain && next.not_before_ms > it.not_before_ms;
                is_newer && next.first_use_ms >= it.last_use_ms
            };
            if is_near_end && is_used && !certificates.iter().any(replaces) {
                expiring.push(*it);
            }
        }
    }
    expiring.sort_by_key(|it| it.not_after_ms);
    expiring
}

impl Request {
    /// The request that adds the uses of certificates outside transactions to the inventory, such as
    /// those for metrics. Takes a batch off `seen`. `None` once the inventory lacks nothing.
    ///
    /// # Errors
    /// [`DecideError`] if the records cannot be read.
    pub fn record_certificate_uses(
        ctx: &mut RequestContext<'_>,
        seen: &mut Vec<Arc<Identity>>,
    ) -> Result<Option<Self>, DecideError> {
        let (mut txn, mut batch) = (TxnBuilder::new(ctx), Vec::<Arc<Identity>>::new());
        if !txn.reads.has(Feature::Certificates)? {
            seen.clear();
        }
        while batch.len() < BATCH_MAX {
            let Some(certificate) = seen.pop() else { break };
            let is_new = batch.iter().all(|known| known.lineage() != certificate.lineage());
            if is_new && entry_after_sighting(&mut txn, &certificate)?.is_some() {
                batch.push(certificate);
            }
        }
        let operation = (!batch.is_empty()).then(|| Box::new(RecordUses(batch)));
        Ok(operation.map(|operation| Self::internal(RequestKind::Scheduled(operation))))
    }
}

fn entry_after_sighting(
    txn: &mut TxnBuilder<'_>,
    certificate: &Identity,
) -> Result<Option<conclave_proto::record::CertificateEntry>, DecideError> {
    let family = txn.reads.family(certificate.lineage())?.unwrap_or_default();
    let entry = txn.reads.unguarded_certificate_entry(entry_record_id(certificate.lineage()))?;
    let used = entry_after_use(entry.as_deref(), certificate, txn.now_ms, SIGHTING_PRECISION_MS);
    Ok(used.filter(|_| family.status(certificate) == CertificateStatus::Good))
}

#[derive(Debug)]
struct RecordUses(Vec<Arc<Identity>>);

impl Operation for RecordUses {
    fn action(&self) -> Action {
        Action::RecordCertificateUses
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Count", &self.0.len().to_string());
    }
}

impl ReadOperation for RecordUses {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::Certificates)?;
        for certificate in &self.0 {
            if let Some(entry) = entry_after_sighting(txn, certificate)? {
                txn.put_certificate_entry(entry_record_id(certificate.lineage()), &entry)?;
            }
        }
        Ok(Response::Done)
    }
}
