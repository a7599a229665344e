//! Reads of the records that authorize a request: roles, settings, grants and approvals.

use std::sync::{Arc, LazyLock};

use conclave_crypto::sha256;
use conclave_policy::without_role_path;
use conclave_proto::Feature;
use conclave_store::limits::MAX_GUARDS_PER_TXN;
use conclave_store::{ChildSet, Kind, LastUse, RecordId, feature_level};

use super::{ACCESS_SETTINGS, Reads, grant_record_id, grant_set, key_record_id, misplaced};
use crate::engine::cache::CachedRecord;
use crate::engine::plan::DecideError;
use crate::model::access::{APPROVERS_MAX, Role, Settings, built_in_role};
use crate::model::account::{ACCOUNT_PREFIX_BYTES, Account};
use crate::model::grant::GrantId;
use crate::model::key_ref::KeyId;
use crate::model::records::{ApprovalRecord, GrantRecord, KeyPolicyRecord, KeyRecord};

/// The grants of one key for one grantee have ids with a common prefix of this length. A decision
/// therefore finds the caller's grants without an index.
const GRANTEE_PREFIX_BYTES: usize = 6;
/// The same for a key of a further account, after the account's prefix.
const FURTHER_GRANTEE_PREFIX_BYTES: usize = 3;
/// The page size of a search for grants.
const GRANTS_PER_PAGE: usize = 16;
/// The principal and the certificate of each approver, and the records of the operation itself.
const RESERVED_GUARDS: usize = 2 * (APPROVERS_MAX + 1) + 8;

