//! PrepareCertificate and IssueCertificate: k share holders stand in for the offline root.
//!
//! The serial derives from the approved change, so the family's record shows that the approvals are
//! used. That record outlasts the certificate's end, which the approvals name.
//!
//! A certificate does not fit into an idempotency record. Instead, its entry has the idempotency key,
//! and a retry signs the same contents again.

use std::collections::BTreeSet;

use conclave_pki::IdentityKind;
use conclave_pki::issuing::{Issued, Terms};
use conclave_pki::lineage::{Lineage, founding_serial};
use conclave_proto::record;
use conclave_proto::seal::{self, SignedApproval};
use conclave_seal::approval::{self, APPROVALS_MAX, ApprovalError};
use prost::Message;

use super::certificate_order::CertificateOrder;
use super::common::{ActiveCa, own_certificate, read_family, record_entry};
use crate::engine::authorize::use_operator_approvals;
use crate::model::certificate_family::{
    BACKDATED_MS, CertificateFamily, CertificateStatus, end_ms, unix_ms,
};
use crate::model::identity::certificate::{CertificateChange, CertificateHolder};
use crate::model::identity::widening::IdentityChange;
use crate::model::records::{entry_record_id, new_certificate_entry};
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct PrepareCertificate(CertificateOrder);

impl PrepareCertificate {
    pub(crate) fn parse(request: v1::PrepareCertificateRequest) -> Result<Self, Refusal> {
        CertificateOrder::parse(request.order).map(Self)
    }
}

impl Operation for PrepareCertificate {
    fn action(&self) -> Action {
        Action::PrepareCertificate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for PrepareCertificate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::ApprovedCertificates)?;
        let ca = ActiveCa::read(txn)?;
        let change = IdentityChange::IssueCertificate(self.0.to_change(txn, &ca)?).to_json();
        Ok(Response::PrepareCertificate(v1::PrepareCertificateResponse { change }))
    }
}

#[derive(Debug)]
pub(crate) struct IssueCertificate {
    order: CertificateOrder,
    approvals: Vec<SignedApproval>,
}

impl IssueCertificate {
    pub(crate) fn parse(request: v1::IssueCertificateRequest) -> Result<Self, Refusal> {
        check_len("approvals", request.approvals.len(), 0, APPROVALS_MAX, "")?;
        Ok(Self { order: CertificateOrder::parse(request.order)?, approvals: request.approvals })
    }

    /// `longest` with the end that most share holders have signed for it. Verifies no signature.
    fn find_approved(&self, longest: &CertificateChange) -> CertificateChange {
        let decode = |it: &SignedApproval| seal::Approval::decode(&*it.approval).ok()?.action;
        let actions: Vec<_> = self.approvals.iter().filter_map(decode).collect();
        let mut ends_ms = BTreeSet::from([longest.not_after_ms]);
        for action in &actions {
            if let approval::Action::ChangeIdentity(change) = action {
                ends_ms.insert(change.not_after_ms);
            }
        }
        let count_approvals = |change: &CertificateChange| {
            let action = IdentityChange::IssueCertificate(change.clone()).to_action();
            actions.iter().filter(|it| **it == action).count()
        };
        let with_end = |not_after_ms| CertificateChange { not_after_ms, ..longest.clone() };
        let changes = ends_ms.into_iter().map(with_end);
        changes.max_by_key(count_approvals).unwrap_or_else(|| longest.clone())
    }

    fn sign(
        &self,
        txn: &TxnBuilder<'_>,
        ca: &ActiveCa,
        approved: &CertificateChange,
        issued_ms: u64,
    ) -> Result<Issued, Abort> {
        let now = i64::try_from(issued_ms / 1000).unwrap_or(i64::MAX);
        let lifetime = (approved.not_after_ms / 1000).saturating_sub(issued_ms / 1000);
        let lifetime = u32::try_from(lifetime).unwrap_or(u32::MAX);
        let terms = Terms { serial: &serial_of(approved), now, lifetime };
        let CertificateOrder { subject, request } = &self.order;
        Ok(ca.signer.issue_first(own_certificate(txn)?.cluster(), subject, request, terms)?)
    }

