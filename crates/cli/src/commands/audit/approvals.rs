//! Verifies the approvals in audit entries.

use std::collections::BTreeSet;

use conclave_audit::DomainId;
use conclave_kms::access::verify_approval;
use conclave_pki::Identity;
use conclave_proto::audit::{Approval, ApprovalStatement, Entry};
use prost::Message;

use crate::error::CliError;

/// Checks that each approver has signed the request of the entry. The signed checkpoint, not the
/// CA, vouches for the approvers' certificates: the certificates and the CA may have expired.
#[derive(Default)]
pub(super) struct ApprovalVerifier {
    /// The id from the header of the export.
    pub(super) domain: DomainId,
    /// The number of valid signatures so far.
    pub(super) signatures: usize,
}

impl ApprovalVerifier {
    pub(super) fn verify(&mut self, index: u64, entry: &Entry) -> Result<(), CliError> {
        let Some(approval) = &entry.approval else { return Ok(()) };
        self.check(entry, approval).map_err(|reason| {
            CliError::InvalidApproval(format!(
                "the approval in entry {index} is invalid: {reason}. Treat node {:?} as compromised",
                entry.node
            ))
        })?;
        self.signatures += approval.signatures.len();
        Ok(())
    }

    fn check(&self, entry: &Entry, approval: &Approval) -> Result<(), &'static str> {
        let statement = ApprovalStatement::decode(approval.statement.as_slice())
            .map_err(|_| "the statement cannot be decoded")?;
        if statement.domain_id != self.domain
            || statement.requester != entry.principal
            || statement.action != entry.action
            || !statement.resources.iter().eq(entry.checks.iter().map(|check| &check.resource))
        {
            return Err("the approvers signed another request");
        }
        let mut signers = BTreeSet::from([&entry.principal]);
        for signed in &approval.signatures {
            let identity = Identity::from_der(&signed.certificate.as_slice().into());
            if !identity.is_ok_and(|id| id.principal().is_some() && id.name() == signed.approver) {
                return Err("a certificate does not name the approver");
            }
            if !signers.insert(&signed.approver) {
                return Err("an approver is the requester, or appears twice");
            }
            if !verify_approval(&approval.statement, signed) {
                return Err("a signature is wrong");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

    use std::time::SystemTime;

    use conclave_kms::access::approval_message;
    use conclave_pki::{CertificateAuthority, IdentityKind, TlsMaterial, create_ca};
    use conclave_proto::audit::{AccessCheck, ApprovalSignature};

    use super::*;

    /// A request of `ann`, signed by `approver`.
    fn entry_approved_by(approver: &str) -> Entry {
        let now = SystemTime::now();
        let ca = create_ca(&"test".parse().unwrap(), 9, now).unwrap();
        let issuer = CertificateAuthority::from_issued(&ca).unwrap();
        let own = issuer.issue_client(&approver.parse().unwrap(), 1, now).unwrap();
        let [ca, cert, key] =
            [&ca.certificate_pem, &own.certificate_pem, own.key_pem.expose()].map(str::as_bytes);
        let tls = TlsMaterial::from_pem(ca, cert, key, &[IdentityKind::Client], now).unwrap();
        let statement = ApprovalStatement {
            domain_id: vec![0; 16],
            requester: "ann".into(),
            ..Default::default()
        };
        let statement = statement.encode_to_vec();
        let signatures = vec![ApprovalSignature {
            approver: approver.into(),
            certificate: tls.identity().certificate().to_vec(),
            signature: tls.sign(&approval_message(&statement)).unwrap(),
        }];
        Entry {
            principal: "ann".into(),
            approval: Some(Approval { statement, signatures }),
            ..Entry::default()
        }
    }

    #[test]
    fn forged_and_misplaced_approvals_are_found() {
        fn signatures(entry: &mut Entry) -> &mut Vec<ApprovalSignature> {
            &mut entry.approval.as_mut().unwrap().signatures
        }
        let finding = |approver, forge: fn(&mut Entry)| {
            let mut entry = entry_approved_by(approver);
            forge(&mut entry);
            ApprovalVerifier::default()
                .check(&entry, entry.approval.as_ref().unwrap())
                .err()
                .unwrap_or("valid")
        };
        assert_eq!(finding("bob", |_| {}), "valid");
        assert!(finding("ann", |_| {}).contains("is the requester"));
        assert!(finding("bob", |it| signatures(it).extend_from_within(..)).contains("twice"));
        assert!(
            finding("bob", |it| signatures(it)[0].approver = "cid".into()).contains("not name")
        );
        assert!(finding("bob", |it| signatures(it)[0].signature[9] ^= 1).contains("is wrong"));
        assert!(finding("bob", |it| it.action = "Decrypt".into()).contains("another request"));
        assert!(
            finding("bob", |it| it.checks.push(AccessCheck::default())).contains("another request")
        );
    }
}
