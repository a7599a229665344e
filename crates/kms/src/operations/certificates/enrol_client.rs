//! EnrolClient: creates the principal of an enrolment token, or replaces its credentials, and issues
//! a certificate.
//!
//! The token authorizes the request, as long as its creator could still make it. It is used up for
//! every key but the first, so a client that has lost the response can ask again. A token for several
//! machines takes that many keys.

use conclave_audit::parameters::{
    MARKED, REPLACED_PERSON, ROLES, SUCCESSOR, TOKEN_APPROVERS, TOKEN_CREATOR,
};
use conclave_crypto::sha256;
use conclave_pki::issuing::RenewalRequest;
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use super::common::{
    ActiveCa, Holder, own_certificate, put_family, read_family, require_unexpired,
};
use super::machines::{extend_service, machine_origin};
use super::token_name::{find_principal_fault, replace_credentials, require_new_name};
use super::token_terms::{check_standing, enrolment_of, replaces_person};
use crate::model::certificate_family::{CertificateStatus, end_ms};
use crate::model::records::entry_record_id;
use crate::operations::access::principals::common::find_principal;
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
        let mut family = read_family(txn, token.lineage())?;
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
        if !terms.person_key_sha256.is_empty() && terms.person_key_sha256 != key {
            return Err(MarkRefusal::OtherKey.into());
        }
        let mut replaced_ms = txn.reads.replaced_ms(name)?;
        let Seat { lineage, number, is_repetition } = Seat::find(token.lineage(), terms, &key)?;
        // After a revocation, the first key may be in the hands of an attacker.
        let own = read_family(txn, &lineage)?;
        let has_revoked = own.members().iter().any(|member| member.revoked_ms != 0)
            || own.0.replaced_ms != replaced_ms;
        if is_repetition && has_revoked {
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
            replaced_ms = admit(txn, name, terms)?;
            if terms.machines.as_ref().is_none_or(|it| number + 1 == it.max as usize) {
                terms.enrolled_key_sha256 = key.to_vec();
            }
            if number == 0 {
                entry.first_use_ms = txn.now_ms;
            }
            entry.last_use_ms = txn.now_ms;
        }
        let holder = Holder { replaced_ms, keeps_previous: false };
        let issued = ca.issue_successor(txn, token, &lineage, &self.request, holder)?;
        if let Some(machines) = terms.machines.as_mut().filter(|_| !is_repetition) {
            machines.enrolled.push(record::EnrolledMachine {
                key_sha256: key.to_vec(),
                serial: issued.identity.serial().to_owned(),
            });
            let first =
                record::Replacement { replaced_ms, ..terms.replacement.unwrap_or_default() };
            machines.service.get_or_insert(first);

            family.0.machine_certificates += 1;
            put_family(txn, token.lineage(), &family);
            txn.add_parameter("Machine", format!("{} of {}", number + 1, machines.max));
        }
        if !is_repetition {
            txn.put_certificate_entry(record, &entry)?;
        }
        Ok(Response::EnrolClient(v1::EnrolClientResponse {
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}

/// The place of a key among those that a token enrols.
struct Seat {
    /// Precedes the new certificate.
    lineage: Lineage,
    /// From 0.
    number: usize,
    is_repetition: bool,
}

impl Seat {
    fn find(
        token: &Lineage,
        terms: &record::EnrolmentTerms,
        key: &[u8],
    ) -> Result<Self, CertificateRefusal> {
        let is_used_up = !terms.enrolled_key_sha256.is_empty();
        let Some(record::Machines { enrolled, .. }) = &terms.machines else {
            return match is_used_up && terms.enrolled_key_sha256 != key {
                true => Err(CertificateRefusal::TokenUsed),
                false => Ok(Self { lineage: token.clone(), number: 0, is_repetition: is_used_up }),
            };
        };
        let earlier = enrolled.iter().position(|machine| machine.key_sha256 == key);
        if earlier.is_none() && is_used_up {
            return Err(CertificateRefusal::TokenVoid("all its machines have enrolled"));
        }
        let number = earlier.unwrap_or(enrolled.len());
        Ok(Self {
            lineage: machine_origin(token, number),
            number,
            is_repetition: earlier.is_some(),
        })
    }
}

/// Creates or changes the principal for a new key, and returns its `replaced_ms`.
fn admit(
    txn: &mut TxnBuilder<'_>,
    name: &str,
    terms: &record::EnrolmentTerms,
) -> Result<u64, Abort> {
    if let Some(fault) = find_principal_fault(txn, name, terms)? {
        return Err(CertificateRefusal::from(fault).into());
    }
    txn.add_parameter(ROLES, terms.roles.join(","));
    let has_machines = terms.machines.is_some() && txn.reads.has(Feature::MachineServices)?;
    let enrolment = record::Enrolment { has_machines, ..enrolment_of(terms) };
    let marked = enrolment.is_bound;
    if terms.machines.as_ref().is_some_and(|machines| machines.service.is_some()) {
        extend_service(txn, name, enrolment)?;
    } else if terms.replacement.is_some() {
        if replaces_person(terms) {
            txn.add_parameter(REPLACED_PERSON, name.to_owned());
        }
        if terms.is_for_successor {
            txn.add_parameter(SUCCESSOR, true.to_string());
        }
        return replace_credentials(txn, name, enrolment);
    } else if terms.is_for_first_operator {
        let stored = find_principal(txn, name)?.to_stored();
        txn.put_principal(&record::Principal { enrolment: Some(enrolment), ..stored });
    } else {
        txn.require_own_name(name)?;
        require_new_name(txn, name)?;
        txn.require_room_for_principal()?;
        let principal = record::Principal {
            name: name.to_owned(),
            roles: terms.roles.clone(),
            created_ms: txn.now_ms,
            enrolment: Some(enrolment),
            marked,
            ..Default::default()
        };
        txn.put_new_principal(txn.account(), principal)?;
    }
    if marked {
        txn.add_parameter(MARKED, true.to_string());
    }
    if terms.is_for_successor {
        txn.add_parameter(SUCCESSOR, true.to_string());
    }
    Ok(txn.reads.replaced_ms(name)?)
}