impl Reads<'_> {
    /// The feature level of the domain. The guard keeps a decision under the old rules from
    /// committing after a raise.
    pub(crate) fn feature_level(&mut self) -> Result<u32, DecideError> {
        self.guard(feature_level::RECORD);
        Ok(feature_level::read(self.view)?)
    }

    /// Whether the domain has `feature`. Guards the level, like [`Self::feature_level`].
    pub(crate) fn has(&mut self, feature: Feature) -> Result<bool, DecideError> {
        Ok(feature.is_in(self.feature_level()?))
    }

    /// Whether a principal of this name has existed, and was deleted.
    pub(crate) fn unguarded_is_removed(&self, name: &str) -> Result<bool, DecideError> {
        let record = self.cached_principal_id(name);
        Ok(matches!(self.unguarded(record)?, Some((_, CachedRecord::Deleted))))
    }

    /// Whether the principal `name` was deleted, or has ended with its account.
    pub(crate) fn unguarded_has_ended(&self, name: &str) -> Result<bool, DecideError> {
        let accounts = self.unguarded_accounts()?;
        Ok(accounts.is_removed(accounts.account_of_name(name))
            || self.unguarded_is_removed(name)?)
    }

    /// Whether the caller's account has ever had a principal or a role of this name. `name` is NAME
    /// or role/NAME.
    pub(crate) fn is_taken(&mut self, name: &str) -> Result<bool, DecideError> {
        let record = match name.strip_prefix("role/") {
            Some(role) if built_in_role(role).is_some() => return Ok(true),
            Some(role) => self.role_record_id(role),
            None if self.unguarded_accounts()?.account_of_name(name) != self.account => {
                return Ok(false);
            }
            None => self.principal_record_id(name),
        };
        self.guard_if_room(record);
        Ok(self.view.digest(&record).is_some())
    }

    /// Guards one of many records, as long as the transaction has room to spare.
    fn guard_if_room(&mut self, record: RecordId) {
        if self.guards.len() + RESERVED_GUARDS < MAX_GUARDS_PER_TXN {
            self.guard(record);
        }
    }

    /// The level for a feature that is optional. A level never falls, so no guard is needed.
    pub(crate) fn unguarded_feature_level(&self) -> u32 {
        self.view.feature_level()
    }

    /// Whether a client hold is in force. An absent hold needs no guard: a hold begins only with
    /// the txn of a recovery, before which the recovered domain decides no request. An older node
    /// would also stop at a guard of this kind.
    pub(crate) fn are_clients_held(&mut self) -> bool {
        let record = RecordId::singleton(Kind::ClientHold);
        self.view.digest(&record).is_some() && self.guard(record).is_some()
    }

    /// Never adds the policy to the cache, since a scan would evict all other records.
    pub(crate) fn unguarded_key_policy(
        &self,
        record: RecordId,
    ) -> Result<Arc<KeyPolicyRecord>, DecideError> {
        match self.decrypt_and_decode(record)? {
            CachedRecord::KeyPolicy(policy) => Ok(policy),
            _ => Err(misplaced(record)),
        }
    }

    pub(crate) fn settings(&mut self) -> Result<Arc<Settings>, DecideError> {
        static DEFAULT: LazyLock<Arc<Settings>> = LazyLock::new(Arc::default);
        match self.read_cached(ACCESS_SETTINGS)? {
            None => Ok(Arc::clone(&DEFAULT)),
            Some(CachedRecord::Settings(settings)) => Ok(settings),
            Some(_) => Err(misplaced(ACCESS_SETTINGS)),
        }
    }

    /// A built-in role, or a stored role of the caller's account. `None` for a deleted role too.
    pub(crate) fn role(&mut self, name: &str) -> Result<Option<Arc<Role>>, DecideError> {
        self.role_in(self.account, name)
    }

    pub(crate) fn role_in(
        &mut self,
        account: Account,
        name: &str,
    ) -> Result<Option<Arc<Role>>, DecideError> {
        if let Some(role) = built_in_role(name) {
            return Ok(Some(Arc::clone(role)));
        }
        let record = self.cached_name_id_in(account, Kind::Role, name);
        self.guard(record);
        self.unguarded_role(record)
    }

    /// Like [`Self::role`], for a role of an approver or of a token's creator. Eleven approvers can
    /// hold more roles than a transaction has guards, so beyond some thirty guards none is added.
    pub(crate) fn role_of_other(
        &mut self,
        account: Account,
        name: &str,
    ) -> Result<Option<Arc<Role>>, DecideError> {
        if let Some(role) = built_in_role(name) {
            return Ok(Some(Arc::clone(role)));
        }
        let record = self.cached_name_id_in(account, Kind::Role, name);
        self.guard_if_room(record);
        self.unguarded_role(record)
    }

    pub(crate) fn unguarded_role(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<Role>>, DecideError> {
        match self.unguarded(record)? {
            None | Some((_, CachedRecord::Deleted)) => Ok(None),
            Some((_, CachedRecord::Role(role))) => Ok(Some(role)),
            Some(_) => Err(misplaced(record)),
        }
    }

    pub(crate) fn role_record_id(&self, name: &str) -> RecordId {
        self.name_id_in(self.account, Kind::Role, name)
    }

    pub(crate) fn approval(
        &mut self,
        record: RecordId,
    ) -> Result<Option<ApprovalRecord>, DecideError> {
        self.guard(record);
        self.unguarded_approval(record)
    }

    pub(crate) fn unguarded_approval(
        &self,
        record: RecordId,
    ) -> Result<Option<ApprovalRecord>, DecideError> {
        let Some(blob) = self.view.blob(&record)? else { return Ok(None) };
        let decoded = ApprovalRecord::decode(&self.keyring.decrypt_record(&record, &blob)?);
        decoded.map(Some).map_err(|source| DecideError::Record { record, source })
    }

    /// The first `limit` approval requests of a principal.
    pub(crate) fn approvals_of(&mut self, principal: &str, limit: usize) -> Vec<RecordId> {
        self.children(ChildSet::new(self.principal_record_id(principal), Kind::Approval), limit)
    }

    /// A digest over the versions of the settings and of all key policies and roles read so far.
    pub(crate) fn policies_digest(&self) -> [u8; 32] {
        let mut versions = Vec::new();
        for (record, guard) in &self.guards {
            if matches!(record.kind(), Kind::AccessSettings | Kind::KeyPolicy | Kind::Role) {
                versions.extend(record.to_bytes());
                versions.extend(guard.map_or([0; 16], |guard| guard.0));
            }
        }
        sha256(&[&versions])
    }

    /// Turns unique bytes into the id of a grant for `grantee`, an ARN.
    pub(crate) fn grant_id(&self, key: &KeyRecord, grantee: &str, mut unique: [u8; 16]) -> GrantId {
        let name = format!("{} {}", key.id, without_role_path(grantee));
        let prefix = self.name_id_in(key.account, Kind::Grant, &name);
        let length = match key.account {
            Account::First => GRANTEE_PREFIX_BYTES,
            Account::Further(_) => ACCOUNT_PREFIX_BYTES + FURTHER_GRANTEE_PREFIX_BYTES,
        };
        unique[..length].copy_from_slice(&prefix.id()[..length]);
        GrantId::new(unique)
    }

    /// The records that can be grants of `key` for `grantee`.
    pub(crate) fn unguarded_grants_for(&self, key: &KeyRecord, grantee: &str) -> Vec<RecordId> {
        let first = grant_record_id(self.grant_id(key, grantee, [0; 16]));
        let last = grant_record_id(self.grant_id(key, grantee, [0xff; 16]));
        let mut found = Vec::new();
        loop {
            let after = *found.last().unwrap_or(&first);
            let page = self.view.children(&grant_set(key.id), Some(&after), GRANTS_PER_PAGE);
            let before = found.len();
            found.extend(page.into_iter().filter(|record| *record <= last));
            if found.len() - before < GRANTS_PER_PAGE {
                return found;
            }
        }
    }

    /// Finds a grant of `key` for one of the `grantees`. Guards the grant, or else the absence of
    /// new grants.
    pub(crate) fn find_grant(
        &mut self,
        key: &KeyRecord,
        grantees: &[String],
        is_wanted: impl Fn(&GrantRecord) -> bool,
    ) -> Result<Option<GrantId>, DecideError> {
        for grantee in grantees {
            for record in self.unguarded_grants_for(key, grantee) {
                let Some((guard, CachedRecord::Grant(grant))) = self.unguarded(record)? else {
                    return Err(misplaced(record));
                };
                if grant.key == key.id
                    && without_role_path(&grant.grantee) == **grantee
                    && is_wanted(&grant)
                {
                    self.guards.insert(record, Some(guard));
                    return Ok(Some(grant.public_id()));
                }
            }
        }
        self.guard_members(grant_set(key.id));
        Ok(None)
    }

    /// Makes the transaction conflict if the key has a use after `last`.
    pub(crate) fn guard_last_use(&mut self, key: KeyId, last: Option<&LastUse>) {
        self.use_guards.insert(key_record_id(key), last.map(|last| last.audit_index));
    }
}
