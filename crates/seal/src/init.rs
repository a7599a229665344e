//! Initializes a domain: generates all keys, and deals the root key to all initial members at once,
//! so no disk ever holds the whole root key.
//!
//! A *domain* is one Raft group with its keys and records. `conclave operator init` makes the
//! server call `init_domain`, which only computes. To *deal* is to split the root key into a Shamir
//! share per member. Operators get shares of a separate *operator key*.
//!
//! The caller shows the operators their shares, sends every member a *delivery* (the encrypted root
//! key, from which the member derives its share), and waits until all shares are durable. Only then
//! does the caller commit [`DomainInit::writes`], in a single txn (one atomic Raft write) that
//! requires the absence of all the records. Before the commit, the domain does not exist: the
//! deliveries and operator shares of an abandoned attempt are useless.

use std::collections::BTreeMap;

use conclave_audit::{Origin, VerifierKey};
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::HpkeError;
use conclave_crypto::secret::Key;
use conclave_crypto::sharing::SharingError;
use conclave_proto::record;
use conclave_store::{GuardDigest, Kind, RecordId, Write};
use prost::Message;

use crate::dealing::deliver;
use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
use crate::keyring::Keyring;
use crate::operator::share::{self as operator_share, OperatorShareText, OperatorSplit};
use crate::operator::{OperatorKey, OperatorKeyRecord, RecoveryKind};
use crate::shares::delivery::Delivery;
use crate::shares::epoch::{DealError, ShareEpoch};
use crate::shares::epochs::ShareEpochs;
use crate::shares::members::{MembersError, recipients};
use crate::shares::seal_kind::SealKind;
use crate::shares::stored::Plan;

/// The maximum length of a domain name, in bytes. The name takes the place of the region in ARNs.
pub const DOMAIN_NAME_LEN_MAX: usize = 32;

/// The number of the first dealing, and of the first operator key.
const FIRST: u64 = 1;

/// The parameters of a new domain.
#[derive(Debug, Clone)]
pub struct DomainInitInput {
    /// A name that the AWS SDKs accept as a region, such as `eu-1`.
    pub domain_name: String,
    /// 12 digits.
    pub account: String,
    /// The SPIFFE trust domain.
    pub cluster: String,
    /// The initial members, each with the public key that receives its delivery (the enrolment key)
    /// and with the seal that wraps its share on disk.
    pub members: Vec<(record::Member, SealKind)>,
    /// The threshold and the number of operator shares.
    pub split: OperatorSplit,
    /// The kind that the first feature level of the domain allows.
    pub recovery: RecoveryKind,
    /// Milliseconds since the Unix epoch: cluster time if available, otherwise the node's time.
    pub now_ms: u64,
    /// The principal that becomes the first operator.
    pub creator: String,
}

/// A new domain, ready to be delivered and then committed.
#[derive(Debug)]
pub struct DomainInit {
    /// The writes of the init txn.
    pub writes: Vec<Write>,
    /// A delivery for every initial member.
    pub deliveries: Vec<Delivery>,
    /// The first dealing, sent with every delivery.
    pub epoch: ShareEpoch,
    /// The public record of the operator key.
    pub operator: OperatorKeyRecord,
    /// The operators' shares. Shown only once.
    pub operator_shares: Vec<OperatorShareText>,
    /// The public half of the audit signing key, as a C2SP verifier key.
    pub verifier_key: String,
    /// Encrypts the audit entry of the first transaction.
    pub keyring: Keyring,
}

impl DomainInit {
    /// The signed plan that every initial member stores with its share.
    pub fn plan(&self) -> Plan {
        let plan = self.keyring.sign_plan(self.epoch.clone(), self.operator.clone());
        plan.expect("the keyring was made with this operator key")
    }

    /// The guards of the init txn: all written records must be absent.
    pub fn guards(&self) -> BTreeMap<RecordId, Option<GuardDigest>> {
        self.writes.iter().map(|write| (write.record, None)).collect()
    }
}

/// Generates the keys, shares and records of a new domain.
///
/// # Errors
/// [`DomainInitError`] if the input is invalid.
pub fn init_domain(
    input: &DomainInitInput,
    entropy: &mut dyn Entropy,
) -> Result<DomainInit, DomainInitError> {
    check_names(input)?;
    let initial_members: Vec<_> = input.members.iter().map(|(member, _)| member.clone()).collect();
    let members = recipients(&initial_members)?;
    let root = Key::generate(entropy);
    let operator =
        OperatorKey { generation: OperatorGeneration(FIRST), key: Key::generate(entropy) };
    let identity = IdentityKey::first(operator.identity_seed());
    // The domain id is a hash of the identity key, so every attempt gets a new id. Every attempt
    // uses epoch number 1, so the id tells the shares of an abandoned attempt apart.
    let domain = identity.keys().domain();
    let number = EpochNumber(FIRST);

    let ids: Vec<_> = members.iter().map(|member| member.raft_id).collect();
    let epoch = ShareEpoch::deal(domain, number, &root, &ids)?;
    let operator_shares = operator_share::deal(&operator, domain, input.split, entropy)?;
    let signing_keys = operator_share::signing_keys(&operator_shares);
    let mut operator_record =
        operator.record(domain, input.split, signing_keys, identity.keys().clone(), input.recovery);
    operator_record.wrap_root(domain, number, &root, entropy)?;
    operator_record.wrap_identity(domain, (number, &root), &identity, entropy);
    let operator_shares =
        operator_shares.iter().map(operator_share::OperatorShare::to_text).collect();

    let plan = Plan::new(epoch.clone(), operator_record.clone(), domain, &identity);
    let deliveries = deliver(domain, (&plan, &root), &members, entropy)?;
    let mut keyring = Keyring::create(domain, root, number, identity, entropy);
    let verifier_key = verifier_key(input, &keyring)?;

    // The txn is committed only after all members have stored their shares.
    let mut complete = epoch.clone();
    for (member, seal) in &input.members {
        complete.acknowledge(RaftId(member.raft_id), *seal);
    }
    let epochs = ShareEpochs { complete, pending: None, domain_key_due: false };
    let mut records = public_records(input, domain, &epochs, &operator_record, &verifier_key);
    let keys = keyring.records(entropy);
    keyring.set_source_records(&keys);
    records.extend(keys);
    records.push(first_operator(input, &keyring, entropy));
    let writes = records.into_iter().map(|(id, blob)| Write::put(id, blob)).collect();
    let operator = operator_record;
    Ok(DomainInit { writes, deliveries, epoch, operator, operator_shares, verifier_key, keyring })
}

