//! Replaces the operator key, for example after an operator has left the company.
//!
//! People hold Shamir shares of the *operator key*, and the *generation* numbers these keys. The
//! operator key can decrypt the root key, so a new operator key always comes with a new root key,
//! in the same dealing. Two more things change with the operator key:
//!
//! - A node without an HSM stores its share encrypted to the operator key. A member that is down
//!   during the dealing still needs the old operators to unseal. So the record keeps the old key as
//!   `previous` until the dealing is complete. After a theft the server drops `previous` first,
//!   because such a dealing does not wait for missing members.
//! - The domain's *identity key* (Ed25519) derives from the operator key. Nodes sign with the
//!   identity key to prove that they belong to the domain. The old identity key signs the new key,
//!   so a client that trusts the old key can verify the new key.
//!
//! The new key may have a stronger [kind of recovery key](RecoveryKind), but never a weaker one.

use conclave_crypto::ed25519::VerifyingKey;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::secret::Key;

use super::error::DealingError;
use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, OperatorGeneration};
use crate::operator::share::{self as operator_share, OperatorShareText, OperatorSplit};
use crate::operator::{OperatorKey, OperatorKeyRecord, RecoveryKind};

/// A new operator key. The nodes always get a new root key when the operators get a new key.
#[derive(Debug)]
pub struct NewOperators {
    /// The operator key of the next generation.
    pub key: OperatorKey,
    /// The threshold and the number of shares.
    pub split: OperatorSplit,
    /// The public signing key of each share.
    pub signing_keys: Vec<VerifyingKey>,
    /// The weakest kind of recovery key that the dealing may derive.
    pub recovery_min: RecoveryKind,
}

impl NewOperators {
    /// Generates the successor of the operator key in `record`, and the shares for the operators.
    ///
    /// # Errors
    /// [`DealingError::Sharing`] indicates a bug in the sharing library.
    pub fn generate_next(
        record: &OperatorKeyRecord,
        domain: DomainId,
        split: OperatorSplit,
        recovery_min: RecoveryKind,
        entropy: &mut dyn Entropy,
    ) -> Result<(Self, Vec<OperatorShareText>), DealingError> {
        let generation = record.generation.0.checked_add(1).ok_or(DealingError::IdentityKeys)?;
        let generation = OperatorGeneration(generation);
        let key = OperatorKey { generation, key: Key::generate(entropy) };
        let shares = operator_share::deal(&key, domain, split, entropy)?;
        let texts = shares.iter().map(operator_share::OperatorShare::to_text).collect();
        let signing_keys = operator_share::signing_keys(&shares);
        Ok((Self { key, split, signing_keys, recovery_min }, texts))
    }
}

/// Puts the key of `operators` into `record`, and returns the identity key that follows `identity`.
/// `domain_key` is the number of the current domain key.
pub(super) fn replace_operator_key(
    record: &mut OperatorKeyRecord,
    domain: DomainId,
    identity: &IdentityKey,
    operators: &NewOperators,
    domain_key: u32,
) -> Result<IdentityKey, DealingError> {
    // A member that missed the last replacement still needs `record.previous`.
    if record.previous.is_some() {
        return Err(DealingError::OperatorsPending);
    }
    let (planned, present) = (operators.key.generation, record.generation);
    if present.0.checked_add(1) != Some(planned.0) {
        return Err(DealingError::OperatorsChanged { planned, present });
    }
    let next = identity.next(operators.key.identity_seed()).ok_or(DealingError::IdentityKeys)?;
    let (signing_keys, keys) = (operators.signing_keys.clone(), next.keys().clone());
    let kind = operators.recovery_min.max(record.recovery.kind());
    let mut new = operators.key.record(domain, operators.split, signing_keys, keys, kind);
    let is_move = kind > record.recovery.kind();
    new.exposed_domain_key = if is_move { domain_key } else { record.exposed_domain_key };
    let previous = std::mem::replace(record, new);
    record.previous = Some(Box::new(previous));
    Ok(next)
}
