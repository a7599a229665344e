//! Builds the transaction (txn) of a request. Every request has a txn, if only for the audit entry.
//!
//! `decide` creates a [`TxnBuilder`], passes the builder to the operation's `perform`, and calls
//! `finish`. Nothing takes effect until the server commits the txn through Raft. A txn holds:
//!
//! - *Guards*: conditions that the records read are unchanged. `reads` collects the guards. If a
//!   guard fails, the txn has no effect, and the server decides the request again.
//! - Writes of records. The *keyring* encrypts the records under the current *domain key*.
//! - Key uses, which update a key's "last used" time without changing the key's record.
//! - For a mutation, the *idempotency record*: the outcome that a retry gets. The store keeps the
//!   record under the *idempotency key*, which is equal for all attempts of a request.
//! - The encrypted audit entry.

mod key_stores;
mod key_writes;
mod limit_effects;
mod stored_key_writes;

use std::cell::OnceCell;
use std::sync::Arc;

use conclave_audit::annotation::{Annotations, attach_reason, attach_user_agent};
use conclave_audit::entry::MAX_ITEMS;
use conclave_audit::new_entry;
use conclave_audit::packed::Dictionary;
use conclave_audit::parameters::{CALLER_ACCOUNT, is_key_version};
use conclave_crypto::{Entropy, Secret};
use conclave_proto::{Feature, audit, record};
use conclave_seal::Keyring;
use conclave_seal::kms::KmsContext;
use conclave_store::limits::MAX_WRITES_PER_TXN;
use conclave_store::{Kind, RecordId, RecordUse, TxnBody, Write};
use prost::Message;

pub(crate) use self::key_stores::Device;
pub(crate) use self::limit_effects::LimitEffects;
pub(crate) use super::abort::Abort;
use super::audit_fields::{AccessTargets, AuditFields};
use super::cache::Cache;
use super::context::{Caller, RequestContext};
use super::idempotency::{IdempotencyRecord, WriteOutcome};
use super::plan::{DecideError, Plan};
use super::reads::{CallerAccount, Reads, RecordGuards, key_record_id};
use super::response::Response;
use super::store_question::StoreAnswers;
use crate::model::action::{Action, USE_BY_SEAL};
use crate::model::aws_enum::AwsEnum;
use crate::model::key_ref::{DomainInfo, KeyId, KeyRef};
use crate::model::key_state::check_usable;
use crate::model::material::{KeyPair, Material};
use crate::model::period::Days;
use crate::model::records::{BackingKey, KeyRecord, PrincipalRecord};
use crate::model::refusal::Refusal;
use crate::model::refusal::exception::RefusalClass;
use crate::model::refusal::integration::IntegrationRefusal;
use crate::model::spec::KeyUsage;

/// The transaction of a request, under construction. Operations read through `reads` and write
/// through the methods.
pub(crate) struct TxnBuilder<'a> {
    pub(crate) reads: Reads<'a>,
    pub(crate) keyring: &'a Keyring,
    pub(crate) entropy: &'a mut dyn Entropy,
    pub(crate) now_ms: u64,
    /// With the caller's account.
    pub(crate) domain: &'a DomainInfo,
    /// With the first account.
    pub(super) first_domain: &'a DomainInfo,
    pub(crate) keys_max: u32,
    pub(crate) member_region: Option<&'a str>,
    pub(crate) caller: &'a Caller,
    pub(crate) cache: &'a Cache,
    /// The audit entry, without the outcome.
    pub(crate) entry: audit::Entry,
    /// The further parameters of the audit entry, if the request succeeds.
    pub(crate) annotations: Annotations,
    /// The keys whose policies have allowed the request.
    pub(crate) authorized_keys: Vec<KeyId>,
    /// Those of them that belong to another account.
    pub(super) shared_keys: Vec<KeyId>,
    /// The new entry of the caller's certificate in the inventory. Even a refusal writes the entry.
    pub(crate) certificate_use: Option<(RecordId, Box<record::CertificateEntry>)>,
    /// The approvers whose approvals the request has used.
    pub(crate) approvers: Vec<record::Consent>,
    /// Whether the authorization has accepted the request under a `Delegation`.
    pub(crate) is_delegated: bool,
    pub(crate) limit_effects: LimitEffects,
    pub(super) is_dry_run: bool,
    /// `None` outside a decision.
    pub(super) store_answers: Option<&'a StoreAnswers>,
    is_principal_unknown: bool,
    idempotency_key: OnceCell<[u8; 32]>,
    /// The resolved resources for the audit entry. If empty, the entry lists the resources as named
    /// in the request.
    resources: Vec<String>,
    writes: Vec<Write>,
    /// The writes that a refusal commits.
    writes_after_refusal: Vec<Write>,
    /// The uses of keys to record if the request succeeds.
    key_uses: Vec<RecordUse>,
    /// Whether the response holds an import token, encrypted under the domain key.
    returns_import_token: bool,
}

