//! Reads of the replicated records, for an operation that builds a transaction.
//!
//! The *view*, this node's copy of the records, may be stale. Every read therefore adds a *guard*
//! to the transaction: a condition that the replicas check when they apply the transaction. If a
//! guard fails, the transaction *conflicts*: it has no effect, and the server runs the operation
//! again. For example, an Encrypt conflicts if a DisableKey has committed since the key was read.
//!
//! A *child set* is all records of one kind under one parent, such as the aliases of a key. There
//! are four types of guards:
//!
//! - A record still has the same digest, or is still absent.
//! - A child set has neither gained nor lost a member.
//! - A child set is still below a quota.
//! - A key has had no further use.
//!
//! Methods named `unguarded_*` add no guard. Listings call these methods after a ReadIndex.
//!
//! The *keyring* holds the *domain keys*, which encrypt the records and are numbered by *epoch*.

mod access;
pub(crate) mod account_lookups;
mod accounts;
mod aliases;
mod certificates;
pub(crate) mod erasure;
pub(crate) mod identity;
pub(crate) mod journal;
pub(crate) mod key_stores;
mod links;
mod migrated_grants;
mod outlines;
mod owners;
mod removals;
mod residency;
mod services;
pub(crate) mod stored_keys;
mod transit;

pub use migrated_grants::migrated_grant_suffix;

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_crypto::{Entropy, Secret};
use conclave_proto::record;
use conclave_seal::keyring::rotation::{DomainKeyChange, DomainKeyEpochs, DomainKeyError};
use conclave_seal::{Keyring, SecretFree};
use conclave_store::{
    ChildSet, CounterId, GuardDigest, Kind, LastUse, RecordId, TimeMs, TxnBody, View,
};
use prost::DecodeError;

pub(crate) use self::accounts::{ACCOUNT_INDEX, CallerAccount};
pub(crate) use self::certificates::ISSUING_CA;
pub(crate) use self::links::LINKS_MAX;
pub(crate) use self::owners::RecordPage;
pub(crate) use self::services::SERVICES;
use super::cache::{Cache, CachedRecord};
use super::plan::DecideError;
use crate::model::account::Account;
use crate::model::grant::GrantId;
use crate::model::key_ref::KeyId;
use crate::model::records::{
    GrantRecord, KeyPolicyRecord, KeyRecord, PrincipalRecord, RecordError,
};

/// The expected digest of each record. `None`: the record must be absent.
pub(crate) type RecordGuards = BTreeMap<RecordId, Option<GuardDigest>>;
/// The expected digest of each child set. `None`: the set must be empty.
type ChildSetGuards = BTreeMap<ChildSet, Option<GuardDigest>>;
/// The quota of each child set. The set must have fewer members than the quota.
type CountLimits = BTreeMap<ChildSet, u32>;

/// The maximum number of aliases per key, as in AWS KMS.
pub const ALIASES_MAX: u32 = 50;
/// The maximum number of grants per key, as in AWS KMS.
pub const GRANTS_MAX: u32 = 50_000;

/// The parent of the first account's keys. The store counts the children of a record for quotas.
pub(crate) const DOMAIN: RecordId = RecordId::singleton(Kind::Domain);

pub(crate) const ACCESS_SETTINGS: RecordId = RecordId::singleton(Kind::AccessSettings);

/// Reads and decrypts records, and collects the guards of one transaction.
pub(crate) struct Reads<'a> {
    view: &'a dyn View,
    keyring: &'a Keyring,
    cache: &'a Cache,
    /// The 12 digits in the ids of all names that are unique in the domain.
    first_account: &'a str,
    /// The account in which names are looked up.
    pub(super) account: Account,
    guards: RecordGuards,
    child_set_guards: ChildSetGuards,
    count_limits: CountLimits,
    /// The audit index of the last use of each key. `None`: the key must be unused.
    use_guards: BTreeMap<RecordId, Option<u64>>,
    /// The first principal that was read, which is the caller.
    first_principal: Option<Arc<PrincipalRecord>>,
}

impl<'a> Reads<'a> {
    pub(crate) fn new(
        view: &'a dyn View,
        keyring: &'a Keyring,
        cache: &'a Cache,
        first_account: &'a str,
    ) -> Self {
        Self {
            view,
            keyring,
            cache,
            first_account,
            account: Account::First,
            guards: RecordGuards::default(),
            child_set_guards: ChildSetGuards::default(),
            count_limits: CountLimits::default(),
            use_guards: BTreeMap::new(),
            first_principal: None,
        }
    }

