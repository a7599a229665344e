//! The certificates of a node in a restore, a recovery and a change of the members.
//!
//! These functions commit nothing. The server adds their writes to the transaction that changes the
//! members, so that no crash separates the two.

use std::collections::BTreeMap;

use conclave_pki::issuing::{Issued, RenewalRequest, Subject, Terms};
use conclave_pki::lineage::{Lineage, founding_serial};
use conclave_pki::{ClusterName, Identity, IdentityKind};
use conclave_store::Write;
use prost::Message;

use super::common::{ActiveCa, now_seconds};
use crate::engine::context::RequestContext;
use crate::model::certificate_family::{CertificateFamily, CertificateStatus, end_ms};
use crate::model::records::{entry_after_use, entry_record_id};
use crate::operations::prelude::*;

/// The families that fit into a transaction beside a dealing. A node has one for each configured
/// certificate that the inventory still knows, and a repeated removal revokes any further ones.
const FAMILIES_MAX: usize = 32;

/// A change of the records about certificates, for a transaction of the server.
#[derive(Debug, Clone, Default)]
pub struct CertificateWrites {
    /// They need no guards of their own.
    pub writes: Vec<Write>,
    /// The unexpired certificates that are recorded or revoked afterwards.
    pub serials: Vec<String>,
}

impl CertificateWrites {
    /// The parameter `name` of the audit entry. `None` if nothing changes.
    pub fn to_parameter(&self, name: &'static str) -> Option<(&'static str, String)> {
        (!self.writes.is_empty()).then(|| (name, self.serials.join(",")))
    }
}

/// Signs a node's certificate with the issuing CA in the records of a backup. No domain accepts the
/// certificate before [`record_recovered_node`].
///
/// # Errors
/// [`DecideError`] if the CA's record cannot be read. The inner error says why the CA cannot sign.
pub fn issue_for_restore(
    ctx: &mut RequestContext<'_>,
    cluster: &ClusterName,
    subject: &Subject,
    request: &RenewalRequest,
) -> Result<Result<Issued, Refusal>, DecideError> {
    match sign_node(&mut TxnBuilder::new(ctx), cluster, subject, request) {
        Ok(issued) => Ok(Ok(issued)),
        Err(Abort::Refused(refusal)) => Ok(Err(refusal)),
        Err(Abort::Failed(error)) => Err(error),
        Err(
            Abort::NeedsComputation(_)
            | Abort::NeedsAnswer(_)
            | Abort::NeedsStore(_)
            | Abort::NeedsTurn,
        ) => {
            unreachable!("the issuing CA signs at once")
        }
    }
}

/// Records the certificates of a recovering node, if an issuing CA has signed them and the records lack
/// them. `active` is `configured`, or was renewed from it. A revoked certificate stays revoked.
///
/// Only k operator shares may lead here, and the transaction must guard the domain keys.
///
/// # Errors
/// [`DecideError`] if a record cannot be read.
pub fn record_recovered_node(
    ctx: &mut RequestContext<'_>,
    configured: &Identity,
    active: &Identity,
) -> Result<CertificateWrites, DecideError> {
    let mut txn = TxnBuilder::new(ctx);
    let mut recorded = CertificateWrites::default();
    if !active.is_from_issuing_ca() || !txn.reads.has(Feature::Certificates)? {
        return Ok(recorded);
    }
    let mut family = read_family(&txn, active.lineage())?;
    for certificate in [configured, active] {
        let is_relative = certificate.lineage().family_id() == active.lineage().family_id();
        let is_lost = family.status(certificate) == CertificateStatus::Unrecorded;
        if !is_relative || !is_lost || end_ms(certificate) < txn.now_ms {
            continue;
        }
        family.add_lost(certificate, configured);
        if certificate.lineage().generation() == 0 {
            family.0.is_approved = txn.reads.has(Feature::ApprovedCertificates)?;
        }
        let record = entry_record_id(certificate.lineage());
        let entry = entry_after_use(None, certificate, txn.now_ms, 0).unwrap_or_default();
        let blob = txn.keyring.encrypt_record(&record, &entry.encode_to_vec(), txn.entropy);
        recorded.writes.push(Write::put(record, blob));
        recorded.serials.push(certificate.serial().to_owned());
    }
    if !recorded.writes.is_empty() {
        recorded.writes.push(write_family(active.lineage(), &family));
    }
    Ok(recorded)
}