    /// The certificate of the first attempt of this request, unless it was used or revoked since.
    fn repeat(
        &self,
        txn: &mut TxnBuilder<'_>,
        ca: &ActiveCa,
        approved: &CertificateChange,
        lineage: &Lineage,
    ) -> Result<Issued, Abort> {
        let entry = txn.reads.unguarded_certificate_entry(entry_record_id(lineage))?;
        let serial = hex::encode(serial_of(approved));
        if let Some(entry) = entry.filter(|entry| entry.idempotency_key == txn.idempotency_key()) {
            let issued = self.sign(txn, ca, approved, entry.not_before_ms + BACKDATED_MS)?;
            let family = read_family(txn, lineage)?;
            if txn.reads.certificate_status(&issued.identity, &family)? == CertificateStatus::Good {
                txn.add_parameter("RepeatedSerial", serial);
                return Ok(issued);
            }
        }
        Err(CertificateRefusal::ApprovalsUsed { serial }.into())
    }

    fn issue(
        &self,
        txn: &mut TxnBuilder<'_>,
        ca: &ActiveCa,
        approved: &CertificateChange,
    ) -> Result<Issued, Abort> {
        let issued = self.sign(txn, ca, approved, txn.now_ms)?;
        let mut family = CertificateFamily::default();
        family.add_first(&issued.identity);
        family.0.is_approved = true;
        family.0.has_no_rights = approved.holder == CertificateHolder::WithoutRights;
        if issued.identity.kind() == IdentityKind::Client {
            family.0.replaced_ms = txn.reads.replaced_ms(&approved.name)?;
        }
        let entry = record::CertificateEntry {
            idempotency_key: txn.idempotency_key().to_vec(),
            ..new_certificate_entry(&issued.identity)
        };
        record_entry(txn, &family, &issued.identity, &entry)?;
        Ok(issued)
    }
}

impl Operation for IssueCertificate {
    fn action(&self) -> Action {
        Action::IssueCertificate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.order.describe(audit);
    }
}

impl ReadOperation for IssueCertificate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::ApprovedCertificates)?;
        own_certificate(txn)?;
        let ca = ActiveCa::read(txn)?;
        let longest = self.order.to_change(txn, &ca)?;
        let approved = self.find_approved(&longest);
        let action = IdentityChange::IssueCertificate(approved.clone()).to_action();
        let mut since_ms = self.order.approvals_since_ms(txn)?;
        use_operator_approvals(
            txn,
            &mut since_ms,
            (&action, &self.approvals),
            |error| match error {
                ApprovalError::Outdated { operator } => {
                    CertificateRefusal::OrderOutdated { operator }.into()
                }
                source => CertificateRefusal::OrderNotApproved { source }.into(),
            },
        )?;
        // The time of the node that has prepared the change may be a little ahead.
        let ca_end_ms = unix_ms(*ca.signer.chain.validity().end());
        let end_ms_max = ca_end_ms.min(longest.not_after_ms + BACKDATED_MS);
        if !(txn.now_ms + 1000..=end_ms_max).contains(&approved.not_after_ms) {
            return Err(CertificateRefusal::OrderEnd.into());
        }

        let owner = format!("{}/{}", self.order.subject.kind(), approved.name);
        let lineage = Lineage::new(&owner, &hex::encode(serial_of(&approved)));
        let issued = match read_family(txn, &lineage)?.members() {
            [] => self.issue(txn, &ca, &approved)?,
            _ => self.repeat(txn, &ca, &approved, &lineage)?,
        };
        Ok(Response::IssueCertificate(v1::IssueCertificateResponse {
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
            has_no_rights: approved.holder == CertificateHolder::WithoutRights,
        }))
    }
}

fn serial_of(approved: &CertificateChange) -> [u8; 16] {
    let digest = IdentityChange::IssueCertificate(approved.clone()).digest();
    founding_serial(*digest.first_chunk().expect("a digest has 32 bytes"))
}
