//! RevokeCertificate: stops a certificate with its descendants and the previous pair that its
//! holder keeps, and deletes their access keys.
//!
//! The operation has no idempotency record, because its lists do not fit into one. A repetition
//! changes nothing.
//!
//! A further account revokes only the certificates of its own names. The first account manages the
//! CA, and revokes any certificate: an account cannot stop the attacker with its operators' certificates.

use std::any::Any;

use conclave_pki::lineage::{Lineage, parse_serial};
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::record;
use conclave_store::{ReadError, View};

use super::common::{owner_resource, parse_kind, put_family, read_family};
use super::inventory::view_family;
use crate::engine::authorize::deny_outside_first_account;
use crate::engine::authorize::removals::count_removal;
use crate::engine::request::Request;
use crate::model::certificate_family::CertificateFamily;
use crate::model::principal::PrincipalName;
use crate::model::records::entry_record_id;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::model::removal::Right;
use crate::operations::prelude::*;

const REASON_BYTES_MAX: usize = 256;
/// The serials in the audit entry. The first serial and the issuances tell the rest.
const AUDITED_SERIALS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct RevokeCertificate {
    kind: IdentityKind,
    name: PrincipalName,
    serial: String,
    lineage: Lineage,
    reason: String,
    allow_unseen: bool,
}

impl RevokeCertificate {
    pub(crate) fn parse(request: v1::RevokeCertificateRequest) -> Result<Self, Refusal> {
        let kind = parse_kind(&request.kind)?;
        // The name of a node is a valid name of a principal too.
        let name = PrincipalName::parse(&request.name)?;
        let malformed = || CertificateRefusal::Serial { given: truncated(&request.serial) };
        let serial = parse_serial(&request.serial).ok_or_else(malformed)?;
        check_len("reason", request.reason.len(), 0, REASON_BYTES_MAX, " bytes")?;
        let lineage = Lineage::new(&format!("{kind}/{}", name.as_str()), &serial);
        let v1::RevokeCertificateRequest { reason, allow_unseen, .. } = request;
        Ok(Self { kind, name, serial, lineage, reason, allow_unseen })
    }

    fn covers(&self, family: &CertificateFamily, serial: &str, keeps_previous: bool) -> bool {
        family.descends_from(serial, &self.serial, &self.lineage)
            || family.leaks_with(serial, &self.serial, &self.lineage, keeps_previous)
    }

    /// Returns the deleted access keys, and the keys of unknown origin. The guard on the principal
    /// stops a concurrent CreateAccessKey from slipping through.
    fn delete_access_keys(
        &self,
        txn: &mut TxnBuilder<'_>,
        family: &CertificateFamily,
        keeps_previous: bool,
    ) -> Result<(Vec<String>, Vec<String>), Abort> {
        let (mut deleted, mut older) = (Vec::new(), Vec::new());
        let Some(principal) = txn.reads.any_principal(self.name.as_str())? else {
            return Ok((deleted, older));
        };
        let mut stored = principal.to_stored();
        for key in &principal.access_keys {
            if key.certificate_serial.is_empty() {
                older.push(key.id.to_string());
            } else if self.covers(family, &key.certificate_serial, keeps_previous) {
                stored.access_keys.retain(|kept| kept.id != key.id.0);
                deleted.push(key.id.to_string());
            }
        }
        if !deleted.is_empty() {
            txn.put_principal(&stored);
            txn.add_parameter("DeletedAccessKeys", deleted.join(","));
        }
        Ok((deleted, older))
    }
}

impl Request {
    /// The parameters of a RevokeCertificate, for the server's own checks.
    pub fn revocation(&self) -> Option<v1::RevokeCertificateRequest> {
        let operation: &dyn Any = self.operation();
        operation.downcast_ref().map(|it: &RevokeCertificate| v1::RevokeCertificateRequest {
            kind: it.kind.to_string(),
            name: it.name.as_str().to_owned(),
            serial: it.serial.clone(),
            reason: it.reason.clone(),
            allow_unseen: it.allow_unseen,
        })
    }

