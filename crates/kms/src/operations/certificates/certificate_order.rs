//! An *order*: the subject and the key of a certificate that share holders approve.

use conclave_audit::parameters::{MARKED, NO_RIGHTS, ROLES};
use conclave_crypto::sha256;
use conclave_pki::IdentityKind;
use conclave_pki::issuing::{RenewalRequest, Subject};

use super::common::{ActiveCa, now_seconds, owner_resource, parse_kind};
use crate::engine::authorize::removals::find_last_removal_ms;
use crate::model::certificate_family::unix_ms;
use crate::model::identity::certificate::{CertificateChange, CertificateHolder};
use crate::model::removal::Right;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(super) struct CertificateOrder {
    pub(super) subject: Subject,
    pub(super) request: RenewalRequest,
}

impl CertificateOrder {
    pub(super) fn parse(order: Option<v1::CertificateOrder>) -> Result<Self, Refusal> {
        let v1::CertificateOrder { kind, name, hosts, region, request_pem } =
            order.unwrap_or_default();
        let region = Some(region.as_str()).filter(|region| !region.is_empty());
        Ok(Self {
            subject: Subject::parse(parse_kind(&kind)?, &name, &hosts, region)?,
            request: RenewalRequest::parse(&request_pem)?,
        })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        let subject = &self.subject;
        match subject.kind() {
            IdentityKind::Client => audit.add_principal(subject.name()),
            IdentityKind::Node => {
                audit.add_resource(owner_resource(subject.kind(), subject.name()))
            }
        }
        audit.put("KeySha256", &self.key_sha256());
        audit.put_non_empty("Hosts", &subject.hosts().join(","));
        audit.put_non_empty("NodeRegion", subject.region().map_or("", AsRef::as_ref));
    }

    /// The certificate with the latest end that the terms allow now. The entry of the request gets the
    /// rights of the holder, and appears in the log of the holder's account.
    pub(super) fn to_change(
        &self,
        txn: &mut TxnBuilder<'_>,
        ca: &ActiveCa,
    ) -> Result<CertificateChange, Abort> {
        let holder = self.read_holder(txn)?;
        let ca_end = *ca.signer.chain.validity().end();
        let end = match holder {
            CertificateHolder::WithoutRights => ca_end,
            _ => {
                ca_end.min(now_seconds(txn) + i64::from(ca.lifetime_seconds(self.subject.kind())?))
            }
        };
        Ok(CertificateChange {
            holder,
            name: self.subject.name().to_owned(),
            key_sha256: self.key_sha256(),
            not_after_ms: unix_ms(end),
        })
    }

    /// The time of the name's last revocation or replacement. Older approvals would undo it.
    pub(super) fn approvals_since_ms(&self, txn: &mut TxnBuilder<'_>) -> Result<u64, DecideError> {
        let name = self.subject.name();
        let (resource, replaced_ms) = match self.subject.kind() {
            IdentityKind::Client => (txn.domain.principal_arn(name), txn.reads.replaced_ms(name)?),
            IdentityKind::Node => {
                (owner_resource(IdentityKind::Node, name), txn.reads.member_changed_ms(name)?)
            }
        };
        Ok(replaced_ms.max(find_last_removal_ms(txn, Right::Credentials, &resource)?))
    }

    fn read_holder(&self, txn: &mut TxnBuilder<'_>) -> Result<CertificateHolder, Abort> {
        let name = self.subject.name();
        if self.subject.kind() == IdentityKind::Node {
            let hosts = self.subject.hosts().to_vec();
            let region = self.subject.region().map(ToString::to_string);
            return Ok(CertificateHolder::Node { hosts, region });
        }
        txn.add_affected_account(txn.reads.unguarded_account_of(name)?);
        let principal = txn.reads.any_principal(name)?;
        if txn.reads.unguarded_has_ended(name)? {
            let name = name.to_owned();
            return Err(CertificateRefusal::NameEnded { name }.into());
        }
        let Some(principal) = principal else {
            txn.add_parameter(NO_RIGHTS, true.to_string());
            return Ok(CertificateHolder::WithoutRights);
        };
        txn.add_parameter(ROLES, principal.roles.join(","));
        txn.add_parameter(MARKED, principal.marked.to_string());
        Ok(CertificateHolder::Principal {
            account: principal.account.further().map(|id| id.to_string()),
            roles: principal.roles.clone(),
            marked: principal.marked,
            is_approver: txn.reads.settings()?.is_approver(name),
        })
    }

    fn key_sha256(&self) -> String {
        hex::encode(sha256(&[&self.request.public_key()]))
    }
}
