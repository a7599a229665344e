//! PruneCertificates: deletes the entries of certificates that have long expired.
//!
//! Two entries of each client stay: the certificate that has worked last, and the one that was issued
//! last. Without them, a client that is locked out would look like one that has never called. They go
//! with their principal, or by a revocation if the name has none.
//!
//! So do the last revoked certificates of a member or a lost node, whose key a repair would otherwise
//! certify again.

use std::collections::HashMap;

use conclave_pki::lineage::Lineage;
use conclave_store::{Kind, RecordId};

use super::list_certificates::describe_entry;
use crate::calendar::{KEPT_MS, is_client_certificate, last_valid_ms};
use crate::engine::context::RequestContext;
use crate::engine::request::{Request, RequestKind};
use crate::model::certificate_family::CertificateFamily;
use crate::model::records::entry_record_id;
use crate::operations::prelude::*;

/// A transaction ends with this many entries, or up to two more. Each may take its family along.
const BATCH_MAX: usize = 22;
/// The records that one call examines.
const SCAN_MAX: usize = 500;

/// How far a pass over the inventory has come.
#[derive(Default)]
pub struct PruneProgress {
    after: Option<RecordId>,
    /// By the kind, the name, and whether the certificates have the rights of a principal.
    kept: HashMap<(String, String, bool), Vec<KeptEntry>>,
}

struct KeptEntry {
    /// The last valid time, and for a tie the expiry.
    end_ms: (u64, u64),
    start_ms: u64,
    /// `None` if other entries have no say in its deletion.
    deletable: Option<Lineage>,
}

impl PruneProgress {
    /// Returns the entries to delete, now that `info` is known.
    fn examine(
        &mut self,
        txn: &mut TxnBuilder<'_>,
        info: v1::CertificateInfo,
    ) -> Result<Vec<Lineage>, DecideError> {
        let mut deletable = is_long_expired(info.not_after_ms, txn.now_ms)
            .then(|| Lineage::new(&format!("{}/{}", info.kind, info.name), &info.serial));
        let (is_client, is_revoked) = (is_client_certificate(&info), info.revoked_ms != 0);
        let bars_repair =
            info.kind == "node" && is_revoked && txn.reads.unguarded_may_repair(&info.name)?;
        if !is_client && !bars_repair {
            return Ok(Vec::from_iter(deletable));
        }
        let has_principal =
            is_client && !info.has_no_rights && txn.reads.any_principal(&info.name)?.is_some();
        let mut old =
            Vec::from_iter(deletable.take_if(|_| is_client && !has_principal && is_revoked));
        let end_ms = (last_valid_ms(&info), info.not_after_ms);
        let kept = self.kept.entry((info.kind, info.name, has_principal)).or_default();
        kept.push(KeptEntry { end_ms, start_ms: info.not_before_ms, deletable });
        let latest = (0..kept.len()).max_by_key(|at| kept[*at].end_ms);
        let newest = (0..kept.len()).max_by_key(|at| kept[*at].start_ms);
        for at in (0..kept.len()).rev().filter(|at| ![latest, newest].contains(&Some(*at))) {
            old.extend(kept.remove(at).deletable);
        }
        Ok(old)
    }
}

impl Request {
    /// Examines the next records of the inventory, and returns the request that deletes those that
    /// have long expired, if any. Begin with `None`, and repeat until `progress` is `None` again.
    ///
    /// # Errors
    /// [`DecideError`] if the records cannot be read.
    pub fn prune_certificates(
        ctx: &mut RequestContext<'_>,
        progress: &mut Option<PruneProgress>,
    ) -> Result<Option<Self>, DecideError> {
        let txn = &mut TxnBuilder::new(ctx);
        let mut pass = progress.take().unwrap_or_default();
        let (page, has_more) =
            txn.reads.unguarded_page(Kind::CertificateEntry, pass.after.as_ref(), SCAN_MAX);
        pass.after = page.last().copied().filter(|_| has_more);
        let mut old = Vec::new();
        for record in page {
            let info = describe_entry(txn, record)?;
            old.extend(pass.examine(txn, info)?);
            if old.len() >= BATCH_MAX {
                pass.after = Some(record);
                break;
            }
        }
        *progress = pass.after.is_some().then_some(pass);
        let operation = (!old.is_empty()).then(|| Box::new(Prune(old)));
        Ok(operation.map(|operation| Self::internal(RequestKind::Scheduled(operation))))
    }
}

/// A revocation with an unknown end stays for good.
fn is_long_expired(not_after_ms: u64, now_ms: u64) -> bool {
    not_after_ms != 0 && not_after_ms.saturating_add(KEPT_MS) < now_ms
}

/// Deletes these entries, and each of their families whose members have all long expired and have no
/// entry left.
#[derive(Debug)]
struct Prune(Vec<Lineage>);

impl Operation for Prune {
    fn action(&self) -> Action {
        Action::PruneCertificates
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Count", &self.0.len().to_string());
    }
}

impl ReadOperation for Prune {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut deleted = Vec::new();
        for lineage in &self.0 {
            txn.delete(entry_record_id(lineage));
            let Some(family) = txn.reads.family(lineage)? else { continue };
            let record = CertificateFamily::record_id(lineage);
            let has_ended = family.members().iter().all(|member| {
                let relative = lineage.of_relative(&member.serial);
                let stays = !self.0.contains(&relative)
                    && txn.reads.unguarded_exists(entry_record_id(&relative));
                is_long_expired(member.not_after_ms, txn.now_ms) && !stays
            });
            if has_ended && !deleted.contains(&record) {
                txn.delete(record);
                deleted.push(record);
            }
        }
        Ok(Response::Done)
    }
}
