//! The steps of a plan that create and change keys. A key's policy changes after the key's other
//! properties, because the new policy may forbid those changes.

use std::{
    collections::{BTreeMap, BTreeSet, hash_map::Entry},
    sync::Arc,
};

use conclave_kms::{KeyId, access::default_key_policy};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::v1;
use uuid::Uuid;

use super::{Plan, description_text, invalid, missing_from, tags_text};
use crate::{
    access::{
        manifest::{InvalidPlan, KeyTable, Manifest},
        model::Key,
        step::Call,
    },
    copies::Copies,
    key_stores::origin_in_store,
    text::canonical,
};

impl Plan {
    pub(super) fn put_key(
        &mut self,
        alias: &str,
        table: &KeyTable,
        manifest: &Manifest,
    ) -> Result<(), InvalidPlan> {
        let subject = &format!("key {alias}");
        let new = self.new_key(alias, table).map_err(|reason| invalid(subject, reason))?;
        if let Some(id) = &table.replica_of {
            self.name_replica(subject, alias, id)?;
        }
        let old = match self.model.key(alias) {
            Some(old) => old.clone(),
            None => self.create_key(subject, table, new.clone())?,
        };
        check_change(&old, &new.metadata, table, manifest)
            .map_err(|reason| invalid(subject, reason))?;
        let (arn, key_id) = (&old.metadata.arn, || old.metadata.arn.clone());
        if old.metadata.description != table.description {
            let request = v1::UpdateKeyDescriptionRequest {
                key_id: key_id(),
                description: table.description.clone(),
            };
            self.push(
                subject,
                arn,
                Call::UpdateKeyDescription(request),
                &old.metadata.description,
                &table.description,
            )?;
        }
        let primary = Copies::of(&old.metadata).filter(|it| it.is_replica()).map(Copies::primary);
        if let Some(primary) = primary.filter(|_| changes_rotation(&old, table)) {
            self.warn_of_drift(format!(
                "{subject}: rotation_days differs, and only the primary in {primary} can change the rotation"
            ));
        } else if changes_rotation(&old, table) {
            let call = match table.rotation_days {
                None => {
                    Call::DisableKeyRotation(v1::DisableKeyRotationRequest { key_id: key_id() })
                }
                days => Call::EnableKeyRotation(v1::EnableKeyRotationRequest {
                    key_id: key_id(),
                    rotation_period_in_days: days,
                }),
            };
            let text = |days: Option<i32>| {
                days.map(|days| format!("every {days} days")).unwrap_or_default()
            };
            self.push(subject, arn, call, &text(old.rotation_days), &text(table.rotation_days))?;
        }
        for alias in table.aliases.iter().filter(|alias| !old.metadata.aliases.contains(alias)) {
            self.point_alias(subject, alias, arn)?;
        }
        self.put_tags(subject, &old.metadata, &table.tags)?;
        if old.policy_text == new.policy_text {
            return Ok(());
        }
        let (old_policy, new_policy) = (canonical(&old.policy_text), canonical(&new.policy_text));
        if old_policy != new_policy {
            for v1::GrantListEntry { grantee_principal, operations, issuer, .. } in &old.grants {
                let operations = operations.join(", ");
                self.warnings.push(format!("{subject}: a grant from {issuer} still allows {operations} to {grantee_principal}"));
            }
            let request = v1::PutKeyPolicyRequest {
                key_id: key_id(),
                policy: new.policy_text,
                ..Default::default()
            };
            self.push(subject, arn, Call::PutKeyPolicy(request), &old_policy, &new_policy)?;
            self.key_mut(arn).policy = new.policy;
        }
        Ok(())
    }

    /// Gives the identifying alias to the replica `id`. Only the primary's domain creates a replica.
    fn name_replica(&mut self, subject: &str, alias: &str, id: &str) -> Result<(), InvalidPlan> {
        let Some(arn) = self.model.key(id).map(|key| key.metadata.arn.clone()) else {
            let reason = format!(
                "this domain has no copy of {id}; first replicate the key in the primary's domain"
            );
            return Err(invalid(subject, reason));
        };
        match self.model.key(alias).map(|key| key.metadata.key_id.clone()) {
            None => self.point_alias(subject, alias, &arn),
            Some(found) if found == id => Ok(()),
            Some(found) => Err(invalid(
                subject,
                format!("the alias names the key {found}, not {id}; use a new alias for a new key"),
            )),
        }
    }

