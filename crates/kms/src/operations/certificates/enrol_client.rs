//! EnrolClient: creates the principal of an enrolment token, or replaces its credentials, and issues
//! a certificate.
//!
//! The token authorizes the request, as long as its creator could still make it. It is used up for
//! every key but the first, so a client that has lost the response can ask again.

use conclave_audit::parameters::{MARKED, ROLES, TOKEN_APPROVERS, TOKEN_CREATOR};
use conclave_crypto::sha256;
use conclave_pki::issuing::RenewalRequest;
use conclave_proto::record;

use super::common::{ActiveCa, Holder, own_certificate, read_family, require_unexpired};
use super::token_name::{find_replacement_fault, replace_credentials, require_new_name};
use super::token_terms::{check_standing, enrolment_of};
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
        let stored = txn.reads.unguarded_certificate_entry(record)?.unwrap_or_default();
        let mut entry = (*stored).clone();
        let (CertificateStatus::Token, Some(terms)) = (family.status(token), &mut entry.token)
        else {
            return Err(CertificateRefusal::NotToken.into());
        };
        if txn.reads.are_clients_held() {
            return Err(Refusal::ClientsHeld.into());
        }
        require_unexpired(txn, token)?;
        let key = sha256(&[&self.request.public_key()]);
        let marked = !terms.person_key_sha256.is_empty();
        if marked && terms.person_key_sha256 != key {
            return Err(MarkRefusal::OtherKey.into());
        }
        let is_repetition = !terms.enrolled_key_sha256.is_empty();
        // After a revocation, the first key may be in the hands of a thief.
        let mut replaced_ms = txn.reads.replaced_ms(name)?;
        let has_revoked = family.members().iter().any(|member| member.revoked_ms != 0)
            || family.0.replaced_ms != replaced_ms;
        if is_repetition && (terms.enrolled_key_sha256 != key || has_revoked) {
            return Err(CertificateRefusal::TokenUsed.into());
        }
        let ca = ActiveCa::read(txn)?;
        check_standing(txn, &stored, terms)?.map_err(CertificateRefusal::from)?;
        txn.add_parameter(TOKEN_CREATOR, terms.creator.clone());
        if !terms.approvers.is_empty() {
            let names: Vec<_> = terms.approvers.iter().map(|it| it.principal.as_str()).collect();
            txn.add_parameter(TOKEN_APPROVERS, names.join(","));
        }
        if !is_repetition {
            if let Some(fault) = find_replacement_fault(txn, name, terms)? {
                return Err(CertificateRefusal::from(fault).into());
            }
            txn.add_parameter(ROLES, terms.roles.join(","));
            if terms.replacement.is_some() {
                replaced_ms = replace_credentials(txn, name, enrolment_of(terms))?;
            } else {
                txn.require_own_name(name)?;
                require_new_name(txn, name)?;
                txn.require_room_for_principal()?;
                let principal = record::Principal {
                    name: name.to_owned(),
                    roles: terms.roles.clone(),
                    created_ms: txn.now_ms,
                    enrolment: Some(enrolment_of(terms)),
                    marked,
                    ..Default::default()
                };
                txn.put_new_principal(txn.account(), principal)?;
                if marked {
                    txn.add_parameter(MARKED, true.to_string());
                }
            }
            terms.enrolled_key_sha256 = key.to_vec();
            (entry.first_use_ms, entry.last_use_ms) = (txn.now_ms, txn.now_ms);
            txn.put_certificate_entry(record, &entry)?;
        }
        let holder = Holder { replaced_ms, keeps_previous: false };
        let issued = ca.issue_successor(txn, token, &self.request, holder)?;
        Ok(Response::EnrolClient(v1::EnrolClientResponse {
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}
