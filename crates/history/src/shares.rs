//! Opens records with the operator shares.

use std::collections::BTreeMap;

use conclave_backup::SignedManifest;
use conclave_crypto::Key;
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::pool::{OperatorSharePool, PoolError, PoolProgress, genuine_numbers};
use conclave_seal::{DomainId, EpochNumber, Keyring, OperatorKey, OperatorKeyRecord};
use conclave_store::MemoryStore;
use zeroize::Zeroizing;

use crate::error::PlanError;

/// Checks the signature of a backup with k operator shares, and decrypts the keyring.
///
/// The shares determine the identity key of their generation. So a node that was stolen before the
/// operators got these shares cannot forge a backup. The function checks no region: k shares open a
/// backup anywhere.
///
/// # Errors
/// If the shares are too few or of another generation, or if the signature is invalid.
pub fn open_backup(
    signed: &SignedManifest,
    records: &MemoryStore,
    operator_shares: &[Zeroizing<String>],
) -> Result<Keyring, PlanError> {
    let manifest = signed.unauthenticated();
    let record = OperatorKeyRecord::RECORD.read(records)?;
    let record = record.ok_or(PlanError::NotInitialized("a readable operator key"))?;
    let (operator, roots) = decrypt_roots(manifest.domain, &record, operator_shares)?;
    signed.authenticate(operator.domain()).map_err(|defect| defect.of(&manifest.id))?;
    let mut keyrings = roots.iter().rev().map(|(_, root)| Keyring::open(root, records));
    keyrings.find_map(Result::ok).ok_or(PlanError::NoRoot)
}

/// Combines the operator shares, and decrypts the root keys with the operator key. Shares of other
/// sets do no harm: they may be meant for another backup. After a restore, such a set can even have
/// the generation of `record`.
///
/// # Errors
/// If a share is malformed, or too few fit `record`.
pub fn decrypt_roots(
    domain: DomainId,
    record: &OperatorKeyRecord,
    shares: &[Zeroizing<String>],
) -> Result<(OperatorKey, Vec<(EpochNumber, Key)>), PlanError> {
    // While new shares are pending, the record has two generations.
    let mut pools = BTreeMap::<_, OperatorSharePool>::new();
    let mut wrong = None;
    let mut other_generation = None;
    for (position, share) in (1..).zip(shares) {
        let generation = OperatorShare::from_text(share).ok().map(|it| it.generation);
        match pools.entry(generation).or_default().add(share, domain, record, 0) {
            Ok(PoolProgress::Incomplete { .. }) => {}
            Ok(PoolProgress::Complete(operator)) => {
                let roots = operator.unwrap_roots(domain, record);
                return if roots.is_empty() {
                    Err(PlanError::NoRoot)
                } else {
                    Ok((operator, roots))
                };
            }
            Err(reason @ PoolError::Wrong { .. }) => {
                wrong.get_or_insert(PlanError::Share { position, reason });
            }
            Err(reason @ PoolError::OtherGeneration { .. }) => {
                other_generation.get_or_insert(PlanError::Share { position, reason });
            }
            Err(reason @ PoolError::Record) => return Err(PlanError::Shares(reason)),
            Err(reason) => return Err(PlanError::Share { position, reason }),
        }
    }
    let given = pools.values().map(OperatorSharePool::len).max().unwrap_or(0);
    let too_few = PlanError::TooFewShares { given, threshold: record.split.threshold() };
    Err(wrong.or(other_generation).unwrap_or(too_few))
}

/// Those of `shares` that can sign for the domain with these `records`.
///
/// # Errors
/// If the record of the operator key is unreadable.
pub fn select_signers(
    records: &MemoryStore,
    shares: &[Zeroizing<String>],
) -> Result<Vec<OperatorShare>, PlanError> {
    let domain = DomainId(*records.state().domain_id());
    let record = OperatorKeyRecord::RECORD.read(records)?;
    let record = record.ok_or(PlanError::NotInitialized("a readable operator key"))?;
    let genuine =
        shares.iter().filter(|it| !genuine_numbers([it.as_str()], domain, &record).is_empty());
    Ok(genuine.filter_map(|text| OperatorShare::from_text(text).ok()).collect())
}
