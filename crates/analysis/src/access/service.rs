//! The role of a *service*: a role with the service's name, whose policy lists its keys and actions.

use std::sync::Arc;

use conclave_audit::subject::subject_name;
use conclave_kms::{KeyId, access::Role};
use conclave_proto::v1::{KeyMetadata, PrincipalInfo, RoleInfo};
use serde::Deserialize;
use serde_json::{Value, json};

use super::manifest::InvalidPlan;
use super::model::Model;
use super::rights::{has_public_key, uses_of};

/// The name of the policy, which also marks a role as that of a service.
pub const SERVICE_POLICY_NAME: &str = "service-keys";
/// Each key costs three calls for a preview.
pub const SERVICE_KEYS_MAX: usize = 20;

/// The rights of a service: each action on each key.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceRights {
    /// ARNs.
    pub keys: Vec<String>,
    /// As in policies, without `kms:`.
    pub actions: Vec<String>,
}

impl ServiceRights {
    /// Refuses empty lists, and every text that could stand for more than one key or action.
    pub fn check(&self) -> Result<(), InvalidPlan> {
        let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphabetic());
        let problem = if !(1..=SERVICE_KEYS_MAX).contains(&self.keys.len()) {
            format!("Choose 1 to {SERVICE_KEYS_MAX} keys.")
        } else if self.actions.is_empty() {
            "Choose at least one action.".to_owned()
        } else if !self.keys.iter().all(|key| is_key_arn(key)) {
            "Name each key by its whole ARN.".to_owned()
        } else if !self.actions.iter().all(|action| is_name(action)) {
            "Name each action in full, such as Encrypt.".to_owned()
        } else {
            return Ok(());
        };
        Err(InvalidPlan(problem))
    }

    /// The text of the identity policy.
    pub fn to_policy(&self) -> String {
        format!("{:#}", self.to_document())
    }

    /// `None` if the role lacks the policy, or if somebody has given the policy another form.
    pub fn of_role(role: &RoleInfo) -> Option<Self> {
        let document: Value = serde_json::from_str(role.policies.get(SERVICE_POLICY_NAME)?).ok()?;
        let list = |name: &str| Vec::<String>::deserialize(&document["Statement"][name]).ok();
        let actions = list("Action")?;
        let actions = actions.iter().map(|action| action.trim_start_matches("kms:").to_owned());
        let rights = Self { keys: list("Resource")?, actions: actions.collect() };
        (rights.check().is_ok() && rights.to_document() == document).then_some(rights)
    }

    fn to_document(&self) -> Value {
        let actions: Vec<_> = self.actions.iter().map(|action| format!("kms:{action}")).collect();
        json!({
            "Version": "2012-10-17",
            "Statement": { "Effect": "Allow", "Action": actions, "Resource": self.keys },
        })
    }
}

impl Model {
    /// Adds the role of the service `name` unless it exists, and returns a holder of the role: the
    /// principal of that name, or else the subject of the role's first trust, or else a new principal.
    pub fn add_service(
        &mut self,
        name: &str,
        rights: &ServiceRights,
    ) -> Result<PrincipalInfo, InvalidPlan> {
        let role = name.to_owned();
        if !self.roles.contains_key(name) {
            let policies = [(SERVICE_POLICY_NAME.to_owned(), rights.to_policy())].into();
            let info = RoleInfo { name: role.clone(), policies, ..Default::default() };
            let parsed = Role::parse(info).map_err(|error| InvalidPlan(error.to_string()))?;
            self.roles.insert(role.clone(), Arc::new(parsed));
        }
        let name = match self.trusts.get(name).and_then(|trusts| trusts.first()) {
            Some(trust) if !self.principals.contains_key(name) => {
                subject_name(&trust.issuer, &trust.subject)
            }
            _ => role.clone(),
        };
        let new = PrincipalInfo { name: name.clone(), ..Default::default() };
        let holder = self.principals.entry(name).or_insert(new);
        if !holder.roles.contains(&role) {
            holder.roles.push(role);
        }
        Ok(holder.clone())
    }
}

/// The actions that a service can need on `key`: its uses, and the reads that SDKs make.
pub fn service_actions(key: &KeyMetadata) -> Vec<&'static str> {
    let mut actions = uses_of(key);
    actions.push("DescribeKey");
    actions.extend(has_public_key(key).then_some("GetPublicKey"));
    actions
}

/// Whether `text` is the ARN of exactly one key.
pub fn is_key_arn(text: &str) -> bool {
    let Some((place, id)) = text.strip_prefix("arn:aws:kms:").and_then(|it| it.split_once(":key/"))
    else {
        return false;
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":._-".contains(&byte);
    place.bytes().all(is_plain) && KeyId::parse(id).is_some()
}
