//! Copies the clients' records into the new domain, each with an audit entry.
//!
//! Keys, policies and scheduled actions keep their ids and their bytes. The record ids of
//! aliases, principals and grants depend on the domain's index key, and so are derived again.

#![expect(clippy::disallowed_methods, reason = "converts decrypted records of format 1")]

use std::collections::BTreeMap;

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::{ALIAS_NAME, TARGET_KEY_ID};
use conclave_crypto::{Secret, sha256};
use conclave_kms::{DomainInfo, KeyId, check_record, migrated_grant_suffix};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::record::{self, KeyState, KeyUsage};
use conclave_store::{Kind, RecordId};
use prost::Message;
use zeroize::Zeroize;

use super::review::{
    DueAction, MigratedGrant, MigratedPrincipal, PolicyReview, Review, find_losses,
};
use super::writer::{DomainWriter, Event};
use crate::error::MigrateError;
use crate::old::UnlockedDisk;
use crate::old::state::Record;

/// The old domain's members, dealings and own keys, which the new domain replaces.
const REPLACED_KINDS: [u8; 13] = [1, 2, 3, 4, 5, 6, 7, 8, 32, 33, 34, 35, 36];
/// The bytes of a grant id that depend only on the key and the grantee.
const GRANTEE_PREFIX_BYTES: usize = 6;

/// A principal of format 1, with numbered roles.
#[derive(Message)]
struct OldPrincipal {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int32, repeated, tag = "2")]
    roles: Vec<i32>,
    #[prost(uint64, tag = "3")]
    created_ms: u64,
}

enum CopyError {
    /// Why the old record is unusable.
    Record(String),
    Writer(MigrateError),
}

impl<E: std::error::Error> From<E> for CopyError {
    fn from(error: E) -> Self {
        Self::Record(error.to_string())
    }
}

struct Copier<'a> {
    writer: &'a mut DomainWriter,
    domain: DomainInfo,
    now_ms: u64,
    /// The replacements that no key has taken yet.
    new_policies: BTreeMap<KeyId, String>,
    refused_policies: Vec<(String, String)>,
    usages: BTreeMap<KeyId, KeyUsage>,
    review: Review,
}

/// Records come in the order of their kinds, so keys and principals precede policies.
pub(super) fn copy_all(
    old: &UnlockedDisk,
    writer: &mut DomainWriter,
    new_policies: BTreeMap<KeyId, String>,
) -> Result<Review, MigrateError> {
    let record::Domain { name, account, .. } = old.summary().domain.clone();
    let mut copier = Copier {
        now_ms: writer.state.time().0,
        writer,
        domain: DomainInfo { name, account },
        new_policies,
        refused_policies: Vec::new(),
        usages: BTreeMap::new(),
        review: Review::default(),
    };
    for (id, record) in &old.state().records {
        if REPLACED_KINDS.contains(&id[0]) {
            continue;
        }
        let plaintext = old.keyring.decrypt_record(id, &record.blob).map_err(CopyError::Record);
        let copied = plaintext.and_then(|it| copier.copy(RecordId::parse(id)?, record, &it));
        copied.map_err(|error| match error {
            CopyError::Record(cause) => MigrateError::Record { record: hex::encode(id), cause },
            CopyError::Writer(error) => error,
        })?;
    }
    if let Some(key) = copier.new_policies.keys().next() {
        return Err(MigrateError::NoSuchPolicy(key.to_string()));
    }
    if !copier.refused_policies.is_empty() {
        return Err(MigrateError::Policies(copier.refused_policies));
    }
    copier.review.principals.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(copier.review)
}

