//! CreateEnrolmentToken: makes the credential with which one new principal gets a certificate.
//!
//! The token is a client certificate that nodes accept only for EnrolClient. So a new client needs
//! no listener without mutual TLS. The domain generates the key of the token, because approvers
//! approve the exact request, which the caller must be able to send again.

use conclave_crypto::sha256;
use conclave_pki::issuing::{IssuingKey, Terms};
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use super::common::{ActiveCa, next_serial, now_seconds, own_certificate, record_issuance};
use crate::model::certificate_family::{CertificateFamily, end_ms};
use crate::model::principal::{PrincipalName, Roles};
use crate::model::refusal::bounds::check_number;
use crate::operations::access::principals::common::check_roles_exist;
use crate::operations::prelude::*;

const LIFETIME_SECONDS_DEFAULT: u32 = 3_600;
const LIFETIME_SECONDS_MAX: u32 = 7 * 86_400;

#[derive(Debug)]
pub(crate) struct CreateEnrolmentToken {
    name: PrincipalName,
    roles: Roles,
    lifetime_seconds: u32,
}

impl CreateEnrolmentToken {
    pub(crate) fn parse(request: v1::CreateEnrolmentTokenRequest) -> Result<Self, Refusal> {
        let lifetime_seconds = match request.lifetime_seconds {
            0 => LIFETIME_SECONDS_DEFAULT,
            seconds => seconds,
        };
        let number = lifetime_seconds.try_into().unwrap_or(i32::MAX);
        check_number("lifetimeSeconds", number, 1, LIFETIME_SECONDS_MAX)?;
        Ok(Self {
            name: PrincipalName::parse(&request.name)?,
            roles: Roles::parse(&request.roles)?,
            lifetime_seconds,
        })
    }
}

impl Operation for CreateEnrolmentToken {
    fn action(&self) -> Action {
        Action::CreateEnrolmentToken
    }

    /// The token creates a principal, so the rules for that action apply too.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        let name = self.name.as_str();
        audit.add_principal(name);
        let principal = Target::Principal(name.to_owned());
        audit.require_action(Action::CreatePrincipal.policy_name(), principal);
        audit.put("Roles", &self.roles.names().join(","));
        audit.put("LifetimeSeconds", &self.lifetime_seconds.to_string());
    }
}

impl ReadOperation for CreateEnrolmentToken {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (name, creator) = (self.name.as_str(), own_certificate(txn)?);
        let ca = ActiveCa::read(txn)?.signer;
        require_new_name(txn, name)?;
        check_roles_exist(txn, &self.roles)?;

        let mut seed = [0; 16];
        txn.entropy.fill(&mut seed);
        let founder = Lineage::new(&format!("client/{name}"), &hex::encode(seed));
        let serial = &next_serial(txn, &founder)?;
        let key = IssuingKey::generate()?;
        let terms = Terms { serial, now: now_seconds(txn), lifetime: self.lifetime_seconds };
        let issued = ca.issue_token(creator.cluster(), name, &key, terms)?;

        let mut family = CertificateFamily::default();
        family.add(&issued.identity, None);
        let token = record::EnrolmentTerms {
            roles: self.roles.names().to_vec(),
            creator: creator.name().to_owned(),
            creator_serial: creator.serial().to_owned(),
            ca_key_sha256: sha256(&[ca.chain.public_key()]).to_vec(),
            enrolled_key_sha256: Vec::new(),
        };
        record_issuance(txn, &family, &issued.identity, Some(token));
        Ok(Response::CreateEnrolmentToken(v1::CreateEnrolmentTokenResponse {
            key_pem: key.to_pem().expose().to_owned(),
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}

/// Refuses every name that has a meaning already. The settings can name an approver before the
/// principal exists.
pub(super) fn require_new_name(txn: &mut TxnBuilder<'_>, name: &str) -> Result<(), Abort> {
    let of = if txn.reads.guard(txn.reads.principal_record_id(name)).is_some() {
        "a principal"
    } else if txn.reads.settings()?.is_approver(name) {
        "an approver"
    } else if txn.reads.has_member_named(name)? {
        "a node"
    } else {
        return Ok(());
    };
    Err(CertificateRefusal::NameInUse { name: name.to_owned(), of }.into())
}