impl<'a> TxnBuilder<'a> {
    /// A txn in the first account, for a lookup of the node itself.
    pub(crate) fn new(ctx: &'a mut RequestContext<'_>) -> Self {
        Self {
            reads: Reads::new(ctx.view, ctx.keyring, ctx.cache, &ctx.domain.account),
            keyring: ctx.keyring,
            entropy: ctx.entropy,
            now_ms: ctx.now_ms,
            domain: ctx.domain,
            first_domain: ctx.domain,
            keys_max: ctx.keys_max,
            member_region: ctx.member_region,
            caller: ctx.caller,
            cache: ctx.cache,
            entry: ctx.caller.new_audit_entry("", (ctx.node, ctx.region), ctx.now_ms),
            annotations: Annotations::default(),
            authorized_keys: Vec::new(),
            shared_keys: Vec::new(),
            certificate_use: None,
            approvers: Vec::new(),
            is_delegated: false,
            limit_effects: LimitEffects::default(),
            is_dry_run: false,
            store_answers: None,
            is_principal_unknown: false,
            idempotency_key: OnceCell::new(),
            resources: Vec::new(),
            writes: Vec::new(),
            writes_after_refusal: Vec::new(),
            key_uses: Vec::new(),
            returns_import_token: false,
        }
    }

    /// A txn that resolves names in the account `home`.
    pub(crate) fn in_account(ctx: &'a mut RequestContext<'_>, home: &'a CallerAccount<'_>) -> Self {
        let mut txn = Self::new(ctx);
        txn.reads.account = home.account;
        txn.domain = &*home.domain;
        txn
    }

    /// Adds the request to the audit entry, and returns the permissions that the request needs.
    pub(crate) fn describe(&mut self, action: Action, fields: AuditFields<'_>) -> AccessTargets {
        self.entry.action = action.name().to_owned();
        self.entry.resources = fields.resources;
        self.entry.parameters = fields.parameters;
        self.entry.encryption_context = fields.context;
        self.is_dry_run = fields.is_dry_run;
        for text in &fields.targets.documents {
            self.annotations.add_policy(text);
        }
        fields.targets
    }

    pub(crate) fn mark_principal_unknown(&mut self) {
        self.is_principal_unknown = true;
        self.entry.decided_by = vec!["principal:unknown".to_owned()];
    }

    /// Refuses what the oldest possible node of the domain would not understand.
    pub(crate) fn require(&mut self, feature: Feature) -> Result<(), Abort> {
        Ok(feature.require(self.reads.feature_level()?).map_err(Refusal::from)?)
    }