    /// Whether `request` would revoke `certificate`, by the records in `view`. The server asks this
    /// about the certificates that its members use.
    ///
    /// # Errors
    /// If the family cannot be read.
    pub fn would_revoke(
        view: &dyn View,
        request: &v1::RevokeCertificateRequest,
        certificate: &Identity,
    ) -> Result<bool, ReadError> {
        let Ok(revocation) = RevokeCertificate::parse(request.clone()) else { return Ok(false) };
        let is_relative = revocation.lineage.family_id() == certificate.lineage().family_id();
        let record = CertificateFamily::record_id(&revocation.lineage);
        let family =
            view_family(view, &revocation.lineage)?.ok_or(ReadError::Malformed { record })?;
        Ok(is_relative && revocation.covers(&family, certificate.serial(), false))
    }
}

impl Operation for RevokeCertificate {
    fn action(&self) -> Action {
        Action::RevokeCertificate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        match self.kind {
            IdentityKind::Client => audit.add_principal(self.name.as_str()),
            IdentityKind::Node => audit.add_resource(owner_resource(self.kind, self.name.as_str())),
        }
        audit.put("Serial", &self.serial);
        audit.put_non_empty("Reason", &self.reason);
    }
}

impl ReadOperation for RevokeCertificate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.require(Feature::Certificates)?;
        let (name, serial) = (self.name.as_str(), &self.serial);
        let owner = match self.kind {
            IdentityKind::Client => txn.reads.unguarded_account_of(name)?,
            IdentityKind::Node => Account::First,
        };
        if owner != txn.account() {
            deny_outside_first_account(txn, Action::RevokeCertificate)?;
        }
        txn.add_affected_account(owner);
        let record = entry_record_id(&self.lineage);
        let mut family = read_family(txn, &self.lineage)?;
        let entry = txn.reads.unguarded_certificate_entry(record)?;
        if entry.is_none() && family.members().is_empty() {
            txn.reads.guard(record);
            if !self.allow_unseen {
                let owner = owner_resource(self.kind, name);
                return Err(CertificateRefusal::Unseen { owner, serial: serial.clone() }.into());
            }
        }
        if entry.is_none() {
            let unseen = record::CertificateEntry {
                is_node: self.kind == IdentityKind::Node,
                name: name.to_owned(),
                serial: serial.clone(),
                ..Default::default()
            };
            txn.put_certificate_entry(record, &unseen)?;
        }
        let keeps_previous = entry.as_ref().is_some_and(|entry| entry.keeps_previous);
        let (deleted_access_keys, older_access_keys) = match self.kind {
            IdentityKind::Client => self.delete_access_keys(txn, &family, keeps_previous)?,
            IdentityKind::Node => Default::default(),
        };
        let machines = entry.iter().flat_map(|it| &it.token).flat_map(|it| &it.machines);
        let machine_serials =
            machines.flat_map(|it| &it.enrolled).map(|it| it.serial.clone()).collect();
        let is_known = entry.as_ref().is_some_and(|it| it.not_after_ms != 0)
            || family.members().iter().any(|it| it.not_after_ms != 0);
        if !owner.is_first()
            && is_known
            && !family.is_revoked(&self.lineage, serial)
            && let Some(principal) = txn.reads.any_principal(name)?
        {
            txn.record_departure(&principal)?;
        }
        // Until a use, the end of another CA's certificate is only a claim, which must not end a revocation.
        let used = entry.filter(|entry| entry.last_use_ms != 0);
        let not_after_ms = used.map_or(0, |entry| entry.not_after_ms);
        let members = family.members().iter().map(|member| member.serial.clone());
        let mut leaked: Vec<_> =
            members.filter(|member| self.covers(&family, member, keeps_previous)).collect();
        let mut revoked_serials = family.revoke((serial, &self.lineage), not_after_ms, txn.now_ms);
        leaked.retain(|member| !revoked_serials.contains(member));
        family.revoke_members(&leaked, txn.now_ms);
        revoked_serials.append(&mut leaked);
        put_family(txn, &self.lineage, &family);
        // The engine counts the removal for a client, whose ARN the request has checked.
        if self.kind == IdentityKind::Node {
            count_removal(txn, Right::Credentials, &[owner_resource(self.kind, name)])?;
        }
        let newest = revoked_serials.len().saturating_sub(AUDITED_SERIALS_MAX);
        txn.add_parameter("RevokedSerials", revoked_serials[newest..].join(","));
        Ok(Response::RevokeCertificate(v1::RevokeCertificateResponse {
            revoked_serials,
            deleted_access_keys,
            older_access_keys,
            unconfirmed_nodes: Vec::new(),
            machine_serials,
        }))
    }
}
