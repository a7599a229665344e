//! CreateKey: creates a key, optionally with an alias and a key policy, and in a key store.

use conclave_audit::parameters::ALIAS;
use conclave_proto::record;

use super::first_version::FirstVersion;
use crate::model::key_ref::AliasName;
use crate::model::material::LazyMaterial;
use crate::model::records::{EditableKey, canary, new_version, stored_tags};
use crate::model::spec::Origin;
use crate::operations::access::unknown_names::Names;
use crate::operations::aliases::create_alias;
use crate::operations::key_stores::{ChosenObject, StoreChoice};
use crate::operations::metadata::{KeyProperties, api_tags, show_as_creating};
use crate::operations::policies::{annotate_default_policy, describe_policy, put_policy};
use crate::operations::prelude::*;
use crate::params::{Description, PolicyDocument, Tags};

#[derive(Debug)]
pub(crate) struct CreateKey {
    properties: KeyProperties,
    store: Option<StoreChoice>,
    material: FirstVersion,
    description: Description,
    tags: Tags,
    alias: Option<AliasName>,
    policy: Option<PolicyDocument>,
    bypass_lockout_check: bool,
}

impl CreateKey {
    pub(crate) fn parse(request: v1::CreateKeyRequest) -> Result<Self, Refusal> {
        let spec = match (request.key_spec.as_str(), request.customer_master_key_spec.as_str()) {
            ("", "") => KeySpec::SymmetricDefault,
            ("", old) => KeySpec::parse("customerMasterKeySpec", old)?,
            (new, "") => KeySpec::parse("keySpec", new)?,
            _ => return Err(Invalid::ConflictingSpecs.into()),
        };
        let usage = match request.key_usage.as_str() {
            "" if spec == KeySpec::SymmetricDefault => KeyUsage::EncryptDecrypt,
            "" => return Err(Invalid::NoKeyUsage.into()),
            usage => KeyUsage::parse("keyUsage", usage)?,
        };
        if !spec.usages().contains(&usage) {
            return Err(
                Invalid::IncompatibleUsage { usage: usage.name(), spec: spec.name() }.into()
            );
        }
        if spec == KeySpec::Sm2 {
            return Err(Refusal::unsupported("Key spec SM2"));
        }
        let origin = match request.origin.as_str() {
            "" => Origin::AwsKms,
            origin => Origin::parse("origin", origin)?,
        };
        let store = StoreChoice::parse(&request, origin, spec, usage)?;
        let alias = match request.alias.as_str() {
            "" => None,
            alias => Some(AliasName::parse(alias)?),
        };
        let policy = match request.policy {
            none if none.is_empty() => None,
            policy => Some(PolicyDocument::parse(policy)?),
        };
        Ok(Self {
            properties: KeyProperties { spec, usage, origin, multi_region: request.multi_region },
            store,
            material: FirstVersion::new(spec, usage),
            description: Description::parse(request.description)?,
            tags: Tags::parse_proto(request.tags)?,
            alias,
            policy,
            bypass_lockout_check: request.bypass_policy_lockout_safety_check,
        })
    }
}

impl Operation for CreateKey {
    fn action(&self) -> Action {
        Action::CreateKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("KeySpec", self.properties.spec.name());
        audit.put("KeyUsage", self.properties.usage.name());
        audit.put("Origin", self.properties.origin.name());
        if let Some(store) = &self.store {
            store.describe(audit);
        }
        audit.put_non_empty(ALIAS, self.alias.as_ref().map_or("", AliasName::as_str));
        audit.put_non_empty("Description", self.description.as_str());
        audit.put_all("Tag.", self.tags.pairs());
        if self.properties.multi_region {
            audit.put("MultiRegion", "true");
        }
        if !self.tags.pairs().is_empty() {
            audit.require_action(Action::TagResource.policy_name(), Target::Domain);
        }
        if let Some(alias) = &self.alias {
            audit.require_action(Action::CreateAlias.policy_name(), Target::Alias(alias.clone()));
        }
        if let Some(policy) = &self.policy {
            describe_policy(audit, policy, self.bypass_lockout_check);
        }
    }

    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        (self.properties.origin == Origin::AwsKms).then_some(&self.material.prepared)
    }
}