    /// Runs `read` without adding guards, for an item of a listing.
    pub(crate) fn unguarded<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let copy = self.reads.unguarded_copy();
        let guarded = std::mem::replace(&mut self.reads, copy);
        let result = read(self);
        self.reads = guarded;
        result
    }

    /// The record of the caller.
    pub(crate) fn own_principal(&mut self) -> Result<Arc<PrincipalRecord>, Abort> {
        let name = &self.caller.principal;
        let unknown = || Refusal::UnknownPrincipal { name: name.clone() }.into();
        self.reads.principal(name)?.ok_or_else(unknown)
    }

    /// Finds a key and registers the use with [`Self::use_key`].
    pub(crate) fn find_usable_key(
        &mut self,
        key_ref: &KeyRef,
        usage: KeyUsage,
        action: Action,
    ) -> Result<Arc<KeyRecord>, Abort> {
        let key = self.find_key(key_ref)?;
        self.use_key(&key, usage, action)?;
        Ok(key)
    }

    /// Checks the key's state and usage, and records `action` as the key's last use.
    pub(crate) fn use_key(
        &mut self,
        key: &KeyRecord,
        usage: KeyUsage,
        action: Action,
    ) -> Result<(), Abort> {
        self.check_authorized(key.id)?;
        let arn = self.key_arn(key);
        check_usable(key.state, &arn)?;
        key.check_created(&arn)?;
        self.check_transit_keys(key)?;
        self.device_of(key)?;
        if key.usage != usage {
            return Err(Refusal::KeyUsage { arn, usage: key.usage.name(), action }.into());
        }
        if let Some(mut operation) = action.use_number() {
            if self.entry.encryption_context.iter().any(|pair| pair.name == KmsContext::EPOCH)
                && Feature::Suspensions.is_in(self.reads.unguarded_feature_level())
            {
                operation |= USE_BY_SEAL;
            }
            self.key_uses.push(RecordUse { record: key_record_id(key.id), operation });
        }
        Ok(())
    }

    /// Refuses a version of a transit key whose latest version is unusable or gone.
    fn check_transit_keys(&mut self, version: &KeyRecord) -> Result<(), Abort> {
        // An import tests the versions before it creates the name. No transit key is destroyed
        // sooner than this after the creation of a version.
        let may_await_name =
            version.external && self.now_ms < Days::SHORTEST.after(version.created_ms);
        for transit in self.reads.transit_keys_above(version)? {
            match transit.latest {
                Some(latest) if version.account != self.account() => {
                    check_usable(latest.state, &self.key_arn(version))?;
                }
                Some(latest) => check_usable(latest.state, &self.domain.alias_arn(&transit.name))?,
                None if may_await_name => {}
                None => {
                    let name = transit.name.to_string();
                    return Err(IntegrationRefusal::TransitKeyMissing { name }.into());
                }
            }
        }
        Ok(())
    }

    /// The current version of a usable key, with the version number.
    pub(crate) fn current_version<'k>(
        &self,
        key: &'k KeyRecord,
    ) -> Result<(u32, &'k BackingKey), Abort> {
        match key.current() {
            Some(current) => Ok(current),
            None if !key.external => Err(key.refuse_encryption(self.key_arn(key)).into()),
            None => Err(Refusal::PendingImport { arn: self.key_arn(key) }.into()),
        }
    }

    /// The key pair of a version. Refuses symmetric or missing material.
    pub(crate) fn key_pair<'k>(
        &self,
        key: &KeyRecord,
        version: &'k BackingKey,
    ) -> Result<&'k KeyPair, Abort> {
        match version.material.as_ref().and_then(Material::pair) {
            Some(pair) => Ok(pair),
            None => Err(Refusal::unsupported(format!("A key pair of {}", key.spec.name())).into()),
        }
    }

    /// Ends a dry run. Call this after all other checks.
    pub(crate) fn check_dry_run(&self, dry_run: bool) -> Result<(), Abort> {
        if dry_run { Err(Refusal::DryRun.into()) } else { Ok(()) }
    }

    /// Adds a key of the caller's account to the resources of the audit entry.
    pub(crate) fn add_key_resource(&mut self, id: KeyId) {
        self.add_resource(self.domain.key_arn(id));
    }

    /// Adds a resource to the audit entry, without duplicates.
    pub(crate) fn add_resource(&mut self, resource: String) {
        if !self.resources.contains(&resource) {
            self.resources.push(resource);
        }
    }

    /// Adds a parameter to the audit entry.
    pub(crate) fn add_parameter(&mut self, name: &str, value: String) {
        self.entry.parameters.push(audit::Pair { name: name.to_owned(), value });
    }

    /// Overwrites an existing principal.
    pub(crate) fn put_principal(&mut self, stored: &record::Principal) {
        self.put_message(self.reads.principal_record_id(&stored.name), stored);
    }

    /// Encodes, encrypts and writes a record.
    pub(crate) fn put_message(&mut self, record: RecordId, message: &impl Message) {
        self.put(record, &Secret::from_vec(message.encode_to_vec()));
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Lets the coming refusal commit the writes so far. A refusal normally has no writes.
    pub(crate) fn keep_writes_after_refusal(&mut self) {
        self.writes_after_refusal.clone_from(&self.writes);
    }

    /// Encrypts and writes a record.
    pub(crate) fn put(&mut self, record: RecordId, plaintext: &Secret) {
        let write = self.encrypt_other_than_key(record, plaintext);
        self.writes.push(write);
    }

    /// Encrypts and writes a record as a child of `parent`.
    pub(crate) fn put_child(&mut self, parent: RecordId, record: RecordId, plaintext: &Secret) {
        let write = self.encrypt_other_than_key(record, plaintext);
        self.writes.push(write.under(parent));
    }

    fn encrypt_other_than_key(&mut self, record: RecordId, plaintext: &Secret) -> Write {
        assert_ne!(record.kind(), Kind::Key, "only `put_key` marks new material");
        Write::put(record, self.keyring.encrypt_secret_record(&record, plaintext, self.entropy))
    }

    pub(crate) fn delete(&mut self, record: RecordId) {
        self.writes.push(Write::delete(record));
    }

    /// Encrypts an import token for the key `id`. The client later passes the token to
    /// ImportKeyMaterial.
    pub(crate) fn encrypt_import_token(&mut self, id: KeyId, content: &Secret) -> Vec<u8> {
        self.returns_import_token = true;
        self.keyring.encrypt_import_token(id.bytes(), content, self.entropy)
    }

    /// Adds writes prepared by the server or the keyring, without encrypting them.
    pub(crate) fn write_all(&mut self, writes: &[Write]) {
        self.writes.extend_from_slice(writes);
    }

    /// The idempotency key, derived from the principal and the request id.
    pub(crate) fn idempotency_key(&self) -> [u8; 32] {
        *self
            .idempotency_key
            .get_or_init(|| self.caller.idempotency_key(self.keyring, self.account()))
    }

    /// Builds the plan, with the encrypted audit entry. A request with a `fingerprint` is a
    /// mutation and also gets an idempotency record.
    ///
    /// A refused mutation needs the idempotency key and record too, for two reasons:
    ///
    /// - The first attempt of CreateAlias succeeds, but the response is lost. The retry sees the
    ///   alias and is refused with "already exists". With the idempotency key, the store detects
    ///   the first attempt, and the client gets the original success.
    /// - A retry is refused while the first attempt is still in transit. With the stored refusal,
    ///   the late first attempt cannot take effect.
    ///
    /// The denial of an unknown principal gets the key but no record. Otherwise any certificate
    /// holder could fill the store's table of idempotency records. A client hold and a failing key
    /// store get no record either, so that a retry succeeds later, or at another node.
    pub(crate) fn finish(
        mut self,
        fingerprint: Option<[u8; 16]>,
        reply: Result<OperationOutput, Refusal>,
    ) -> Result<Plan, DecideError> {
        if reply.is_err() {
            self.writes = std::mem::take(&mut self.writes_after_refusal);
            self.key_uses.clear();
            self.returns_import_token = false;
        }
        if let Some((record, entry)) = self.certificate_use.take()
            && self.writes.len() < MAX_WRITES_PER_TXN
            && self.writes.iter().all(|write| write.record != record)
        {
            self.put_certificate_entry(record, &entry)?;
        }
        let is_passing = reply.as_ref().is_err_and(|it| it.class() == RefusalClass::Unavailable);
        let (idempotency_key, idempotency_record) = match fingerprint {
            None => (None, Vec::new()),
            Some(_) if self.is_principal_unknown || is_passing => {
                (Some(self.idempotency_key()), Vec::new())
            }
            Some(fingerprint) => {
                let key = self.idempotency_key();
                let empty = WriteOutcome::empty(self.now_ms);
                let outcome = reply.as_ref().map(|(_, outcome)| outcome.as_ref().unwrap_or(&empty));
                let record = IdempotencyRecord::new(fingerprint, self.now_ms, outcome);
                (Some(key), record.encrypt(self.keyring, &key, self.entropy)?)
            }
        };
        if idempotency_key.is_some()
            || self.returns_import_token
            || self.writes.iter().any(is_encrypted_write)
        {
            // The request encrypts new data under the domain key, and this node may have missed a
            // rotation of that key. The old key is deleted some time after a rotation, so the txn
            // must fail unless the keyring is current.
            self.reads.add_guards(&RecordGuards::from([self.keyring.domain_keys_guard()]))?;
        }
        // Validate before encrypting: a malformed entry would be unreadable later.
        let mut entry = new_entry(self.audit_entry(reply.as_ref().err()))?;
        if reply.is_ok() {
            self.annotations.attach(&mut entry);
        }
        if let Some(reason) = &self.caller.reason {
            attach_reason(&mut entry, reason.as_str());
        }
        // The user agent of an AWS SDK would add half to the entry of an Encrypt.
        if let Some(user_agent) = self.caller.user_agent.as_ref().filter(|_| fingerprint.is_some())
        {
            attach_user_agent(&mut entry, user_agent);
        }
        let level = self.reads.unguarded_feature_level();
        let dictionary = match Feature::KeyVersionConditions.is_in(level) {
            true => Dictionary::WithKeyVersions,
            false => Dictionary::Original,
        };
        let encrypted = match Feature::PackedEntries.is_in(level) {
            true => self.keyring.encrypt_packed_entry(&entry, dictionary, self.entropy),
            false => self.keyring.encrypt_entry(&entry, self.entropy),
        };
        let body = self.reads.add_to(TxnBody {
            writes: self.writes,
            uses: self.key_uses,
            use_limits: self.limit_effects.guards,
            counted: self.limit_effects.counted,
            idempotency_key,
            response: idempotency_record,
            ..TxnBody::new(self.now_ms, encrypted)
        });
        body.validate()?;
        Ok(Plan {
            body,
            reply: reply.map(|(response, _)| response),
            refuses_credential: false,
            alerted_accounts: self.limit_effects.alerts.into_values().collect(),
        })
    }

    fn audit_entry(&mut self, refusal: Option<&Refusal>) -> audit::Entry {
        let mut entry = std::mem::take(&mut self.entry);
        if !self.resources.is_empty() {
            entry.resources = std::mem::take(&mut self.resources);
        }
        // Added last, because an approval covers the parameters, and must fit any later connection.
        entry.parameters.extend(self.caller.proxy_parameter());
        if let Some(id) = self.account().further() {
            let name = CALLER_ACCOUNT.to_owned();
            entry.parameters.push(audit::Pair { name, value: id.to_string() });
        }
        entry.parameters.extend(self.limit_effects.parameter());
        // The largest destination context of a ReEncrypt can leave no room for the versions, nor
        // then for an alert. Only the symmetric algorithm takes a context.
        if entry.parameters.len() > MAX_ITEMS {
            entry.parameters.retain(|pair| !is_key_version(pair));
        }
        if entry.parameters.len() > MAX_ITEMS {
            entry.parameters.retain(|pair| pair.name != "DestinationEncryptionAlgorithm");
        }
        entry.outcome = refusal.map_or(audit::Outcome::Success, Refusal::outcome) as i32;
        entry.reason = refusal.map(Refusal::reason).unwrap_or_default();
        entry
    }
}

fn is_encrypted_write(write: &Write) -> bool {
    write.blob().is_some() && !write.record.kind().is_public()
}

/// A response and, for a mutation, the outcome to store for retries.
pub(crate) type OperationOutput = (Response, Option<WriteOutcome>);