    /// The key as CreateKey would create the key, with a made-up id.
    fn new_key(&mut self, alias: &str, table: &KeyTable) -> Result<Key, String> {
        let domain = &self.model.domain;
        let policy_text =
            table.policy_text.as_deref().map_or_else(|| default_key_policy(domain), str::to_owned);
        let policy = match self.key_policies.entry(table.policy_text.clone()) {
            Entry::Occupied(known) => Arc::clone(known.get()),
            Entry::Vacant(unknown) => {
                let policy = Policy::parse(&policy_text, PolicyKind::Key)
                    .and_then(|policy| self.model.check_accounts(&policy).map(|()| policy))
                    .map_err(|error| error.to_string())?;
                Arc::clone(unknown.insert(Arc::new(policy)))
            }
        };
        let id = made_up_id(self.id_base, self.model.keys.len(), table.multi_region);
        let origin = table.hsm.as_ref().map(|_| origin_in_store(table.hsm_key.is_some()));
        let metadata = v1::KeyMetadata {
            arn: domain.key_arn(id),
            multi_region: table.multi_region,
            key_spec: table.spec.as_deref().unwrap_or("SYMMETRIC_DEFAULT").to_owned(),
            key_usage: table.usage.as_deref().unwrap_or("ENCRYPT_DECRYPT").to_owned(),
            key_state: "Enabled".to_owned(),
            origin: origin.unwrap_or("AWS_KMS").to_owned(),
            key_store: table.hsm.clone().unwrap_or_default(),
            xks_key_configuration: table.hsm_key.clone().map(|id| v1::XksKeyConfiguration { id }),
            creation_date_ms: self.model.now_ms,
            description: table.description.clone(),
            tags: to_tags(&table.tags),
            aliases: vec![alias.to_owned()],
            ..Default::default()
        };
        Ok(Key {
            metadata,
            policy_text,
            policy,
            grants: Vec::new(),
            knows_grants: true,
            rotation_days: None,
        })
    }

    fn create_key(
        &mut self,
        subject: &str,
        table: &KeyTable,
        key: Key,
    ) -> Result<Key, InvalidPlan> {
        let v1::KeyMetadata { arn, key_spec, key_usage, description, tags, aliases, .. } =
            key.metadata.clone();
        let policy = table.policy_text.as_deref().unwrap_or_default().to_owned();
        let text = [
            format!("{key_spec} {key_usage}\n"),
            if table.multi_region { "multi-region\n" } else { "" }.to_owned(),
            table.hsm.iter().map(|_| describe_store(&key.metadata) + "\n").collect(),
            description_text(&description),
            tags_text(&table.tags),
            canonical(&policy),
        ];
        let alias = aliases.concat();
        let request = v1::CreateKeyRequest {
            alias,
            key_spec,
            key_usage,
            description,
            tags,
            policy,
            multi_region: table.multi_region,
            origin: table.hsm.iter().map(|_| key.metadata.origin.as_str()).collect(),
            custom_key_store_id: key.metadata.key_store.clone(),
            xks_key_id: table.hsm_key.clone().unwrap_or_default(),
            ..Default::default()
        };
        self.push(subject, "*", Call::CreateKey(request), "", &text.concat())?;
        // `apply` replaces this ARN in the later steps.
        self.steps.last_mut().expect("just pushed").1.resource.clone_from(&arn);
        self.model.keys.insert(arn, key.clone());
        Ok(key)
    }

    fn point_alias(&mut self, subject: &str, alias: &str, arn: &str) -> Result<(), InvalidPlan> {
        let (alias_name, target_key_id) = (alias.to_owned(), arn.to_owned());
        match self.model.key(alias).map(|key| key.metadata.arn.clone()) {
            None => {
                let call = Call::CreateAlias(v1::CreateAliasRequest { alias_name, target_key_id });
                self.push(subject, arn, call, "", alias)?;
            }
            Some(old) => {
                let call = Call::UpdateAlias(v1::UpdateAliasRequest { alias_name, target_key_id });
                self.push(subject, arn, call, &format!("{alias} of {old}"), alias)?;
                self.model.keys.remove_alias(&old, alias);
            }
        }
        self.model.keys.add_alias(arn, alias);
        Ok(())
    }

    fn put_tags(
        &mut self,
        subject: &str,
        key: &v1::KeyMetadata,
        new: &BTreeMap<String, String>,
    ) -> Result<(), InvalidPlan> {
        let old: BTreeMap<_, _> =
            key.tags.iter().map(|tag| (tag.tag_key.clone(), tag.tag_value.clone())).collect();
        let mut merged = old.clone();
        merged.extend(new.clone());
        if merged != old {
            let mut tags = to_tags(new);
            tags.retain(|tag| !key.tags.contains(tag));
            let call = Call::TagResource(v1::TagResourceRequest { key_id: key.arn.clone(), tags });
            self.push(subject, &key.arn, call, &tags_text(&old), &tags_text(&merged))?;
            self.key_mut(&key.arn).metadata.tags = to_tags(&merged);
        }
        if merged != *new {
            let request = v1::UntagResourceRequest {
                key_id: key.arn.clone(),
                tag_keys: missing_from(new, &old),
            };
            self.push(
                subject,
                &key.arn,
                Call::UntagResource(request),
                &tags_text(&merged),
                &tags_text(new),
            )?;
            self.key_mut(&key.arn).metadata.tags = to_tags(new);
        }
        Ok(())
    }