fn public_records(
    input: &DomainInitInput,
    domain: DomainId,
    epochs: &ShareEpochs,
    operator: &OperatorKeyRecord,
    verifier_key: &str,
) -> Vec<(RecordId, Vec<u8>)> {
    let members = input.members.iter().map(|(member, _)| member.clone());
    let mut members: Vec<record::Member> = members.collect();
    members.sort_by_key(|member| member.raft_id);
    let domain = record::Domain {
        id: domain.0.to_vec(),
        name: input.domain_name.clone(),
        account: input.account.clone(),
        cluster: input.cluster.clone(),
        created_ms: input.now_ms,
    };
    let keys = record::PublicKeys { audit_verifier: verifier_key.to_owned() };
    let counter = record::ShareCounter { last_dealt: epochs.complete.number.0, void_epoch: 0 };
    [
        (Kind::Domain, domain.encode_to_vec()),
        (Kind::Members, record::Members { members, ..Default::default() }.encode_to_vec()),
        (Kind::Admissions, record::Admissions::default().encode_to_vec()),
        (Kind::ShareEpoch, epochs.encode()),
        (Kind::ShareCounter, counter.encode_to_vec()),
        (Kind::OperatorKey, operator.encode()),
        (Kind::PublicKeys, keys.encode_to_vec()),
    ]
    .into_iter()
    .map(|(kind, blob)| (RecordId::singleton(kind), blob))
    .collect()
}

fn first_operator(
    input: &DomainInitInput,
    keyring: &Keyring,
    entropy: &mut dyn Entropy,
) -> (RecordId, Vec<u8>) {
    let id = keyring.name_id(Kind::Principal, &input.account, &input.creator);
    let principal = record::Principal {
        name: input.creator.clone(),
        roles: vec!["operator".to_owned()],
        created_ms: input.now_ms,
        ..Default::default()
    };
    (id, keyring.encrypt_record(&id, &principal.encode_to_vec(), entropy))
}

/// Whether the AWS SDKs take `name` as a region. The SDKs require a DNS label that is not a number,
/// and read the word `fips` as a request for another endpoint.
pub fn is_region_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = name.bytes().all(fits) && !name.starts_with('-') && !name.ends_with('-');
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    let has_fips = name.contains("fips-") || name.contains("-fips");
    name.len() <= DOMAIN_NAME_LEN_MAX && is_label && !is_number && !has_fips
}

fn check_names(input: &DomainInitInput) -> Result<(), DomainInitError> {
    if !is_region_name(&input.domain_name) {
        return Err(DomainInitError::DomainName);
    }
    if input.account.len() != 12 || !input.account.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(DomainInitError::Account);
    }
    let printable = |text: &str| {
        !text.is_empty() && text.len() <= 255 && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if !printable(&input.cluster) || !printable(&input.creator) {
        return Err(DomainInitError::Name);
    }
    Ok(())
}

fn verifier_key(input: &DomainInitInput, keyring: &Keyring) -> Result<String, DomainInitError> {
    let origin =
        Origin::new(&input.cluster, &input.domain_name).map_err(|_| DomainInitError::Name)?;
    let key = keyring.audit_signing_key().verifying_key();
    let key = VerifierKey::new(origin.as_str(), key).map_err(|_| DomainInitError::Name)?;
    Ok(key.to_string())
}

/// A domain cannot be initialized. No state has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum DomainInitError {
    #[error(
        "a domain's name has 1 to {DOMAIN_NAME_LEN_MAX} lower-case letters, digits and hyphens, such as eu-1. \
         AWS clients use the name as their region, and refuse a number, a hyphen at either end, and the word fips"
    )]
    DomainName,
    #[error("an account has 12 digits")]
    Account,
    #[error(
        "the cluster's and the first operator's names have 1 to 255 visible ASCII characters and no \"+\""
    )]
    Name,
    #[error(transparent)]
    Members(#[from] MembersError),
    /// A member's enrolment key is weak.
    #[error(transparent)]
    EnrolmentKey(#[from] HpkeError),
    #[error(transparent)]
    Deal(#[from] DealError),
    #[error(transparent)]
    Sharing(#[from] SharingError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_name_is_a_region_for_every_sdk() {
        for name in ["eu", "eu-1", "1eu", "2026-1", "local"] {
            assert!(is_region_name(name), "{name}");
        }
        for name in ["", "2026", "eu-", "-eu", "-", "EU", "eu_1", "eu.1", "fips-eu", "eu-fips"] {
            assert!(!is_region_name(name), "{name}");
        }
    }
}
