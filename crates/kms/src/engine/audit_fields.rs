//! The part of an audit entry that describes the request.
//!
//! Each operation fills the fields in `Operation::describe`, from the request alone.
//! `TxnBuilder::finish` then adds the caller and the outcome. If the operation has resolved
//! resources, such as the key behind an alias, the resolved resources replace all resources given
//! here.

use conclave_proto::audit::Pair;

use crate::ciphertext::Envelope;
use crate::model::action::Action;
use crate::model::key_ref::{AliasName, DomainInfo, KeyId, KeyRef};
use crate::params::EncryptionContext;

/// The resources, parameters and encryption context of a request, without secrets. A resource is an
/// ARN or a name like `principal/alice`. The order of parameters does not matter.
pub(crate) struct AuditFields<'a> {
    domain: &'a DomainInfo,
    pub(crate) action: Action,
    pub(crate) resources: Vec<String>,
    pub(crate) parameters: Vec<Pair>,
    pub(crate) context: Vec<Pair>,
}

impl<'a> AuditFields<'a> {
    pub(crate) fn new(action: Action, domain: &'a DomainInfo) -> Self {
        let (resources, parameters, context) = Default::default();
        Self { domain, action, resources, parameters, context }
    }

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
    }

    /// Adds a key as a resource only, for operations that record the given name in a parameter.
    pub(crate) fn add_key_arn(&mut self, key: &KeyRef) {
        self.resources.push(key.arn(self.domain));
    }

    pub(crate) fn add_key_id(&mut self, id: KeyId) {
        self.resources.push(self.domain.key_arn(id));
    }

    /// Adds an alias as a resource and as the parameter `AliasName`.
    pub(crate) fn add_alias(&mut self, alias: &AliasName) {
        self.resources.push(self.domain.alias_arn(alias));
        self.put("AliasName", alias.as_str());
    }

    /// Records a key as a parameter only.
    pub(crate) fn put_key_arn(&mut self, name: &str, key: &KeyRef) {
        self.put(name, &key.arn(self.domain));
    }

    /// Adds the key from a ciphertext's header as a resource, if the header parses.
    pub(crate) fn add_ciphertext_key(&mut self, bytes: &[u8]) {
        if let Some(envelope) = Envelope::parse(bytes) {
            self.add_key_id(envelope.header.key);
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
