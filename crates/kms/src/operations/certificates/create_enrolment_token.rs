//! CreateEnrolmentToken: makes the credential with which one principal gets a certificate.
//!
//! The token is a client certificate that nodes accept only for EnrolClient. So a new client needs
//! no listener without mutual TLS. The domain generates the key of the token, because approvers
//! approve the exact request, which the caller must be able to send again.
//!
//! A token does not fit into an idempotency record. Instead, its key and its serial derive from the
//! CA's key, the request and the creator's certificate, so a retry makes the same token again.

use conclave_audit::parameters::LIFETIME_SECONDS;
use conclave_crypto::{Key, hkdf, sha256};
use conclave_input::time::DAY_SECS;
use conclave_pki::issuing::{IssuingKey, Terms};
use conclave_pki::lineage::Lineage;
use conclave_proto::record;

use super::common::{ActiveCa, own_certificate, read_family, record_issuance};
use super::token_name::{require_new_name, require_replaceable};
use super::token_terms::{check_standing, describe_creation};
use crate::engine::authorize::consent::own_consent;
use crate::model::certificate_family::{CertificateFamily, CertificateStatus, end_ms};
use crate::model::principal::{PrincipalName, Roles};
use crate::model::records::entry_record_id;
use crate::model::refusal::bounds::{check_len, check_number};
use crate::operations::access::principals::common::check_roles_exist;
use crate::operations::prelude::*;

const SEED_LABEL: &[u8] = b"conclave/enrolment-token/v1";
/// For this long, a retry gets the token again. Afterwards, a stolen certificate of the creator and
/// a request id from the audit log reveal no token.
const RETRY_MS: u64 = 15 * 60_000;
const LIFETIME_SECONDS_DEFAULT: u32 = 3_600;
const LIFETIME_SECONDS_MAX: u32 = 7 * DAY_SECS;

#[derive(Debug)]
pub(crate) struct CreateEnrolmentToken {
    name: PrincipalName,
    roles: Roles,
    lifetime_seconds: u32,
    /// Whether the token is for an existing principal.
    replaces: bool,
    /// The fingerprint of the only key that may enrol, as a marked principal. Empty for any key.
    person_key_sha256: Vec<u8>,
}

impl CreateEnrolmentToken {
    pub(crate) fn parse(request: v1::CreateEnrolmentTokenRequest) -> Result<Self, Refusal> {
        let lifetime_seconds = match request.lifetime_seconds {
            0 => LIFETIME_SECONDS_DEFAULT,
            seconds => seconds,
        };
        let number = lifetime_seconds.try_into().unwrap_or(i32::MAX);
        check_number("lifetimeSeconds", number, 1, LIFETIME_SECONDS_MAX)?;
        if !request.person_key_sha256.is_empty() {
            check_len("personKeySha256", request.person_key_sha256.len(), 32, 32, " bytes")?;
            if request.replace {
                return Err(Refusal::unsupported("A person's token for an existing name"));
            }
        }
        Ok(Self {
            name: PrincipalName::parse(&request.name)?,
            roles: Roles::parse(&request.roles)?,
            lifetime_seconds,
            replaces: request.replace,
            person_key_sha256: request.person_key_sha256,
        })
    }
}

impl Operation for CreateEnrolmentToken {
    fn action(&self) -> Action {
        Action::CreateEnrolmentToken
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        describe_creation(
            audit,
            self.name.as_str(),
            self.roles.names(),
            self.replaces,
            &self.person_key_sha256,
        );
        audit.put(LIFETIME_SECONDS, &self.lifetime_seconds.to_string());
    }

