//! A cache of decoded records, which saves decrypting and parsing a record for every request.
//!
//! An entry carries the digest of the encrypted record, and is a
//! hit only while the node's state has the same digest. A changed record is therefore a miss.
//!
//! The cache holds key material in plaintext. So sealing a node (wiping its keys) clears the cache, and
//! the node drops a key from it as soon as the key's record has changed.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_seal::SecretFree;
use conclave_store::{BlobDigest, Kind, RecordId, View};
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::catalog::Catalog;
use crate::model::access::{Role, Settings, default_key_policy};
use crate::model::account::AccountIndex;
use crate::model::certificate_family::CertificateFamily;
use crate::model::identity::issuer::Issuer;
use crate::model::key_ref::DomainInfo;
use crate::model::key_store::KeyStore;
use crate::model::records::{
    AliasRecord, GrantRecord, KeyPolicyRecord, KeyRecord, PrincipalRecord, RecordError,
};
use crate::model::residency::Rules;

/// The capacity of the cache. Ten thousand keys with a few versions take a few megabytes.
pub const CACHE_ENTRIES_MAX: usize = 10_000;

/// The decoded records of a domain, shared by all decisions of a node.
#[derive(Debug, Default)]
pub struct Cache {
    generations: Mutex<Generations>,
    /// By the id of the account.
    default_key_policies: RwLock<BTreeMap<String, Arc<KeyPolicyRecord>>>,
    /// Has its own lock, which only searches and their refresh take.
    pub(crate) catalog: RwLock<Catalog>,
}

/// An approximation of LRU at the cost of a lookup. A full young generation replaces the old
/// generation, and a hit moves an entry back into the young generation.
#[derive(Debug, Default)]
struct Generations {
    young: HashMap<RecordId, Entry>,
    old: HashMap<RecordId, Entry>,
}

type Entry = (BlobDigest, CachedRecord);

#[derive(Debug, Clone)]
pub(crate) enum CachedRecord {
    Key(Arc<KeyRecord>),
    Alias(Arc<AliasRecord>),
    Principal(Arc<PrincipalRecord>),
    KeyPolicy(Arc<KeyPolicyRecord>),
    Grant(Arc<GrantRecord>),
    Role(Arc<Role>),
    Issuer(Arc<Issuer>),
    RoleTrusts(Arc<record::RoleTrusts>),
    Settings(Arc<Settings>),
    Residency(Arc<Rules>),
    CertificateFamily(Arc<CertificateFamily>),
    CertificateEntry(Arc<record::CertificateEntry>),
    Account(Arc<record::Account>),
    AccountIndex(Arc<AccountIndex>),
    KeyStore(Arc<KeyStore>),
    /// The record of a deleted principal or role, which only keeps the name taken.
    Deleted,
}

impl CachedRecord {
    pub(crate) fn decode(kind: Kind, plaintext: &Secret) -> Result<Self, RecordError> {
        let invalid = |refusal| RecordError::Access(Box::new(refusal));
        Ok(match kind {
            Kind::Key => Self::Key(KeyRecord::decode(plaintext)?.into()),
            Kind::Alias => Self::Alias(AliasRecord::decode(plaintext)?.into()),
            Kind::KeyPolicy => Self::KeyPolicy(KeyPolicyRecord::decode(plaintext)?.into()),
            Kind::Grant => Self::Grant(GrantRecord::decode(plaintext)?.into()),
            Kind::Principal => match PrincipalRecord::decode(plaintext)? {
                Some(principal) => Self::Principal(principal.into()),
                None => Self::Deleted,
            },
            Kind::Role => match record::Role::from_plaintext(plaintext)? {
                stored if stored.deleted => Self::Deleted,
                stored => Self::Role(Role::from_stored(stored).map_err(invalid)?.into()),
            },
            Kind::Issuer => Self::Issuer(Issuer::decode(plaintext)?.into()),
            Kind::RoleTrusts => Self::RoleTrusts(Arc::new(SecretFree::from_plaintext(plaintext)?)),
            Kind::AccessSettings => {
                let stored = SecretFree::from_plaintext(plaintext)?;
                Self::Settings(Settings::from_stored(stored).map_err(invalid)?.into())
            }
            Kind::Residency => {
                let record::Residency { version, rules } = SecretFree::from_plaintext(plaintext)?;
                let rules = Rules::parse(version, &rules).map_err(|error| invalid(error.into()))?;
                Self::Residency(rules.into())
            }
            Kind::CertificateFamily => Self::CertificateFamily(
                CertificateFamily(SecretFree::from_plaintext(plaintext)?).into(),
            ),
            Kind::CertificateEntry => {
                Self::CertificateEntry(Arc::new(SecretFree::from_plaintext(plaintext)?))
            }
            Kind::Account => Self::Account(Arc::new(SecretFree::from_plaintext(plaintext)?)),
            Kind::AccountIndex => Self::AccountIndex(
                AccountIndex::parse(SecretFree::from_plaintext(plaintext)?)?.into(),
            ),
            Kind::KeyStore => Self::KeyStore(KeyStore::decode(plaintext)?.into()),
            _ => return Err(RecordError::Misplaced),
        })
    }
}

