//! RenewCertificate: gives a client or a node the successor of its certificate.
//!
//! The operation has no idempotency record, because a certificate does not fit into one. A retry
//! issues a second certificate for the same key, which is recorded like the first.

use std::sync::Arc;

use conclave_pki::Identity;
use conclave_pki::issuing::RenewalRequest;

use super::common::{
    ActiveCa, Holder, own_certificate, owner_resource, read_family, require_unexpired,
};
use crate::engine::request::{Request, RequestKind};
use crate::model::certificate_family::end_ms;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct RenewCertificate {
    request: RenewalRequest,
    /// The certificate of this node. `None`: the certificate of the caller.
    own: Option<Arc<Identity>>,
    keeps_previous: bool,
}

impl RenewCertificate {
    pub(crate) fn parse(request: v1::RenewCertificateRequest) -> Result<Self, Refusal> {
        let keeps_previous = request.keeps_previous;
        Ok(Self {
            request: RenewalRequest::parse(&request.request_pem)?,
            own: None,
            keeps_previous,
        })
    }
}

impl Request {
    /// The request with which an open node renews `present`, its own certificate. No call of the API
    /// leads here, so a node's TLS key alone renews nothing.
    ///
    /// # Errors
    /// If `request_pem` is not a certificate signing request.
    pub fn renew_own_certificate(
        present: Arc<Identity>,
        request_pem: &str,
    ) -> Result<Self, Refusal> {
        let request = RenewalRequest::parse(request_pem)?;
        let operation = RenewCertificate { request, own: Some(present), keeps_previous: false };
        Ok(Self::internal(RequestKind::Scheduled(Box::new(operation))))
    }
}

impl Operation for RenewCertificate {
    fn action(&self) -> Action {
        Action::RenewCertificate
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        match &self.own {
            Some(own) => audit.add_resource(owner_resource(own.kind(), own.name())),
            None => audit.require(Target::Caller),
        }
    }
}

impl ReadOperation for RenewCertificate {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let present = match &self.own {
            Some(own) => own,
            None => own_certificate(txn)?,
        };
        txn.require(Feature::Certificates)?;
        read_family(txn, present.lineage())?.status(present).require_good(present)?;
        require_unexpired(txn, present)?;
        let replaced_ms =
            if self.own.is_some() { 0 } else { txn.reads.replaced_ms(present.name())? };
        let holder = Holder { replaced_ms, keeps_previous: self.keeps_previous };
        let issued = ActiveCa::read(txn)?.issue_successor(
            txn,
            present,
            present.lineage(),
            &self.request,
            holder,
        )?;
        Ok(Response::RenewCertificate(v1::RenewCertificateResponse {
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
            keeps_previous: self.keeps_previous,
        }))
    }
}