    pub(super) fn prune_aliases(&mut self, manifest: &Manifest) -> Result<(), InvalidPlan> {
        let listed: BTreeSet<&String> = manifest.aliases().collect();
        for name in manifest.keys.keys() {
            let key = self
                .model
                .key(name)
                .expect("`put_key` has found or added the key")
                .metadata
                .clone();
            for alias in key.aliases.iter().filter(|alias| !listed.contains(alias)) {
                let call = Call::DeleteAlias(v1::DeleteAliasRequest { alias_name: alias.clone() });
                self.push(&format!("key {name}"), &key.arn, call, alias, "")?;
                self.model.keys.remove_alias(&key.arn, alias);
            }
        }
        Ok(())
    }

    fn key_mut(&mut self, arn: &str) -> &mut Key {
        self.model.keys.get_mut(arn).expect("the ARN comes from the model")
    }
}

/// Checks that an existing key can get the properties in `table`.
fn check_change(
    old: &Key,
    new: &v1::KeyMetadata,
    table: &KeyTable,
    manifest: &Manifest,
) -> Result<(), String> {
    let v1::KeyMetadata { key_spec, key_usage, key_state, origin, aliases, .. } = &old.metadata;
    if (key_spec, key_usage) != (&new.key_spec, &new.key_usage) {
        return Err(format!(
            "the key is {key_spec} for {key_usage} and cannot change; use a new alias for a new key"
        ));
    }
    let has_same_store =
        old.metadata.key_store == new.key_store && own_object(&old.metadata) == own_object(new);
    if !has_same_store {
        return Err(format!(
            "the key is {} and cannot change; correct `hsm` and `hsm_key`, or use a new alias for a new key",
            describe_store(&old.metadata)
        ));
    }
    if table.multi_region && !old.metadata.multi_region {
        return Err(
            "the key is a single-region key and cannot change; use a new alias for a new key"
                .to_owned(),
        );
    }
    // Files for 0.4 had to omit the flag for a key from Vault, so both values fit such a key.
    if table.imported != (origin == "EXTERNAL") && old.metadata.transit.is_none() {
        return Err(format!(
            "the origin is {origin}; set `imported = true` only for an existing key with imported material that you trust"
        ));
    }
    if aliases.iter().filter(|alias| manifest.keys.contains_key(*alias)).count() > 1 {
        return Err(format!("{} name the same key; describe the key once", aliases.join(" and ")));
    }
    if key_state == "PendingDeletion" || key_state == "PendingReplicaDeletion" {
        return Err(
            "the key is pending deletion; remove the key from the files, or cancel the deletion"
                .to_owned(),
        );
    }
    // A rotation needs no key store.
    let is_enabled = key_state == "Enabled" || key_state == "Unavailable";
    let can_rotate = key_spec == "SYMMETRIC_DEFAULT" && origin != "EXTERNAL" && is_enabled;
    let is_replica = Copies::of(&old.metadata).is_some_and(Copies::is_replica);
    if changes_rotation(old, table) && !is_replica && !can_rotate {
        return Err(
            "only an enabled, generated SYMMETRIC_DEFAULT key can change rotation_days".to_owned()
        );
    }
    Ok(())
}

/// The name of the key's own object, which its creator may have given with or without the store.
fn own_object(key: &v1::KeyMetadata) -> Option<&str> {
    let id = &key.xks_key_configuration.as_ref()?.id;
    Some(id.split_once('.').map_or(id.as_str(), |(_, name)| name))
}

fn describe_store(key: &v1::KeyMetadata) -> String {
    match (key.key_store.as_str(), &key.xks_key_configuration) {
        ("", _) => "in no key store".to_owned(),
        (store, None) => format!("in the key store {store}, with its default secret"),
        (store, Some(object)) => format!("in the key store {store}, with the object {}", object.id),
    }
}

/// A table with `replica_of` leaves the rotation alone, also after a promotion.
fn changes_rotation(old: &Key, table: &KeyTable) -> bool {
    table.replica_of.is_none() && old.rotation_days != table.rotation_days
}

/// An id of the right kind, because a policy can match the prefix of a multi-region key.
///
/// The ids ascend with `number`, so that each pass over the new keys reads the model in order.
/// With random ids, most lookups in a large plan would miss the processor's cache.
fn made_up_id(base: Uuid, number: usize, is_multi_region: bool) -> KeyId {
    let mut bytes = base.into_bytes();
    bytes[12..].copy_from_slice(&(number as u32).to_be_bytes());
    // The id of a multi-region key is a UUID of the custom version.
    let custom = uuid::Builder::from_custom_bytes(bytes).into_uuid().into_bytes();
    KeyId::new(if is_multi_region { custom } else { bytes })
}

fn to_tags(tags: &BTreeMap<String, String>) -> Vec<v1::Tag> {
    tags.clone().into_iter().map(|(tag_key, tag_value)| v1::Tag { tag_key, tag_value }).collect()
}
