//! The identity key (Ed25519) of a domain. *Open* nodes, which have the root key, sign with the
//! identity key to prove membership: see [`conclave_pki::domain`].
//!
//! The key derives from the operator key, whose Shamir shares people hold. So operators can verify
//! the signatures of open nodes, and new operator shares bring a new identity key. Each key signs
//! its successor, so a verifier that knows an older key can follow the chain. Open nodes read the
//! key from the operator key record, where the key is encrypted under the root key.

use conclave_crypto::Key;
use conclave_crypto::ed25519::SigningKey;
use conclave_pki::domain::{IdentityKeys, next_key_message};

/// The private identity key, with the domain's chain of public identity keys.
pub struct IdentityKey {
    seed: Key,
    keys: IdentityKeys,
}

impl IdentityKey {
    /// The first identity key of a domain.
    pub fn first(seed: Key) -> Self {
        let keys = IdentityKeys::first(SigningKey::from_seed(&seed).verifying_key().as_bytes());
        Self { seed, keys }
    }

    /// Pairs `seed` with the chain `keys`. Returns `None` unless `seed` belongs to the newest key
    /// of the chain.
    pub(crate) fn from_seed(seed: Key, keys: &IdentityKeys) -> Option<Self> {
        let is_newest = Self::first(seed.duplicate()).keys.domain() == keys.domain();
        is_newest.then(|| Self { seed, keys: keys.clone() })
    }

    /// Signs the successor key and extends the chain. Returns `None` if the chain is full.
    pub fn next(&self, seed: Key) -> Option<Self> {
        let next = SigningKey::from_seed(&seed).verifying_key();
        let signature = self.signing_key().sign(&next_key_message(next.as_bytes()));
        let keys = self.keys.with_next_key(next.as_bytes(), &signature)?;
        Some(Self { seed, keys })
    }

    /// The chain of public keys, oldest first.
    pub fn keys(&self) -> &IdentityKeys {
        &self.keys
    }

    /// The private key, for wrapping in the operator key record.
    pub(crate) fn seed(&self) -> &Key {
        &self.seed
    }

    /// Proves that a node of the domain signed `message`.
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        self.keys.proof(&self.signing_key().sign(message))
    }

    /// Copies the key.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        Self { seed: self.seed.duplicate(), keys: self.keys.clone() }
    }

    fn signing_key(&self) -> SigningKey {
        SigningKey::from_seed(&self.seed)
    }
}

impl std::fmt::Debug for IdentityKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IdentityKey").field("domain", &self.keys.domain()).finish_non_exhaustive()
    }
}