    fn is_for_two_people(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn is_never_for_one_person(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(self.replaces || !self.person_key_sha256.is_empty())
    }

    fn check_before_approval(&self, txn: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        own_certificate(txn)?;
        ActiveCa::read(txn)?;
        self.check_name(txn).map(drop)
    }

    fn approvals_of_first_attempt(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<u32>, Abort> {
        let seed = self.derive_seed(txn)?;
        Ok(match find_attempt(txn, &seed)? {
            Attempt::Retry { approvals, .. } => Some(approvals),
            Attempt::First | Attempt::Late => None,
        })
    }
}

impl ReadOperation for CreateEnrolmentToken {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let name = self.name.as_str();
        let creator = own_certificate(txn)?;
        let ca = ActiveCa::read(txn)?;
        let replacement = self.check_name(txn)?;

        let mut seed = self.derive_seed(txn)?;
        let attempt = find_attempt(txn, &seed)?;
        let mut created_ms = txn.now_ms;
        match attempt {
            Attempt::First => {}
            Attempt::Retry { first_ms, .. } => created_ms = first_ms,
            Attempt::Late => seed = TokenSeed::new(name, Key::generate(txn.entropy)),
        }
        let key = IssuingKey::from_secret(hkdf::derive(&seed.secret, &[b"key"]).expose())?;
        let now = i64::try_from(created_ms / 1000).unwrap_or(i64::MAX);
        let terms = Terms { serial: &seed.serial, now, lifetime: self.lifetime_seconds };
        let issued = ca.signer.issue_token(creator.cluster(), name, &key, terms)?;

        if let Attempt::Retry { .. } = attempt {
            // The CA may have got another certificate since the first attempt.
            if read_family(txn, &seed.lineage)?.status(&issued.identity) != CertificateStatus::Token
            {
                return Err(Refusal::Conflict.into());
            }
            txn.add_parameter("RepeatedSerial", issued.identity.serial().to_owned());
        } else {
            let mut family = CertificateFamily::default();
            family.add(&issued.identity, None);
            let token = record::EnrolmentTerms {
                roles: self.roles.names().to_vec(),
                creator: creator.name().to_owned(),
                creator_serial: creator.serial().to_owned(),
                ca_key_sha256: sha256(&[ca.signer.chain.public_key()]).to_vec(),
                enrolled_key_sha256: Vec::new(),
                circumstances: own_consent(txn)?.circumstances,
                approvers: std::mem::take(&mut txn.approvers),
                token_epoch: ca.token_epoch,
                replacement,
                person_key_sha256: self.person_key_sha256.clone(),
            };
            record_issuance(txn, &family, &issued.identity, Some(token))?;
        }
        Ok(Response::CreateEnrolmentToken(v1::CreateEnrolmentTokenResponse {
            key_pem: key.to_pem().expose().to_owned(),
            serial: issued.identity.serial().to_owned(),
            not_after_ms: end_ms(&issued.identity),
            chain_pem: issued.chain_pem,
        }))
    }
}

impl CreateEnrolmentToken {
    fn check_name(&self, txn: &mut TxnBuilder<'_>) -> Result<Option<record::Replacement>, Abort> {
        txn.require_own_name(self.name.as_str())?;
        if self.replaces {
            return require_replaceable(txn, self.name.as_str(), self.roles.names()).map(Some);
        }
        if !self.person_key_sha256.is_empty() && !txn.reads.requires_marks()? {
            return Err(MarkRefusal::NotInTerms.into());
        }
        require_new_name(txn, self.name.as_str())?;
        check_roles_exist(txn, &self.roles)?;
        txn.require_room_for_principal()?;
        Ok(None)
    }

    fn derive_seed(&self, txn: &mut TxnBuilder<'_>) -> Result<TokenSeed, Abort> {
        let name = self.name.as_str();
        let of_ca = hkdf::extract(SEED_LABEL, &txn.reads.issuing_ca()?.key);
        let mut request = format!(
            "{} {name} {} {}{}",
            txn.caller.certificate_serial,
            self.lifetime_seconds,
            self.roles.names().join(","),
            if self.replaces { " replace" } else { "" }
        );
        if !self.person_key_sha256.is_empty() {
            request += &format!(" person {}", hex::encode(&self.person_key_sha256));
        }
        Ok(TokenSeed::new(
            name,
            hkdf::derive(&of_ca, &[&txn.idempotency_key(), request.as_bytes()]),
        ))
    }
}

/// The source of a token's key, with the serial that follows from it.
struct TokenSeed {
    secret: Key,
    serial: [u8; 20],
    lineage: Lineage,
}

impl TokenSeed {
    fn new(name: &str, secret: Key) -> Self {
        let public = *hkdf::derive(&secret, &[b"serial"]).expose();
        let [a, b, c, d, e, f, family @ ..] = public;
        let founder = Lineage::new(&format!("client/{name}"), &hex::encode(family));
        let serial = founder.next_serial([a, b, c, d, e, f]).expect("a founder has generation 0");
        Self { secret, serial, lineage: founder.of_relative(&hex::encode(serial)) }
    }
}

#[derive(Clone, Copy)]
enum Attempt {
    First,
    /// The token of the first attempt is young and open.
    Retry {
        first_ms: u64,
        approvals: u32,
    },
    /// The token of the first attempt is old, used or ended. The request counts as a new one.
    Late,
}

fn find_attempt(txn: &mut TxnBuilder<'_>, seed: &TokenSeed) -> Result<Attempt, Abort> {
    if !txn.reads.has(Feature::Certificates)? {
        return Ok(Attempt::First);
    }
    let family = read_family(txn, &seed.lineage)?;
    if family.members().is_empty() {
        return Ok(Attempt::First);
    }
    let entry = txn.reads.unguarded_certificate_entry(entry_record_id(&seed.lineage))?;
    let entry = entry.unwrap_or_default();
    let Some(terms) = entry.token.as_ref().filter(|it| it.enrolled_key_sha256.is_empty()) else {
        return Ok(Attempt::Late);
    };
    let first_ms = terms.circumstances.as_ref().map_or(0, |it| it.time_ms);
    let is_over = entry.not_after_ms.min(first_ms + RETRY_MS) < txn.now_ms;
    if is_over || family.is_revoked(&seed.lineage, &entry.serial) {
        return Ok(Attempt::Late);
    }
    let standing = check_standing(txn, &entry, terms)?;
    Ok(standing.map_or(Attempt::Late, |approvals| Attempt::Retry { first_ms, approvals }))
}