impl Copier<'_> {
    fn copy(&mut self, id: RecordId, old: &Record, plaintext: &Secret) -> Result<(), CopyError> {
        let bytes = plaintext.expose();
        match id.kind() {
            Kind::Key => {
                let event = self.describe_key(plaintext)?;
                self.commit(event, (id, Some(RecordId::singleton(Kind::Domain))), plaintext)?;
                if let Some(used) = &old.last_use {
                    self.writer.set_last_use(id, used);
                }
                Ok(())
            }
            Kind::Alias => self.copy_alias(plaintext),
            Kind::Principal => self.copy_principal(OldPrincipal::decode(bytes)?),
            Kind::KeyPolicy => self.copy_policy(id, record::KeyPolicy::decode(bytes)?.policy),
            Kind::Grant => self.copy_grant(record::Grant::decode(bytes)?),
            Kind::ScheduledAction => {
                let key = key_id(&record::ScheduledAction::decode(bytes)?.key_id)?;
                let event = Event::new(
                    AuditAction::MigrateScheduledAction.name(),
                    self.domain.key_arn(key),
                );
                let due_ms = id.due_at().map_or(0, |at| at.0);
                self.commit(event.with("DueMs", due_ms), (id, None), plaintext)
            }
            Kind::Tombstone => {
                // No domain key of the new domain has ever encrypted the destroyed material.
                let tombstone =
                    record::Tombstone { domain_key: 0, ..record::Tombstone::decode(bytes)? };
                let arn = self.domain.key_arn(key_id(&tombstone.key_id)?);
                let event = Event::new(AuditAction::MigrateTombstone.name(), arn);
                let event = event.with("DestroyedMs", tombstone.destroyed_ms);
                self.review.tombstones += 1;
                self.commit(event, (id, None), &encode(&tombstone))
            }
            kind => Err(CopyError::Record(format!("format 1 has no records of kind {kind:?}"))),
        }
    }

    fn describe_key(&mut self, plaintext: &Secret) -> Result<Event, CopyError> {
        let mut key = record::Key::decode(plaintext.expose())?;
        let mut expiries = Vec::new();
        for version in key.backing_keys.iter_mut().chain(&mut key.pending) {
            expiries.extend(version.valid_to_ms.filter(|_| !version.material.is_empty()));
            version.material.zeroize();
        }
        let (id, state) = (key_id(&key.id)?, key.state());
        let rotation = key.rotation.filter(|_| state == KeyState::Enabled);
        for (action, due_ms) in [
            ("deletion", (state == KeyState::PendingDeletion).then_some(key.deletion_ms)),
            ("expiry", expiries.into_iter().min()),
            ("rotation", rotation.map(|rotation| rotation.next_ms)),
        ] {
            if let Some(due_ms) = due_ms.filter(|due_ms| *due_ms <= self.now_ms) {
                self.review.overdue.push(DueAction { key: id.to_string(), action, due_ms });
            }
        }
        self.review.keys += 1;
        self.review.key_versions += key.backing_keys.len();
        self.review.multi_region_keys.extend(key.multi_region.then(|| id.to_string()));
        self.usages.insert(id, key.usage());
        let mut event = Event::new(AuditAction::MigrateKey.name(), self.domain.key_arn(id))
            .with("Versions", key.backing_keys.len())
            .with("CreatedMs", key.created_ms);
        event
            .parameters
            .extend(key.tags.into_iter().map(|it| (format!("Tag.{}", it.key), it.value)));
        Ok(event)
    }

    fn copy_alias(&mut self, plaintext: &Secret) -> Result<(), CopyError> {
        let alias = record::Alias::decode(plaintext.expose())?;
        let (key, id) = (key_id(&alias.key_id)?, self.name_id(Kind::Alias, &alias.name));
        let arn = self.domain.key_arn(key);
        let event = Event::new(AuditAction::MigrateAlias.name(), arn.clone());
        let event = event.with(ALIAS_NAME, &alias.name).with(TARGET_KEY_ID, arn);
        self.review.aliases.entry(key.to_string()).or_default().push(alias.name);
        self.commit(event, (id, Some(key_record(key))), plaintext)
    }

    fn copy_principal(&mut self, old: OldPrincipal) -> Result<(), CopyError> {
        let mut roles = Vec::new();
        for role in old.roles {
            let names: &[&str] = match role {
                1 => &["operator"],
                // Imports have a role of their own now.
                2 => &["key-administrator", "key-importer"],
                3 => &["key-user"],
                4 => &["auditor"],
                _ => return Err(CopyError::Record(format!("the role {role} is unknown"))),
            };
            roles.extend(names.iter().map(|name| (*name).to_owned()));
        }
        roles.sort();
        let (name, created_ms) = (old.name, old.created_ms);
        let principal = record::Principal { name, roles, created_ms, ..Default::default() };
        let event = Event::new(
            AuditAction::MigratePrincipal.name(),
            self.domain.principal_arn(&principal.name),
        );
        let event = event.with("Roles", principal.roles.join(","));
        let id = self.name_id(Kind::Principal, &principal.name);
        self.commit(event, (id, None), &encode(&principal))?;
        let record::Principal { name, roles, .. } = principal;
        self.review.principals.push(MigratedPrincipal { name, roles });
        Ok(())
    }

    fn copy_policy(&mut self, id: RecordId, stored: String) -> Result<(), CopyError> {
        let key = KeyId::new(*id.id());
        let mut event = Event::new(AuditAction::MigrateKeyPolicy.name(), self.domain.key_arn(key));
        let replacement = self.new_policies.remove(&key);
        let is_replaced = replacement.is_some();
        if is_replaced {
            event.annotations.add_replaced_policy(None, &stored);
        }
        let text = replacement.unwrap_or(stored);
        let policy = Policy::parse(&text, PolicyKind::Key)
            .and_then(|policy| policy.check_account(&self.domain.account).map(|()| policy));
        let policy = match policy {
            Ok(policy) => policy,
            Err(error) => {
                self.refused_policies.push((key.to_string(), format!("{error}\n{text}")));
                return Ok(());
            }
        };
        let usage = self.usages.get(&key).copied().unwrap_or_default();
        let mut losses = find_losses(&self.domain, (key, usage), &policy, &self.review.principals);
        losses.sort_by(|a, b| a.principal.cmp(&b.principal));
        event.annotations.add_policy(&text);
        let event = event.with("PolicySha256", hex_sha256(text.as_bytes()));
        let plaintext = encode(&record::KeyPolicy { policy: text.clone() });
        self.review.policies.push(PolicyReview { key: key.to_string(), text, is_replaced, losses });
        self.commit(event, (id, Some(key_record(key))), &plaintext)
    }

    /// Clients go on using the old id. The record gets an id by which a request finds the grant
    /// among the grants of its grantee.
    fn copy_grant(&mut self, old: record::Grant) -> Result<(), CopyError> {
        let key = key_id(&old.key_id)?;
        let suffix = migrated_grant_suffix(old.id.as_slice().try_into()?);
        let mut id = *self.name_id(Kind::Grant, &format!("{key} {}", old.grantee)).id();
        id[GRANTEE_PREFIX_BYTES..].copy_from_slice(&suffix);
        let grant = MigratedGrant {
            key: key.to_string(),
            id: hex::encode(&old.id),
            grantee: old.grantee.clone(),
            operations: old.operations.clone(),
        };
        let event = Event::new(AuditAction::MigrateGrant.name(), self.domain.key_arn(key))
            .with("GrantId", &grant.id)
            .with("GranteePrincipal", &grant.grantee)
            .with("Operations", grant.operations.join(","));
        self.review.grants.push(grant);
        let plaintext =
            encode(&record::Grant { id: id.to_vec(), former_id: old.id.clone(), ..old });
        self.commit(event, (RecordId::new(Kind::Grant, id), Some(key_record(key))), &plaintext)
    }

    /// Writes a record under its parent, if a node can read the record.
    fn commit(
        &mut self,
        event: Event,
        (id, parent): (RecordId, Option<RecordId>),
        plaintext: &Secret,
    ) -> Result<(), CopyError> {
        check_record(id.kind(), plaintext)?;
        let mut write = self.writer.put(id, plaintext.expose());
        if let Some(parent) = parent {
            write = write.under(parent);
        }
        self.writer.commit(event, vec![write]).map_err(CopyError::Writer)
    }

    fn name_id(&self, kind: Kind, name: &str) -> RecordId {
        self.writer.keyring.name_id(kind, &self.domain.account, name)
    }
}

fn key_id(bytes: &[u8]) -> Result<KeyId, CopyError> {
    Ok(KeyId::new(bytes.try_into()?))
}

fn key_record(key: KeyId) -> RecordId {
    RecordId::new(Kind::Key, *key.bytes())
}

fn encode(message: &impl Message) -> Secret {
    Secret::from_vec(message.encode_to_vec())
}

fn hex_sha256(bytes: &[u8]) -> String {
    hex::encode(sha256(&[bytes]))
}