    /// A reader of the same view, whose guards belong to no transaction.
    pub(crate) fn unguarded_copy(&self) -> Self {
        Self {
            account: self.account,
            ..Self::new(self.view, self.keyring, self.cache, self.first_account)
        }
    }

    pub(crate) fn key(&mut self, id: KeyId) -> Result<Option<Arc<KeyRecord>>, DecideError> {
        let record = key_record_id(id);
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::Key(key)) if key.id == id => Ok(Some(key)),
            Some(_) => Err(misplaced(record)),
        }
    }

    /// A principal of the caller's account. To the caller, other accounts have none.
    pub(crate) fn principal(
        &mut self,
        name: &str,
    ) -> Result<Option<Arc<PrincipalRecord>>, DecideError> {
        Ok(self.any_principal(name)?.filter(|principal| principal.account == self.account))
    }

    /// A principal of any account.
    pub(crate) fn any_principal(
        &mut self,
        name: &str,
    ) -> Result<Option<Arc<PrincipalRecord>>, DecideError> {
        if let Some(first) = self.first_principal.as_ref().filter(|it| it.name == name) {
            return Ok(Some(Arc::clone(first)));
        }
        let record = self.cached_principal_id(name);
        match self.read_cached(record)? {
            None | Some(CachedRecord::Deleted) => Ok(None),
            Some(CachedRecord::Principal(principal)) if principal.name == name => {
                self.first_principal.get_or_insert_with(|| Arc::clone(&principal));
                Ok(Some(principal))
            }
            Some(_) => Err(misplaced(record)),
        }
    }

    /// Like [`Self::any_principal`], by the id of the record.
    pub(crate) fn principal_at(
        &mut self,
        record: RecordId,
    ) -> Result<Option<Arc<PrincipalRecord>>, DecideError> {
        self.guard(record);
        self.unguarded_principal(record)
    }

    /// Returns `None` if the key has the default policy.
    pub(crate) fn key_policy(
        &mut self,
        key: KeyId,
    ) -> Result<Option<Arc<KeyPolicyRecord>>, DecideError> {
        let record = key_policy_record_id(key);
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::KeyPolicy(policy)) => Ok(Some(policy)),
            Some(_) => Err(misplaced(record)),
        }
    }

    pub(crate) fn grant(&mut self, id: GrantId) -> Result<Option<Arc<GrantRecord>>, DecideError> {
        let record = grant_record_id(id);
        match self.read_cached(record)? {
            None => Ok(None),
            Some(CachedRecord::Grant(grant)) if grant.id == id => Ok(Some(grant)),
            Some(_) => Err(misplaced(record)),
        }
    }

    pub(crate) fn principal_record_id(&self, name: &str) -> RecordId {
        self.keyring.name_id(Kind::Principal, self.first_account, name)
    }

    /// Like [`Self::principal_record_id`], for a record that is read next.
    fn cached_principal_id(&self, name: &str) -> RecordId {
        let exists = |record: RecordId| self.view.digest(&record).is_some();
        self.keyring.cached_name_id(Kind::Principal, self.first_account, name, exists)
    }

    /// Guards a record without decoding. Returns the guard, or `None` if the record does not exist.
    pub(crate) fn guard(&mut self, record: RecordId) -> Option<GuardDigest> {
        let guard = self.view.guard(&record);
        self.guards.insert(record, guard);
        guard
    }

    /// The first `limit` members of a child set. The guard covers the membership of the whole set,
    /// but not the contents of the members.
    pub(crate) fn children(&mut self, set: ChildSet, limit: usize) -> Vec<RecordId> {
        self.guard_members(set);
        self.view.children(&set, None, limit)
    }

    /// The id of the key that the scheduled action `record` rotates, expires or destroys.
    pub(crate) fn scheduled_key(&mut self, record: RecordId) -> Result<Option<KeyId>, DecideError> {
        let stored: Option<record::ScheduledAction> = self.read_uncached(record)?;
        stored.map(|due| parse_key_id(record, &due.key_id)).transpose()
    }

    /// The time of a key's destruction, and the domain key in use then.
    pub(crate) fn tombstone(
        &mut self,
        key: KeyId,
    ) -> Result<Option<record::Tombstone>, DecideError> {
        let record = tombstone_record_id(key);
        let stored: Option<record::Tombstone> = self.read_uncached(record)?;
        match &stored {
            Some(tombstone) if parse_key_id(record, &tombstone.key_id)? != key => {
                Err(misplaced(record))
            }
            _ => Ok(stored),
        }
    }

    pub(crate) fn has_room_for_grant(&mut self, key: KeyId) -> bool {
        self.has_room(grant_set(key), GRANTS_MAX)
    }

    /// Whether a child set has fewer than `max` members.
    ///
    /// If the set has room, only the quota is guarded, so concurrent creates conflict only when
    /// they compete for the last place. If the set is full, the membership is guarded. A concurrent
    /// deletion then makes the refusal conflict, and the next run finds room.
    fn has_room(&mut self, set: ChildSet, max: u32) -> bool {
        let has_room = self.view.count(&set) < max;
        if has_room {
            self.count_limits.insert(set, max);
        } else {
            self.guard_members(set);
        }
        has_room
    }

    fn guard_members(&mut self, set: ChildSet) {
        self.child_set_guards.insert(set, self.view.set_digest(&set));
    }

    /// The last use of a key in the local view. A guard would conflict with every concurrent use.
    pub(crate) fn unguarded_last_use(&self, key: KeyId) -> Option<LastUse> {
        self.view.last_use(&key_record_id(key))
    }

    /// The log index of the local view.
    pub(crate) fn unguarded_applied(&self) -> conclave_store::LogIndex {
        self.view.applied()
    }

    /// A page of all records of a kind, and whether more follow.
    pub(crate) fn unguarded_page(
        &self,
        kind: Kind,
        after: Option<&RecordId>,
        limit: usize,
    ) -> (Vec<RecordId>, bool) {
        split_page(self.view.list(kind, after, limit + 1), limit)
    }

    pub(crate) fn unguarded_principal(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<PrincipalRecord>>, DecideError> {
        match self.unguarded(record)? {
            None | Some((_, CachedRecord::Deleted)) => Ok(None),
            Some((_, CachedRecord::Principal(principal))) => Ok(Some(principal)),
            Some(_) => Err(misplaced(record)),
        }
    }

    /// The epochs of all domain keys, except retired keys.
    pub(crate) fn domain_keys(&mut self) -> Result<Option<DomainKeyEpochs>, DecideError> {
        self.add_guards(&RecordGuards::from([self.keyring.domain_keys_guard()]))?;
        Ok(DomainKeyEpochs::read(self.view)?)
    }

    /// Up to `limit` grants of `key`, in order of grant id.
    pub(crate) fn unguarded_grants(
        &self,
        key: KeyId,
        after: Option<GrantId>,
        limit: usize,
    ) -> Vec<RecordId> {
        self.view.children(&grant_set(key), after.map(grant_record_id).as_ref(), limit)
    }

    /// Never adds the grant to the cache, since a long listing would evict all other records.
    pub(crate) fn unguarded_grant(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<GrantRecord>>, DecideError> {
        let Some(digest) = self.view.digest(&record) else { return Ok(None) };
        let decoded = match self.cache.get(&record, &digest) {
            Some(decoded) => decoded,
            None => self.decrypt_and_decode(record)?,
        };
        match decoded {
            CachedRecord::Grant(grant) => Ok(Some(grant)),
            _ => Err(misplaced(record)),
        }
    }

    /// The log index of the newest entry in the view.
    pub(crate) fn read_index(&self) -> u64 {
        self.view.applied().0
    }

    /// Creates a new domain key. Pass the guards of the returned change to [`Reads::add_guards`].
    pub(crate) fn rotate_domain_key(
        &self,
        now_ms: u64,
        entropy: &mut dyn Entropy,
    ) -> Result<DomainKeyChange, DomainKeyError> {
        self.keyring.rotate_domain_key(self.view, now_ms, entropy)
    }

    /// Adds guards for records read by the keyring. Fails if an earlier read saw a different digest
    /// for the same record.
    pub(crate) fn add_guards(&mut self, guards: &RecordGuards) -> Result<(), DecideError> {
        for (record, guard) in guards {
            let earlier = self.guards.insert(*record, *guard);
            if earlier.is_some_and(|earlier| earlier != *guard) {
                return Err(DecideError::InconsistentRead { record: *record });
            }
        }
        Ok(())
    }

    /// The uses that count against a limit. `authorize/limits.rs` adds the guard.
    pub(crate) fn unguarded_counted_uses(&self, counter: &CounterId, now_ms: u64) -> u32 {
        self.view.counted_uses(counter, now_ms)
    }

    /// The number of guards so far.
    pub(crate) fn guards_len(&self) -> usize {
        let Self { guards, child_set_guards, count_limits, use_guards, .. } = self;
        guards.len() + child_set_guards.len() + count_limits.len() + use_guards.len()
    }

    /// Puts all guards into `body`.
    pub(crate) fn add_to(self, body: TxnBody) -> TxnBody {
        TxnBody {
            guards: self.guards,
            unchanged_sets: self.child_set_guards,
            quotas: self.count_limits,
            unchanged_uses: self.use_guards,
            ..body
        }
    }

    /// Reads a record without the cache, for rarely needed kinds.
    fn read_uncached<M: SecretFree>(&mut self, record: RecordId) -> Result<Option<M>, DecideError> {
        self.guard(record);
        self.unguarded_message(record)
    }

    fn unguarded_message<M: SecretFree>(&self, record: RecordId) -> Result<Option<M>, DecideError> {
        self.unguarded_decoded(record, M::from_plaintext)
    }

    fn unguarded_decoded<M>(
        &self,
        record: RecordId,
        decode: impl FnOnce(&Secret) -> Result<M, DecodeError>,
    ) -> Result<Option<M>, DecideError> {
        let Some(blob) = self.view.blob(&record)? else { return Ok(None) };
        let plaintext = self.keyring.decrypt_record(&record, &blob)?;
        let unusable = |source| DecideError::Record { record, source };
        decode(&plaintext).map(Some).map_err(|error| unusable(error.into()))
    }

    fn read_cached(&mut self, record: RecordId) -> Result<Option<CachedRecord>, DecideError> {
        let found = self.unguarded(record)?;
        let (guard, decoded) = match found {
            None => (None, None),
            Some((guard, decoded)) => (Some(guard), Some(decoded)),
        };
        self.guards.insert(record, guard);
        Ok(decoded)
    }

    fn unguarded(
        &self,
        record: RecordId,
    ) -> Result<Option<(GuardDigest, CachedRecord)>, DecideError> {
        let Some(digest) = self.view.digest(&record) else { return Ok(None) };
        if let Some(decoded) = self.cache.get(&record, &digest) {
            return Ok(Some((digest.guard(), decoded)));
        }
        let decoded = self.decrypt_and_decode(record)?;
        self.cache.put(record, digest, decoded.clone());
        Ok(Some((digest.guard(), decoded)))
    }

    fn decrypt_and_decode(&self, record: RecordId) -> Result<CachedRecord, DecideError> {
        let Some(blob) = self.view.blob(&record)? else {
            return Err(DecideError::Vanished { record });
        };
        let plaintext = match record.kind().is_public() {
            true => Secret::copy_from(&blob),
            false => self.keyring.decrypt_record(&record, &blob)?,
        };
        let decoded = CachedRecord::decode(record.kind(), &plaintext);
        decoded.map_err(|source| DecideError::Record { record, source })
    }
}

pub(crate) fn key_record_id(id: KeyId) -> RecordId {
    RecordId::new(Kind::Key, *id.bytes())
}

pub(crate) fn tombstone_record_id(id: KeyId) -> RecordId {
    RecordId::new(Kind::Tombstone, *id.bytes())
}

fn parse_key_id(record: RecordId, bytes: &[u8]) -> Result<KeyId, DecideError> {
    bytes.try_into().map(KeyId::new).map_err(|_| misplaced(record))
}

/// The id of a key's scheduled action: the due time, then the first 8 bytes of the key id. The
/// records therefore sort by time. Two keys with the same due time are assumed to differ in these 8
/// bytes.
pub(crate) fn scheduled_action_record_id(at_ms: u64, id: KeyId) -> RecordId {
    let [a, b, c, d, e, f, g, h, ..] = *id.bytes();
    RecordId::scheduled(TimeMs(at_ms), [a, b, c, d, e, f, g, h])
}

pub(crate) fn key_policy_record_id(key: KeyId) -> RecordId {
    RecordId::new(Kind::KeyPolicy, *key.bytes())
}

pub(crate) fn grant_record_id(id: GrantId) -> RecordId {
    RecordId::new(Kind::Grant, *id.bytes())
}

fn grant_set(key: KeyId) -> ChildSet {
    ChildSet::new(key_record_id(key), Kind::Grant)
}

/// Cuts a page to `limit` records. The caller reads `limit + 1` records, to learn whether more
/// follow.
fn split_page(mut page: Vec<RecordId>, limit: usize) -> (Vec<RecordId>, bool) {
    let truncated = page.len() > limit;
    page.truncate(limit);
    (page, truncated)
}

/// The error for a record whose contents do not match the record's id.
fn misplaced(record: RecordId) -> DecideError {
    DecideError::Record { record, source: RecordError::Misplaced }
}
