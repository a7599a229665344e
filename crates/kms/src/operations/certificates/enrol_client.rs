//! EnrolClient: creates the principal of an enrolment token, and issues its first certificate.
//!
//! The token authorizes the request, and no policy is evaluated. The token is used up for every key
//! but the first, so a client that has lost the response can ask again.

use conclave_crypto::sha256;
use conclave_pki::issuing::RenewalRequest;
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use super::common::{ActiveCa, own_certificate, read_family, require_unexpired};
use super::create_enrolment_token::require_new_name;
use crate::model::certificate_family::{CertificateStatus, end_ms};
use crate::model::records::entry_record_id;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct EnrolClient {
    request: RenewalRequest,
}

impl EnrolClient {
    pub(crate) fn parse(request: v1::EnrolClientRequest) -> Result<Self, Refusal> {
        Ok(Self { request: RenewalRequest::parse(&request.request_pem)? })
    }
}

impl Operation for EnrolClient {
    fn action(&self) -> Action {
        Action::EnrolClient
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for EnrolClient {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let token = own_certificate(txn)?;
        txn.require(Feature::Certificates)?;
        let (name, record) = (token.name(), entry_record_id(token.lineage()));
        txn.add_resource(format!("principal/{name}"));
        let family = read_family(txn, token.lineage())?;
        let entry = txn.reads.unguarded_certificate_entry(record)?;
        let mut entry = entry.as_deref().cloned().unwrap_or_default();
        let (CertificateStatus::Token, Some(terms)) = (family.status(token), &mut entry.token)
        else {
            return Err(CertificateRefusal::NotToken.into());
        };
        if txn.reads.are_clients_held() {
            return Err(Refusal::ClientsHeld.into());
        }
        require_unexpired(txn, token)?;
        let key = sha256(&[&self.request.public_key()]);
        let is_repetition = !terms.enrolled_key_sha256.is_empty();
        // After a revocation, the first key may be in the hands of a thief.
        let has_revoked = family.members().iter().any(|member| member.revoked_ms != 0);
        if is_repetition && (terms.enrolled_key_sha256 != key || has_revoked) {
            return Err(CertificateRefusal::TokenUsed.into());
        }
        let ca = ActiveCa::read(txn)?;
        require_standing_terms(txn, terms, &ca)?;
        txn.add_parameter("TokenCreator", terms.creator.clone());
        if !is_repetition {
            require_new_name(txn, name)?;
            txn.add_parameter("Roles", terms.roles.join(","));
            txn.put_principal(&record::Principal {
                name: name.to_owned(),
                roles: terms.roles.clone(),
                created_ms: txn.now_ms,
                ..Default::default()
            });
            terms.enrolled_key_sha256 = key.to_vec();
            (entry.first_use_ms, entry.last_use_ms) = (txn.now_ms, txn.now_ms);
            txn.put_message(record, &entry);
        }
        let issued = ca.issue_successor(txn, token, &self.request)?;
        Ok(Response::EnrolClient(v1::EnrolClientResponse {
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}

/// A token is no better than its creator. A token also ends with its CA, because the node that has
/// generated the token's key may have been stolen.
fn require_standing_terms(
    txn: &mut TxnBuilder<'_>,
    terms: &record::EnrolmentTerms,
    ca: &ActiveCa,
) -> Result<(), Abort> {
    let creator = Lineage::new(&format!("client/{}", terms.creator), &terms.creator_serial);
    let cause = if terms.ca_key_sha256 != sha256(&[ca.signer.chain.public_key()]) {
        "the issuing CA was replaced"
    } else if txn.reads.principal(&terms.creator)?.is_none() {
        "its creator was removed"
    } else if read_family(txn, &creator)?.is_revoked(&creator, &terms.creator_serial) {
        "the certificate of its creator is revoked"
    } else {
        return Ok(());
    };
    Err(CertificateRefusal::TokenVoid(cause).into())
}
