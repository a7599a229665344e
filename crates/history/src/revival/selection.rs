//! Which keys the operators want back.

use std::collections::BTreeMap;

use conclave_kms::journal::SavedKey;
use conclave_kms::{Account, KeyId};
use conclave_proto::record::{self, JournalEntry, JournalRecord};
use conclave_seal::{Keyring, SecretFree};
use conclave_store::{Kind, MemoryStore, RecordId, View, public};
use prost::Message;

use crate::error::{PlanError, UNREADABLE_KEYS};

/// The operators' choice.
#[derive(Clone, Debug)]
pub enum Selection {
    /// These keys.
    Keys(Vec<NamedKey>),
    /// All keys of the account with this name or these 12 digits, except the erased ones. Somebody may
    /// rely on the receipt of an erasure, so only the key's name undoes it.
    Account(String),
}

/// A key's id, or its ARN.
#[derive(Clone, Debug)]
pub struct NamedKey {
    /// The id.
    pub id: KeyId,
    /// The `DOMAIN:ACCOUNT` of an ARN.
    scope: Option<String>,
}

impl NamedKey {
    /// `None` for anything else, such as an alias.
    pub fn parse(text: &str) -> Option<Self> {
        let Some((prefix, id)) = text.rsplit_once(":key/") else {
            return KeyId::parse(text).map(Self::from);
        };
        let scope = prefix.splitn(4, ':').nth(3)?.to_owned();
        Some(Self { id: KeyId::parse(id)?, scope: Some(scope) })
    }

    /// Operators who are asked for the key of one team must not revive that of another.
    fn check_scope(&self, live: &MemoryStore, account: &str) -> Result<(), PlanError> {
        let domain = read_domain(live)?;
        let account = if account.is_empty() { &domain.account } else { account };
        match self.scope.as_ref().is_none_or(|it| *it == format!("{}:{account}", domain.name)) {
            true => Ok(()),
            false => Err(PlanError::OtherOwner {
                key: self.id.to_string(),
                account: account.to_owned(),
                domain: domain.name.clone(),
            }),
        }
    }
}

impl From<KeyId> for NamedKey {
    fn from(id: KeyId) -> Self {
        Self { id, scope: None }
    }
}

/// A [`Selection`] in terms of records.
pub(super) struct Wanted {
    account: Option<Account>,
    /// The keys that need a backup, each with the time of its destruction, if the domain knows of one.
    pub(super) keys: BTreeMap<RecordId, Option<u64>>,
    /// The erased keys among the named ones, or in the account, each with the time of its erasure.
    pub(super) erased: BTreeMap<RecordId, u64>,
}

impl Wanted {
    pub(super) fn read(
        selection: &Selection,
        live: &MemoryStore,
        keyring: &Keyring,
    ) -> Result<Self, PlanError> {
        let mut wanted = Self { account: None, keys: BTreeMap::new(), erased: BTreeMap::new() };
        match selection {
            Selection::Keys(keys) => {
                for named @ NamedKey { id, .. } in keys {
                    let tombstone = RecordId::new(Kind::Tombstone, *id.bytes());
                    let tombstone = read_record::<record::Tombstone>(live, keyring, tombstone)?;
                    tombstone.iter().try_for_each(|it| named.check_scope(live, &it.account))?;
                    let key = RecordId::new(Kind::Key, *id.bytes());
                    let erased = tombstone.as_ref().and_then(|it| it.erased.as_ref());
                    wanted.erased.extend(erased.map(|it| (key, it.time_ms)));
                    wanted.keys.insert(key, tombstone.map(|it| it.destroyed_ms));
                }
            }
            Selection::Account(name) => {
                let account = find_account(live, keyring, name)?;
                wanted.account = Some(account);
                wanted.add_keys_of(account, live, keyring)?;
            }
        }
        Ok(wanted)
    }

    pub(super) fn is_by_id(&self) -> bool {
        self.account.is_none()
    }

    /// Whether a key with this parent belongs to the selected account.
    pub(super) fn is_in_account(&self, parent: Option<RecordId>) -> bool {
        self.account.is_some_and(|it| parent.map_or(it.is_first(), |parent| parent == it.parent()))
    }

    /// The destroyed keys, and the disabled ones: an interrupted revival may have left those without
    /// their stored keys.
    fn add_keys_of(
        &mut self,
        account: Account,
        live: &MemoryStore,
        keyring: &Keyring,
    ) -> Result<(), PlanError> {
        for id in live.list(Kind::Tombstone, None, usize::MAX) {
            let tombstone = read_record::<record::Tombstone>(live, keyring, id)?;
            if let Some(tombstone) = tombstone.filter(|it| it.account == account.to_stored()) {
                let key = RecordId::new(Kind::Key, *id.id());
                match &tombstone.erased {
                    Some(erased) => _ = self.erased.insert(key, erased.time_ms),
                    None => _ = self.keys.insert(key, Some(tombstone.destroyed_ms)),
                }
            }
        }
        for id in live.list(Kind::Key, None, usize::MAX) {
            if self.is_in_account(live.parent(&id)) {
                let blob = public::read_bytes(live, id)?.unwrap_or_default();
                let records = vec![JournalRecord { id: id.to_bytes().to_vec(), blob }];
                let key = SavedKey::decrypt(&JournalEntry { records }, keyring);
                if key.map_err(|_| UNREADABLE_KEYS)?.is_disabled() {
                    self.keys.insert(id, None);
                }
            }
        }
        Ok(())
    }
}

fn read_domain(live: &MemoryStore) -> Result<record::Domain, PlanError> {
    let domain = public::read_bytes(live, RecordId::singleton(Kind::Domain))?.unwrap_or_default();
    record::Domain::decode(&*domain).map_err(|_| PlanError::NotInitialized("a readable name"))
}

fn find_account(live: &MemoryStore, keyring: &Keyring, name: &str) -> Result<Account, PlanError> {
    let mut stored = (read_domain(live)?.account == name).then(String::new);
    for id in live.list(Kind::Account, None, usize::MAX) {
        let account = read_record::<record::Account>(live, keyring, id)?.unwrap_or_default();
        // A later account can have the name of a removed one.
        let is_named = account.name == name && !(account.removed && stored.is_some());
        if !name.is_empty() && (account.id == name || is_named) {
            stored = Some(account.id);
        }
    }
    let account = stored.and_then(|stored| Account::from_stored(&stored).ok());
    account.ok_or_else(|| PlanError::NoAccount(name.to_owned()))
}

fn read_record<Record: SecretFree>(
    live: &MemoryStore,
    keyring: &Keyring,
    id: RecordId,
) -> Result<Option<Record>, PlanError> {
    let Some(blob) = public::read_bytes(live, id)? else { return Ok(None) };
    let plaintext = keyring.decrypt_record(&id, &blob).map_err(|_| UNREADABLE_KEYS)?;
    Record::from_plaintext(&plaintext).map(Some).map_err(|_| UNREADABLE_KEYS)
}
