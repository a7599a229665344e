//! The *catalog*: the outlines of all keys, so that a search need not decrypt every key.
//!
//! The catalog is only a cache. An entry counts while the records have the digests of its *stamp*,
//! and a search decrypts whatever is missing. It holds nothing about any caller, so no change of
//! rights has to reach it. It has aliases, tags and policies in plaintext, and sealing clears it.

mod allowance;
mod outline;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use conclave_store::{GuardDigest, RecordId};

pub(crate) use self::allowance::Allowance;
pub(crate) use self::outline::{KeyOutline, SharedPolicy};

/// The memory for outlines and policies: enough for about 800,000 keys with an alias each.
const CATALOG_BYTES_MAX: usize = 256 << 20;
/// A larger outline is not kept, so that a few keys with many labels cannot fill the catalog.
const OUTLINE_BYTES_MAX: usize = 8 << 10;

/// The digests of the records from which an outline was made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) key: GuardDigest,
    /// Of the child set. The id of an alias determines its name.
    pub(crate) aliases: Option<GuardDigest>,
    pub(crate) policy: Option<GuardDigest>,
}

/// How far the background refresh has come.
#[derive(Clone, Copy, Default)]
pub(crate) enum Refresh {
    #[default]
    NotBegun,
    /// `version` is that of the records at the beginning.
    Running {
        version: u64,
        after: RecordId,
    },
    Complete {
        version: u64,
    },
}

#[derive(Default)]
pub(crate) struct Catalog {
    entries: BTreeMap<RecordId, CatalogEntry>,
    policies: BTreeMap<[u8; 32], Arc<SharedPolicy>>,
    bytes: usize,
    pub(crate) refresh: Refresh,
}

struct CatalogEntry {
    stamp: Stamp,
    /// `None` if the outline does not fit. The stamp then saves the refresh another attempt.
    outline: Option<Arc<KeyOutline>>,
}

impl Catalog {
    pub(crate) fn outline(&self, key: &RecordId, stamp: &Stamp) -> Option<Arc<KeyOutline>> {
        self.entries.get(key).filter(|entry| entry.stamp == *stamp)?.outline.clone()
    }

    pub(crate) fn is_current(&self, key: &RecordId, stamp: &Stamp) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.stamp == *stamp)
    }

    pub(crate) fn policy(&self, digest: &[u8; 32]) -> Option<Arc<SharedPolicy>> {
        self.policies.get(digest).cloned()
    }

    /// Returns the instance that outlines should refer to.
    pub(crate) fn put_policy(&mut self, policy: SharedPolicy) -> Arc<SharedPolicy> {
        if let Some(known) = self.policy(&policy.digest) {
            return known;
        }
        let policy = Arc::new(policy);
        if self.reserve(policy.bytes()) {
            self.policies.insert(policy.digest, Arc::clone(&policy));
        }
        policy
    }

    pub(crate) fn put(&mut self, key: RecordId, stamp: Stamp, outline: &Arc<KeyOutline>) {
        self.remove(&key);
        let bytes = outline.bytes();
        let fits = bytes <= OUTLINE_BYTES_MAX
            && outline.policy.as_ref().is_none_or(|it| self.policies.contains_key(&it.digest))
            && self.reserve(bytes);
        self.entries
            .insert(key, CatalogEntry { stamp, outline: fits.then(|| Arc::clone(outline)) });
    }

    /// Forgets the destroyed keys between two keys that are neighbours now. `None` is either end.
    pub(crate) fn remove_between(&mut self, after: Option<RecordId>, before: Option<RecordId>) {
        let bound = |key: Option<RecordId>| key.map_or(Bound::Unbounded, Bound::Excluded);
        let between = self.entries.range((bound(after), bound(before)));
        let destroyed: Vec<RecordId> = between.map(|(key, _)| *key).collect();
        for key in &destroyed {
            self.remove(key);
        }
    }

    /// Forgets the policies that no outline refers to.
    pub(crate) fn remove_unused_policies(&mut self) {
        self.policies.retain(|_, policy| {
            let is_used = Arc::strong_count(policy) > 1;
            if !is_used {
                self.bytes -= policy.bytes();
            }
            is_used
        });
    }

    pub(crate) fn remove(&mut self, key: &RecordId) {
        if let Some(outline) = self.entries.remove(key).and_then(|entry| entry.outline) {
            self.bytes -= outline.bytes();
        }
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.bytes + bytes <= CATALOG_BYTES_MAX;
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Catalog of {} keys and {} policies", self.entries.len(), self.policies.len())
    }
}

#[cfg(test)]
mod tests {
    use conclave_policy::{Policy, PolicyKind};
    use conclave_proto::record;
    use conclave_store::Kind;

    use super::*;
    use crate::model::key_ref::KeyId;
    use crate::model::records::EditableKey;

    const STAMP: Stamp = Stamp { key: GuardDigest([0; 16]), aliases: None, policy: None };

    fn key(number: u64) -> RecordId {
        RecordId::numbered(Kind::Key, number)
    }

    fn outline(alias_bytes: usize, policy: Option<Arc<SharedPolicy>>) -> Arc<KeyOutline> {
        let stored = EditableKey::new(record::Key {
            id: vec![0; 16],
            state: record::KeyState::Enabled as i32,
            spec: record::KeySpec::SymmetricDefault as i32,
            usage: record::KeyUsage::EncryptDecrypt as i32,
            ..Default::default()
        });
        let aliases = vec!["a".repeat(alias_bytes)];
        Arc::new(KeyOutline::new(KeyId::new([0; 16]), &stored, aliases, policy).unwrap())
    }

    fn policy(number: u8, text_bytes: usize) -> SharedPolicy {
        let text = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
        let policy = Policy::parse(text, PolicyKind::Key).unwrap();
        SharedPolicy { digest: [number; 32], text_bytes, policy }
    }

    #[test]
    fn what_does_not_fit_leaves_only_its_stamp() {
        let mut catalog = Catalog::default();
        catalog.put(key(1), STAMP, &outline(OUTLINE_BYTES_MAX, None));
        let huge = catalog.put_policy(policy(1, CATALOG_BYTES_MAX));
        catalog.put(key(2), STAMP, &outline(1, Some(huge)));
        assert_eq!(catalog.bytes, 0);
        catalog.bytes = CATALOG_BYTES_MAX;
        catalog.put(key(3), STAMP, &outline(1, None));
        for key in [1, 2, 3].map(key) {
            assert!(catalog.is_current(&key, &STAMP) && catalog.outline(&key, &STAMP).is_none());
        }
    }

    #[test]
    fn destroyed_keys_and_their_policies_free_their_memory() {
        let mut catalog = Catalog::default();
        for number in [1, 2, 3, 3] {
            let shared = catalog.put_policy(policy(1, 100));
            catalog.put(key(number), STAMP, &outline(1, Some(shared)));
        }
        catalog.remove_between(Some(key(1)), Some(key(3)));
        catalog.remove_unused_policies();
        let kept = [1, 2, 3].map(|number| catalog.outline(&key(number), &STAMP).is_some());
        assert_eq!((kept, catalog.policies.len()), ([true, false, true], 1));
        catalog.remove_between(None, None);
        catalog.remove_unused_policies();
        assert_eq!((catalog.bytes, catalog.policies.len()), (0, 0));
    }
}