impl WriteOperation for CreateKey {
    /// The key id derives from the idempotency key, an HMAC of the caller's name and the request
    /// id. A retry may come after the store has forgotten the outcome of the first attempt. The
    /// retry then finds the key, or the tombstone of the destroyed key, and creates no second key.
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        if self.properties.multi_region && !txn.account().is_first() {
            return Err(Refusal::unsupported("A multi-region key outside the first account").into());
        }
        let KeyProperties { spec, usage, origin, multi_region } = self.properties;
        let chosen = self.store.as_ref().map(|store| store.choose(txn, spec)).transpose()?;
        let id = KeyId::new(txn.keyring.derived_key_id(&txn.idempotency_key()));
        let id = match &chosen {
            Some(chosen) => chosen.own_key_id.unwrap_or(id.into_key_store()),
            None if multi_region => id.into_multi_region(),
            None => id,
        };
        txn.add_key_resource(id);
        if txn.reads.key(id)?.is_some() || txn.reads.tombstone(id)?.is_some() {
            return Err(Refusal::KeyExists { arn: txn.domain.key_arn(id) }.into());
        }
        txn.check_key_quota()?;
        // No rule lists a key before its creation, so only a tag can pin a new key.
        if !self.tags.pairs().is_empty() {
            let (rules, regions) = (txn.reads.residency()?, txn.reads.allowed_regions()?);
            rules.check_new_key(id, self.tags.pairs(), &regions).map_err(Refusal::from)?;
        }
        if let Some(alias) = &self.alias {
            create_alias(txn, alias, id)?;
        }
        match &self.policy {
            Some(policy) => put_policy(txn, id, policy, self.bypass_lockout_check)?,
            None => annotate_default_policy(txn),
        }
        let external = origin == Origin::External;
        let mut key = EditableKey::new(record::Key {
            id: id.bytes().to_vec(),
            account: txn.account().to_stored(),
            description: self.description.as_str().to_owned(),
            tags: stored_tags(self.tags.pairs()),
            created_ms: txn.now_ms,
            spec: spec.to_proto() as i32,
            usage: usage.to_proto() as i32,
            external,
            multi_region,
            key_store: chosen.iter().map(|chosen| chosen.store.as_str()).collect(),
            has_own_object: origin == Origin::ExternalKeyStore,
            has_short_xks_key_id: chosen.as_ref().is_some_and(|chosen| chosen.has_short_name),
            ..Default::default()
        });
        let mut item_id = Vec::new();
        let (state, versions) = if external {
            (KeyState::PendingImport, 0)
        } else {
            let version = self.first_version(txn, id, chosen)?;
            item_id.clone_from(&version.id);
            key.push_version(version);
            (KeyState::Enabled, 1)
        };
        key.set_state(state);
        key.is_canary = self.is_canary();
        txn.put_new_key(id, &key)?;
        let outcome = WriteOutcome::for_key(txn.now_ms, KeySummary { id, state, versions });
        let warning = self.names(txn.domain).find_unknown(txn)?;
        Ok(WriteOutcome { item_id, warning, is_unsaved: key.awaits_journal(), ..outcome })
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let mut key = outcome.key.map(|key| {
            let material = outcome.item_id.as_slice().try_into().ok();
            v1::KeyMetadata {
                description: self.description.as_str().to_owned(),
                creation_date_ms: outcome.now_ms,
                aliases: self.alias.iter().map(|alias| alias.as_str().to_owned()).collect(),
                tags: api_tags(self.tags.pairs()),
                versions: key.versions,
                ..self.properties.metadata(domain, key.id, key.state, material)
            }
        });
        if let Some((store, key)) = self.store.as_ref().zip(key.as_mut()) {
            store.add_to(key);
        }
        key.iter_mut().filter(|_| outcome.is_unsaved).for_each(show_as_creating);
        let unknown_names = self.names(domain).unknown(outcome);
        Response::CreateKey(v1::CreateKeyResponse { key_metadata: key, unknown_names })
    }
}

impl CreateKey {
    fn first_version(
        &self,
        txn: &mut TxnBuilder<'_>,
        id: KeyId,
        chosen: Option<ChosenObject>,
    ) -> Result<record::BackingKey, Abort> {
        if let Some(public_key) = chosen.as_ref().and_then(|it| it.public_key.as_ref()) {
            return Ok(new_version(public_key, id, txn.now_ms, txn.reads.journal_mode()?));
        }
        let object = chosen.map(|chosen| chosen.object.to_stored());
        Ok(record::BackingKey { object, ..self.material.get(txn, id)? })
    }

    fn is_canary(&self) -> bool {
        let alias = self.alias.as_ref().map_or("", AliasName::as_str);
        self.properties.spec == KeySpec::SymmetricDefault
            && !self.properties.multi_region
            && self.store.is_none()
            && canary::is_canary(alias, self.description.as_str())
    }

    fn names(&self, domain: &DomainInfo) -> Names {
        Names::in_policy(self.policy.as_ref().map(PolicyDocument::policy), domain)
    }
}
