//! What a search needs to authorize, filter and sort a key. An outline has no key material.

use std::sync::Arc;

use conclave_policy::Policy;

use crate::model::access::KeyFacts;
use crate::model::aws_enum::AwsEnum;
use crate::model::key_ref::KeyId;
use crate::model::key_state::{CREATING, KeyState, UPDATING};
use crate::model::key_store::StoreOfKey;
use crate::model::records::{EditableKey, RecordError, tag_pairs};
use crate::model::replication::Replication;
use crate::model::spec::{KeySpec, KeyUsage, Origin};

/// The memory of an outline without labels, together with its place in the catalog.
const OUTLINE_BYTES: usize = 256;
/// The memory of a string, beyond its text.
const STRING_BYTES: usize = 32;

pub(crate) struct KeyOutline {
    pub(crate) id: KeyId,
    pub(crate) created_ms: u64,
    /// As in the key's metadata, while its store is connected.
    pub(crate) state: &'static str,
    /// Sorted, with the prefix `alias/`.
    pub(crate) aliases: Box<[String]>,
    /// Sorted by name.
    pub(crate) tags: Box<[(String, String)]>,
    /// `None` for the default policy.
    pub(crate) policy: Option<Arc<SharedPolicy>>,
    /// Whether the key's metadata has an expiry of imported material.
    pub(crate) has_expiring_material: bool,
    pub(crate) store: Option<Box<StoreOfKey>>,
    spec: KeySpec,
    usage: KeyUsage,
    external: bool,
    multi_region: bool,
    is_replica: bool,
}

/// A key policy, parsed once for all keys that have the same text.
pub(crate) struct SharedPolicy {
    /// SHA-256 of the text.
    pub(crate) digest: [u8; 32],
    pub(crate) text_bytes: usize,
    pub(crate) policy: Policy,
}

impl KeyOutline {
    pub(crate) fn new(
        id: KeyId,
        stored: &EditableKey,
        aliases: Vec<String>,
        policy: Option<Arc<SharedPolicy>>,
    ) -> Result<Self, RecordError> {
        let copies = stored.copies.as_ref();
        let state = match stored.key_state().ok_or(RecordError::State { found: stored.state })? {
            KeyState::Enabled if copies.is_some_and(|it| it.is_handing_over) => UPDATING,
            KeyState::Enabled if stored.backing_keys.last().is_some_and(|it| it.unsaved) => {
                CREATING
            }
            state => state.name(),
        };
        Ok(Self {
            id,
            created_ms: stored.created_ms,
            state,
            aliases: aliases.into(),
            tags: tag_pairs(stored.tags.clone()).into(),
            policy,
            has_expiring_material: stored.backing_keys.iter().any(|it| it.valid_to_ms.is_some()),
            spec: KeySpec::from_proto(stored.spec)
                .ok_or(RecordError::Spec { found: stored.spec })?,
            usage: KeyUsage::from_proto(stored.usage)
                .ok_or(RecordError::Usage { found: stored.usage })?,
            store: StoreOfKey::parse(stored)?.map(Box::new),
            external: stored.external,
            multi_region: stored.multi_region,
            is_replica: !copies.is_none_or(Replication::is_primary),
        })
    }

    /// The facts for an action that reads the key. No such action has a condition on the key's age
    /// or last use.
    pub(crate) fn facts<'a>(&'a self, account: &'a str) -> KeyFacts<'a> {
        KeyFacts {
            account,
            spec: self.spec.name(),
            usage: self.usage.name(),
            origin: Origin::of(self.external, self.store.as_deref()).name(),
            multi_region: self.multi_region,
            is_replica: self.is_replica,
            tags: &self.tags,
            aliases: &self.aliases,
            age_days: 0,
            days_since_use: None,
        }
    }

    /// An estimate of the memory, without the policy.
    pub(crate) fn bytes(&self) -> usize {
        let tags = self.tags.iter().flat_map(|(name, value)| [name, value]);
        let labels = self.aliases.iter().chain(tags).map(|text| STRING_BYTES + text.len());
        let store = self.store.as_ref().map_or(0, |_| size_of::<StoreOfKey>() + STRING_BYTES);
        OUTLINE_BYTES + labels.sum::<usize>() + store
    }
}

impl SharedPolicy {
    /// An estimate of the memory.
    pub(super) fn bytes(&self) -> usize {
        const PARSED_BYTES_PER_BYTE: usize = 8;
        PARSED_BYTES_PER_BYTE * self.text_bytes
    }
}