/// Whether the domain revokes the certificates of a node that leaves, or returns with another key.
///
/// # Errors
/// [`DecideError`] if the CA's record cannot be read.
pub fn revokes_removed_nodes(ctx: &mut RequestContext<'_>) -> Result<bool, DecideError> {
    Ok(TxnBuilder::new(ctx).reads.issuing_ca()?.revokes_removed_nodes)
}

/// Revokes each family that a node has used. `inventory` has the entries of that node. An unused
/// certificate stays, because it may be meant for the next machine. Nothing is revoked if the
/// `successor` has a used certificate, and so is the same machine with a new disk.
///
/// The writes may replace a concurrent renewal, whose certificate then counts as revoked. So a stolen
/// node cannot delay its removal with conflicts.
///
/// # Errors
/// [`DecideError`] if a family cannot be read.
pub fn revoke_node(
    ctx: &mut RequestContext<'_>,
    inventory: &[v1::CertificateInfo],
    successor: Option<&Identity>,
) -> Result<CertificateWrites, DecideError> {
    let txn = TxnBuilder::new(ctx);
    let mut revoked = CertificateWrites::default();
    let mut families = BTreeMap::<[u8; 16], Vec<(Lineage, &v1::CertificateInfo)>>::new();
    for entry in inventory {
        let lineage = Lineage::new(&format!("{}/{}", entry.kind, entry.name), &entry.serial);
        if entry.first_use_ms != 0 || lineage.generation() > 0 {
            families.entry(lineage.family_id()).or_default().push((lineage, entry));
        }
    }
    if successor.is_some_and(|it| families.contains_key(&it.lineage().family_id())) {
        return Ok(revoked);
    }
    for entries in families.values() {
        if revoked.writes.len() == FAMILIES_MAX {
            break;
        }
        let lineage = &entries[0].0;
        let stored = read_family(&txn, lineage)?;
        let mut family = stored.clone();
        for (lineage, entry) in entries {
            family.revoke((entry.serial.as_str(), lineage), entry.not_after_ms, txn.now_ms);
        }
        let serials: Vec<_> = family.members().iter().map(|it| it.serial.clone()).collect();
        family.revoke_members(&serials, txn.now_ms);
        if family.0 != stored.0 {
            revoked.writes.push(write_family(lineage, &family));
        }
        let unexpired = family.members().iter().filter(|it| it.not_after_ms >= txn.now_ms);
        revoked.serials.extend(unexpired.map(|it| it.serial.clone()));
    }
    Ok(revoked)
}

fn sign_node(
    txn: &mut TxnBuilder<'_>,
    cluster: &ClusterName,
    subject: &Subject,
    request: &RenewalRequest,
) -> Result<Issued, Abort> {
    assert_eq!(subject.kind(), IdentityKind::Node, "no recovery records a client");
    let ca = ActiveCa::read(txn)?;
    let lifetime = ca.lifetime_seconds(IdentityKind::Node)?;
    let mut random = [0; 16];
    txn.entropy.fill(&mut random);
    let terms = Terms { serial: &founding_serial(random), now: now_seconds(txn), lifetime };
    Ok(ca.signer.issue_first(cluster, subject, request, terms)?)
}

/// A copy for editing. Adds no guard, because a node may have more families than a txn has guards.
fn read_family(txn: &TxnBuilder<'_>, lineage: &Lineage) -> Result<CertificateFamily, DecideError> {
    let family = txn.reads.unguarded_family(CertificateFamily::record_id(lineage))?;
    Ok(family.as_deref().cloned().unwrap_or_default())
}

fn write_family(lineage: &Lineage, family: &CertificateFamily) -> Write {
    Write::put(CertificateFamily::record_id(lineage), family.0.encode_to_vec())
}
