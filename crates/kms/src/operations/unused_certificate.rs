//! A certificate that another CA has issued for a new principal. The inventory lists it before its
//! first use, so that the calendar knows when an idle client ends.

use conclave_pki::issuing::{CHAIN_BYTES_MAX, IssuingError};
use conclave_pki::{Identity, IdentityKind, inspect};

use crate::model::principal::PrincipalName;
use crate::model::records::{entry_record_id, new_certificate_entry};
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

/// Unverified, because an entry gives a certificate no right, and a revocation ignores its end.
#[derive(Debug)]
pub(crate) struct UnusedCertificate(Identity);

impl UnusedCertificate {
    /// Requires a client certificate for one of `names`.
    pub(crate) fn parse(pem: &str, names: &[PrincipalName]) -> Result<Self, Refusal> {
        check_len("certificatePem", pem.len(), 0, CHAIN_BYTES_MAX, " bytes")?;
        let first = inspect(pem).unwrap_or_default().into_iter().next();
        let is_for_name = |found: &Identity| {
            found.kind() == IdentityKind::Client
                && names.iter().any(|it| it.as_str() == found.name())
        };
        let problem = "the text does not begin with a client certificate of the new principal";
        let identity = first.and_then(|it| it.identity).filter(is_for_name);
        Ok(Self(identity.ok_or_else(|| IssuingError::Subject(problem.to_owned()))?))
    }

    /// Leaves an existing entry alone. Only the issuance records a certificate of the issuing CA.
    pub(crate) fn record(
        &self,
        txn: &mut TxnBuilder<'_>,
        owner: Account,
    ) -> Result<(), DecideError> {
        let record = entry_record_id(self.0.lineage());
        if txn.reads.has(Feature::Certificates)?
            && !self.0.is_from_issuing_ca()
            && txn.reads.guard(record).is_none()
        {
            txn.put_in_account(owner, record, &new_certificate_entry(&self.0));
        }
        Ok(())
    }

    /// The holder's name.
    pub(crate) fn name(&self) -> &str {
        self.0.name()
    }

    pub(crate) fn serial(&self) -> &str {
        self.0.serial()
    }
}
