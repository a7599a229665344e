//! Opens records with the operator shares.

use conclave_backup::SignedManifest;
use conclave_crypto::Key;
use conclave_seal::pool::{OperatorSharePool, PoolError, PoolProgress};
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

/// Combines the operator shares, and decrypts the root keys with the operator key. Shares of
/// another generation do no harm: they may be meant for a backup that the key journal needs.
///
/// # Errors
/// If a share is invalid, or too few are of the generation of `record`.
pub fn decrypt_roots(
    domain: DomainId,
    record: &OperatorKeyRecord,
    shares: &[Zeroizing<String>],
) -> Result<(OperatorKey, Vec<(EpochNumber, Key)>), PlanError> {
    let mut pool = OperatorSharePool::default();
    let mut other_generation = None;
    for (position, share) in (1..).zip(shares) {
        match pool.add(share, domain, record, 0) {
            Ok(PoolProgress::Incomplete { .. }) => {}
            Ok(PoolProgress::Complete(operator)) => {
                let roots = operator.unwrap_roots(domain, record);
                return if roots.is_empty() {
                    Err(PlanError::NoRoot)
                } else {
                    Ok((operator, roots))
                };
            }
            Err(reason @ PoolError::OtherGeneration { .. }) => {
                other_generation.get_or_insert(PlanError::Share { position, reason });
            }
            Err(reason @ PoolError::Record) => return Err(PlanError::Shares(reason)),
            Err(reason) => return Err(PlanError::Share { position, reason }),
        }
    }
    let threshold = record.split.threshold();
    Err(other_generation.unwrap_or(PlanError::TooFewShares { given: pool.len(), threshold }))
}
