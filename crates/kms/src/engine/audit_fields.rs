//! The part of an audit entry that describes the request.
//!
//! Each operation fills the fields in `Operation::describe`, from the request alone.
//! `TxnBuilder::finish` then adds the caller and the outcome. If the operation has resolved
//! resources, such as the key behind an alias, the resolved resources replace all resources given
//! here.
//!
//! Each resource also becomes a *target* of authorization, and the parameters become the values of
//! condition keys. So an operation describes itself once, for both the policies and the auditors.

use conclave_audit::annotation::policy_digest;
use conclave_audit::parameters::ALIAS_NAME;
use conclave_proto::audit::Pair;

use crate::ciphertext::Envelope;
use crate::model::access_key::AccessKeyId;
use crate::model::action::Action;
use crate::model::key_ref::{AliasName, DomainInfo, KeyId, KeyRef};
use crate::params::EncryptionContext;

/// The resources, parameters and encryption context of a request, without secrets. A resource is an
/// ARN or a name like `principal/alice`. The order of parameters does not matter.
pub(crate) struct AuditFields<'a> {
    pub(crate) domain: &'a DomainInfo,
    action: Action,
    pub(crate) resources: Vec<String>,
    pub(crate) parameters: Vec<Pair>,
    pub(crate) context: Vec<Pair>,
    pub(crate) targets: AccessTargets,
    pub(crate) is_dry_run: bool,
}

/// The permissions that a request needs.
#[derive(Default)]
pub(crate) struct AccessTargets {
    /// Actions as named in policies, each with a resource. If the request's own action is not the
    /// first, the request also needs its own action on the whole domain.
    pub(crate) required: Vec<(String, Target)>,
    /// The policies in the request, for approvers to read.
    pub(crate) documents: Vec<String>,
}

/// A resource as named in a request.
pub(crate) enum Target {
    /// The resource `*`.
    Domain,
    Key(KeyRef),
    Alias(AliasName),
    /// The key that has the alias now.
    KeyOfAlias(AliasName),
    Caller,
    Principal(String),
    /// The owner of the access key.
    AccessKey(AccessKeyId),
    Role(String),
}

impl<'a> AuditFields<'a> {
    pub(crate) fn new(action: Action, domain: &'a DomainInfo) -> Self {
        let (resources, parameters, context, targets) = Default::default();
        Self { domain, action, resources, parameters, context, targets, is_dry_run: false }
    }

    pub(crate) fn action(&self) -> Action {
        self.action
    }

    /// Requires the request's own action on `target`.
    pub(crate) fn require(&mut self, target: Target) {
        self.require_action(self.action.policy_name(), target);
    }

    pub(crate) fn require_action(&mut self, action: String, target: Target) {
        self.targets.required.push((action, target));
    }

    pub(crate) fn add_principal(&mut self, name: &str) {
        self.resources.push(format!("principal/{name}"));
        self.require(Target::Principal(name.to_owned()));
    }

    pub(crate) fn add_role(&mut self, name: &str) {
        self.resources.push(format!("role/{name}"));
        self.require(Target::Role(name.to_owned()));
    }

    /// Records a policy by SHA-256. The entry of a success also gets the text, as an annotation.
    pub(crate) fn put_document(&mut self, name: &str, text: &str) {
        self.put(name, &policy_digest(text));
        self.targets.documents.push(text.to_owned());
    }

    /// Adds a resource that is not a target.
    pub(crate) fn add_resource(&mut self, name: String) {
        self.resources.push(name);
    }

    /// Adds a key as a resource. An alias also becomes the parameter `KeyId`, because the resolved
    /// key later replaces the resource.
    pub(crate) fn add_key(&mut self, key: &KeyRef) {
        let arn = key.arn(self.domain);
        if key.is_alias() {
            self.put("KeyId", &arn);
        }
        self.resources.push(arn);
        self.require(Target::Key(key.clone()));
    }

    /// Adds a key as a resource only, for operations that record the given name in a parameter.
    pub(crate) fn add_key_arn(&mut self, key: &KeyRef) {
        self.resources.push(key.arn(self.domain));
        self.require(Target::Key(key.clone()));
    }

    pub(crate) fn add_key_id(&mut self, id: KeyId) {
        self.add_key_arn(&KeyRef::from_id(id));
    }

    /// Adds an alias as a resource and as the parameter `AliasName`.
    pub(crate) fn add_alias(&mut self, alias: &AliasName) {
        self.resources.push(self.domain.alias_arn(alias));
        self.put(ALIAS_NAME, alias.as_str());
        self.require(Target::Alias(alias.clone()));
    }

    /// Records a key as a parameter only.
    pub(crate) fn put_key_arn(&mut self, name: &str, key: &KeyRef) {
        self.put(name, &key.arn(self.domain));
    }

    /// Adds the key from a ciphertext's header as a resource, if the header parses.
    pub(crate) fn add_ciphertext_key(&mut self, bytes: &[u8]) {
        if let Some(envelope) = Envelope::parse(bytes) {
            self.add_key_arn(&KeyRef::in_any_account(envelope.header.key));
        }
    }

    pub(crate) fn put(&mut self, name: &str, value: &str) {
        self.parameters.push(Pair { name: name.to_owned(), value: value.to_owned() });
    }

    pub(crate) fn put_non_empty(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.put(name, value);
        }
    }

    pub(crate) fn put_dry_run(&mut self, dry_run: bool) {
        self.is_dry_run = dry_run;
        if dry_run {
            self.put("DryRun", "true");
        }
    }

    /// Records all pairs as parameters, with `prefix` before every name.
    pub(crate) fn put_all(&mut self, prefix: &str, pairs: &[(String, String)]) {
        for (name, value) in pairs {
            self.put(&format!("{prefix}{name}"), value);
        }
    }

    pub(crate) fn set_context(&mut self, context: &EncryptionContext) {
        let pair =
            |(name, value): &(String, String)| Pair { name: name.clone(), value: value.clone() };
        self.context = context.pairs().iter().map(pair).collect();
    }
}