impl Cache {
    /// Creates an empty cache.
    pub fn new() -> Self {
        Self::default()
    }

    /// Removes all entries. Backing keys are wiped as soon as no running decision holds them.
    pub fn clear(&self) {
        *self.generations() = Generations::default();
        *self.catalog.write() = Catalog::default();
    }

    /// Drops the keys among `records` that `view` no longer has in the cached form. They may hold
    /// material that is destroyed or deleted.
    pub fn drop_outdated(&self, view: &dyn View, records: impl IntoIterator<Item = RecordId>) {
        for id in records.into_iter().filter(|id| id.kind() == Kind::Key) {
            let digest = view.digest(&id);
            let Generations { young, old } = &mut *self.generations();
            for generation in [young, old] {
                if generation.get(&id).is_some_and(|(cached, _)| Some(*cached) != digest) {
                    generation.remove(&id);
                }
            }
        }
    }

    /// The ids of all cached records.
    pub fn ids(&self) -> Vec<RecordId> {
        let generations = self.generations();
        generations.young.keys().chain(generations.old.keys()).copied().collect()
    }

    pub(crate) fn get(&self, id: &RecordId, digest: &BlobDigest) -> Option<CachedRecord> {
        let mut generations = self.generations();
        if let Some(found) = lookup(&generations.young, id, digest) {
            return Some(found);
        }
        let found = lookup(&generations.old, id, digest)?;
        generations.insert(*id, (*digest, found.clone()));
        Some(found)
    }

    pub(crate) fn put(&self, id: RecordId, digest: BlobDigest, decoded: CachedRecord) {
        self.generations().insert(id, (digest, decoded));
    }

    /// The policy of an account's keys without a stored policy.
    pub(crate) fn default_key_policy(&self, domain: &DomainInfo) -> Arc<KeyPolicyRecord> {
        if let Some(known) = self.default_key_policies.read().get(&domain.account) {
            return Arc::clone(known);
        }
        let parsed = KeyPolicyRecord::parse(default_key_policy(domain));
        let policy = Arc::new(parsed.expect("an account has 12 digits"));
        self.default_key_policies.write().insert(domain.account.clone(), Arc::clone(&policy));
        policy
    }

    fn generations(&self) -> MutexGuard<'_, Generations> {
        self.generations.lock()
    }
}

impl Generations {
    fn insert(&mut self, id: RecordId, entry: Entry) {
        self.old.remove(&id);
        self.young.insert(id, entry);
        if self.young.len() >= CACHE_ENTRIES_MAX / 2 {
            self.old = mem::take(&mut self.young);
        }
    }
}

fn lookup(
    generation: &HashMap<RecordId, Entry>,
    id: &RecordId,
    digest: &BlobDigest,
) -> Option<CachedRecord> {
    generation.get(id).filter(|(cached, _)| cached == digest).map(|(_, decoded)| decoded.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::key_ref::KeyId;

    fn alias(n: u64) -> (RecordId, CachedRecord) {
        let key = KeyId::new([0; 16]);
        (
            RecordId::numbered(Kind::Alias, n),
            CachedRecord::Alias(Arc::new(AliasRecord {
                key,
                name: String::new(),
                account: Default::default(),
                created_ms: 0,
                updated_ms: 0,
            })),
        )
    }

    #[test]
    fn only_the_blob_that_was_decoded_is_a_hit() {
        let cache = Cache::new();
        let (id, decoded) = alias(1);
        let (digest, other) = (BlobDigest::of(b"a"), BlobDigest::of(b"b"));
        cache.put(id, digest, decoded);
        assert!(cache.get(&id, &digest).is_some());
        assert!(cache.get(&id, &other).is_none());
        cache.clear();
        assert!(cache.get(&id, &digest).is_none());
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_used_entries() {
        let cache = Cache::new();
        let digest = BlobDigest::of(b"a");
        let (used, _) = alias(0);
        for n in 0..3 * CACHE_ENTRIES_MAX as u64 {
            let (id, decoded) = alias(n);
            cache.put(id, digest, decoded);
            assert!(cache.get(&used, &digest).is_some(), "after {n}");
            let generations = cache.generations();
            assert!(generations.young.len() + generations.old.len() <= CACHE_ENTRIES_MAX);
        }
    }
}
