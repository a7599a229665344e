//! A copy of a domain's access configuration, which decides requests like a node.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::{
    collections::{BTreeMap, HashMap, btree_map},
    ops::Deref,
    sync::{Arc, LazyLock},
};

use conclave_audit::subject::{session_role, split_subject_name};
use conclave_input::time::DAY_MS;
use conclave_kms::{
    Action, DomainInfo,
    access::{BuiltInRole, Facts, KeyFacts, Role, Settings, built_in_role, deny_meaning},
    any_environment,
    identity::is_own_grant,
};
use conclave_policy::{
    AccessRequest, ActionScope, ConditionKey, Context, Environment, Grant, IdentityPolicy, Outcome,
    Policies, Policy, Watch, without_role_path,
};
use conclave_proto::{
    audit::Entry,
    v1::{GrantListEntry, KeyMetadata, PrincipalInfo, RoleInfo, TrustInfo},
};

use super::stand_in::allow_key;
use crate::account::{CallerAccount, account_in};

/// The settings of a domain, the roles and principals of one account, and the keys that a command needs.
#[derive(Clone)]
pub struct Model {
    /// With the id of the caller's account.
    pub domain: DomainInfo,
    pub account: CallerAccount,
    pub feature_level: u32,
    /// The time of imagined requests.
    pub now_ms: u64,
    /// The principal who runs the command.
    pub caller: String,
    /// The region of the node that answered.
    pub node_region: String,
    /// The parts that the caller could read. Otherwise, the model has the default settings, no
    /// roles, and only the caller's principal.
    pub known: Kinds,
    pub settings: Arc<Settings>,
    /// Without the built-in roles.
    pub roles: BTreeMap<String, Arc<Role>>,
    /// By role, built-in roles included. A role without trusts is absent.
    pub trusts: BTreeMap<String, Vec<TrustInfo>>,
    pub principals: BTreeMap<String, PrincipalInfo>,
    pub keys: Keys,
    /// `None` unless the command has read the tokens.
    pub open_tokens: Option<Vec<OpenToken>>,
}

/// An unused enrolment token, whose holder can become a principal.
#[derive(Clone)]
pub struct OpenToken {
    pub name: String,
    pub serial: String,
    /// `None` if the node does not list the roles.
    pub roles: Option<Vec<String>>,
}

/// A selection among the parts of a [`Model`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Kinds {
    pub settings: bool,
    pub roles: bool,
    pub principals: bool,
}

impl Kinds {
    pub const ALL: Self = Self { settings: true, roles: true, principals: true };
}

#[derive(Clone)]
pub struct Key {
    pub metadata: KeyMetadata,
    pub policy_text: String,
    pub policy: Arc<Policy>,
    pub grants: Vec<GrantListEntry>,
    /// Whether the caller could list the grants.
    pub knows_grants: bool,
    /// Read only for the keys in a folder.
    pub rotation_days: Option<i32>,
}

impl Key {
    pub(super) fn tags(&self) -> Vec<(String, String)> {
        self.metadata.tags.iter().map(|tag| (tag.tag_key.clone(), tag.tag_value.clone())).collect()
    }

    /// Whether this is the primary copy of a multi-region key.
    pub(super) fn is_primary(&self) -> bool {
        self.metadata.multi_region && !self.is_replica()
    }

    fn is_replica(&self) -> bool {
        let copies = self.metadata.multi_region_configuration.as_ref();
        copies.is_some_and(|it| it.multi_region_key_type == "REPLICA")
    }

    pub(super) fn facts<'a>(
        &'a self,
        tags: &'a [(String, String)],
        time_ms: u64,
        days_since_use: Option<u64>,
    ) -> KeyFacts<'a> {
        let metadata = &self.metadata;
        KeyFacts {
            account: account_in(&metadata.arn).unwrap_or_default(),
            spec: &metadata.key_spec,
            usage: &metadata.key_usage,
            origin: &metadata.origin,
            multi_region: metadata.multi_region,
            is_replica: self.is_replica(),
            tags,
            aliases: &metadata.aliases,
            age_days: time_ms.saturating_sub(metadata.creation_date_ms) / DAY_MS,
            days_since_use,
        }
    }
}

/// The keys of a [`Model`], readable as a map by ARN. An index finds a key by its other names,
/// because a plan looks up each of up to 100,000 keys several times.
#[derive(Clone, Default)]
pub struct Keys {
    by_arn: BTreeMap<String, Key>,
    /// The ARN for each id and alias. An alias that moves during the loading names the later key.
    arns: HashMap<String, String>,
}

impl Keys {
    /// Adds or replaces a key.
    pub fn insert(&mut self, arn: String, key: Key) {
        if let Some(old) = self.by_arn.remove(&arn) {
            for alias in &old.metadata.aliases {
                self.remove_alias(&arn, alias);
            }
        }
        // A planned key has no id yet.
        let id = Some(&key.metadata.key_id).filter(|id| !id.is_empty());
        for name in id.into_iter().chain(&key.metadata.aliases) {
            self.arns.insert(name.clone(), arn.clone());
        }
        self.by_arn.insert(arn, key);
    }

    /// For changes other than those of the aliases, which the index must follow.
    pub(super) fn get_mut(&mut self, arn: &str) -> Option<&mut Key> {
        self.by_arn.get_mut(arn)
    }

    pub(super) fn add_alias(&mut self, arn: &str, alias: &str) {
        if let Some(key) = self.by_arn.get_mut(arn) {
            key.metadata.aliases.push(alias.to_owned());
            self.arns.insert(alias.to_owned(), arn.to_owned());
        }
    }

    pub(super) fn remove_alias(&mut self, arn: &str, alias: &str) {
        if let Some(key) = self.by_arn.get_mut(arn) {
            key.metadata.aliases.retain(|name| name != alias);
        }
        if self.arns.get(alias).is_some_and(|target| target == arn) {
            self.arns.remove(alias);
        }
    }
}

impl Deref for Keys {
    type Target = BTreeMap<String, Key>;

    fn deref(&self) -> &Self::Target {
        &self.by_arn
    }
}

impl<'a> IntoIterator for &'a Keys {
    type Item = (&'a String, &'a Key);
    type IntoIter = btree_map::Iter<'a, String, Key>;

    fn into_iter(self) -> Self::IntoIter {
        self.by_arn.iter()
    }
}

/// One evaluation of the policies, for a past or an imagined request.
#[derive(Clone, Copy)]
pub struct Check<'a> {
    /// The principal with temporary roles, the time, the address and the parameters.
    pub entry: &'a Entry,
    pub action: &'a str,
    pub resource: &'a str,
    pub approvals: u32,
    pub mfa_age_seconds: Option<u64>,
    pub days_since_use: Option<u64>,
    /// The region in the member record of the deciding node, if the entry has another region.
    pub member_region: Option<&'a str>,
    /// Condition values that replace the derived values.
    pub values: &'a Context,
}

#[derive(Default)]
pub struct Decision {
    pub allowed: bool,
    pub decided_by: Vec<String>,
    /// The condition keys that the policies have read, with the values. An absent key has no value.
    pub values: Vec<(ConditionKey, Vec<String>)>,
    /// Only for a denial, and only from [`Model::explain`].
    pub explanation: String,
    /// The limits and alerts that match an allowed check.
    pub watches: Vec<Watch>,
}

/// Stands in for a role that the caller holds, but cannot read.
static UNREADABLE_ROLE: LazyLock<Arc<Role>> = LazyLock::new(|| {
    let policy = r#"{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}"#;
    let policies = [("assumed".to_owned(), policy.to_owned())].into();
    let role = Role::parse(RoleInfo { name: "unreadable".into(), policies, ..Default::default() });
    Arc::new(role.expect("the policy is a valid constant"))
});

impl Model {
    pub fn allows(&self, check: &Check<'_>) -> bool {
        self.decide(check, false).allowed
    }

    /// Whether a statement about the request of `check` has a condition on `key`.
    pub(super) fn reads(&self, check: &Check<'_>, key: &ConditionKey) -> bool {
        self.decide(check, false).values.iter().any(|(read, _)| read == key)
    }

    /// Decides, and explains a denial. The explanation costs many evaluations.
    pub fn explain(&self, check: &Check<'_>) -> Decision {
        self.decide(check, true)
    }

    /// Explains why a node would certainly deny an action of the caller. Approvals and a second
    /// factor count as present. A denial is uncertain if a condition tests the network, the node,
    /// the time of day or a parameter of the request.
    pub fn denial_of_caller(&self, action: &str, resource: &str) -> Option<String> {
        let entry = self.new_entry(&self.caller);
        let decision = self.explain(&Check {
            entry: &entry,
            action,
            resource,
            approvals: u32::MAX,
            mfa_age_seconds: Some(0),
            days_since_use: None,
            member_region: None,
            values: &Context::default(),
        });
        let is_uncertain = decision.values.iter().any(|(key, _)| {
            matches!(
                key,
                ConditionKey::SourceIp | ConditionKey::NodeRegion | ConditionKey::Schedules
            ) || matches!(key.definition().actions, ActionScope::Only(_))
        });
        (!decision.allowed && !is_uncertain).then_some(decision.explanation)
    }

    /// The known facts that decide whether a statement can match.
    pub fn environment(&self) -> Environment {
        let built_in = BuiltInRole::ALL.map(|role| role.name().to_owned());
        let mut environment = Environment {
            meaning: deny_meaning(self.feature_level),
            account: Some(self.domain.account.clone()),
            region: Some(self.domain.name.clone()),
            users: self.known.principals.then(|| self.principals.keys().cloned().collect()),
            roles: self.known.roles.then(|| self.roles.keys().cloned().chain(built_in).collect()),
            is_single_account: self.account == CallerAccount::Only,
            has_sessions: !self.trusts.is_empty(),
            ..any_environment(self.now_ms)
        };
        if self.known.settings {
            let schedules = self.settings.info().schedules.keys().cloned().collect();
            environment.values.insert(ConditionKey::Schedules, schedules);
        }
        environment
    }

    /// The audit entry of a request that `principal` sends now.
    pub fn new_entry(&self, principal: &str) -> Entry {
        let (principal, time_ms) = (principal.to_owned(), self.now_ms);
        let held = self.principals.get(&principal).into_iter().flat_map(|it| &it.temporary_roles);
        let temporary_roles = held
            .map(|held| conclave_proto::audit::Pair {
                name: held.role.clone(),
                value: held.reason.clone(),
            })
            .collect();
        let region = self.node_region.clone();
        // Only the caller can be a subject among the principals.
        let subject = split_subject_name(&principal).and(self.principals.get(&principal));
        let roles = subject.map(|it| it.roles.clone()).unwrap_or_default();
        Entry { time_ms, principal, region, roles, temporary_roles, ..Entry::default() }
    }

    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        let stand_in = || (!self.known.roles).then_some(&*UNREADABLE_ROLE);
        self.roles.get(name).or_else(|| built_in_role(name)).or_else(stand_in)
    }

    /// Finds a loaded key by ARN, id or alias.
    pub fn key(&self, name: &str) -> Option<&Key> {
        let arn = self.keys.arns.get(name).map_or(name, String::as_str);
        self.keys.get(arn)
    }

    pub(super) fn decide(&self, check: &Check<'_>, explains: bool) -> Decision {
        let Check { entry, action, resource, .. } = *check;
        let key = self.keys.get(resource).filter(|_| action != "kms:CreateKey");
        let outsider = self.foreign_caller(entry).map(|account| DomainInfo {
            name: self.domain.name.clone(),
            account: account.to_owned(),
        });
        let domain = outsider.as_ref().unwrap_or(&self.domain);
        let other_owner = account_in(resource).filter(|_| !self.owns(resource));
        if outsider.is_some() && (key.is_none() || other_owner.is_some()) {
            // Neither side of this check belongs to the model.
            return Decision { allowed: true, ..Decision::default() };
        }
        let resource_account = other_owner.unwrap_or(&self.domain.account);
        if let Some(explanation) = self.denial_by_scope(action, domain.account != resource_account)
        {
            return Decision { explanation, ..Decision::default() };
        }
        let unstored_roles = match &outsider {
            Some(_) => Some(entry.roles.clone()),
            // A session ends with its role.
            None => session_role(entry)
                .filter(|it| self.role(it).is_some())
                .map(|it| vec![it.to_owned()]),
        };
        let subject = unstored_roles.map(|roles| PrincipalInfo {
            name: entry.principal.clone(),
            roles,
            ..Default::default()
        });
        let Some(principal) = subject.as_ref().or(self.principals.get(&entry.principal)) else {
            let explanation = match session_role(entry) {
                Some(role) => format!("No role is named {role}."),
                None => format!("No principal is named {}.", entry.principal),
            };
            return Decision { explanation, ..Decision::default() };
        };
        if is_stopped(principal) && !is_open_to_suspended(action) {
            let explanation = format!("The principal {} is suspended.", principal.name);
            return Decision { explanation, ..Decision::default() };
        }
        let mut roles = principal.roles.clone();
        roles.extend(entry.temporary_roles.iter().map(|role| role.name.clone()));
        let assumed = outsider.as_ref().and_then(|_| allow_key(resource));
        let mut identity = Vec::new();
        if let Some(policy) = &assumed {
            identity.push(IdentityPolicy {
                role: "other-account",
                name: "assumed",
                policy,
                is_built_in: true,
            });
        } else {
            roles.retain(|name| self.role(name).is_some());
            let held = roles.iter().filter_map(|name| self.role(name));
            identity.extend(held.flat_map(|role| role.identity_policies()));
            identity.push(self.settings.identity_policy());
        }

        let tags = key.map(Key::tags).unwrap_or_default();
        let facts = Facts {
            domain,
            entry,
            member_region: check.member_region,
            action,
            principal_tags: &to_pairs(&principal.tags),
            key: key.map(|key| key.facts(&tags, entry.time_ms, check.days_since_use)),
            settings: &self.settings,
            approvals: check.approvals,
            mfa_age_seconds: check.mfa_age_seconds,
        };
        let request = AccessRequest {
            account: &domain.account,
            principal: &principal.name,
            roles: &roles,
            action,
            resource,
            resource_account,
        };
        let key_policy = key.map(|key| &*key.policy);
        let meaning = deny_meaning(self.feature_level);
        let policies =
            Policies { mode: self.settings.mode, meaning, key_policy, identity: &identity };
        let read = policies.condition_keys(&request);
        let mut context = if explains {
            facts.context(&policies.all_condition_keys())
        } else {
            facts.context(&read)
        };
        context.override_with(check.values);
        let mut grants = key.into_iter().flat_map(|key| &key.grants);
        let grant = grants.find(|grant| covers(grant, &request, &facts));
        let verdict = policies.evaluate(&request, &context, grant.map(|it| it.grant_id.as_str()));
        let allowed = verdict.outcome == Outcome::Allow;
        Decision {
            allowed,
            decided_by: verdict.decided_by,
            watches: if allowed { policies.find_watches(&request, &context) } else { Vec::new() },
            values: read.into_iter().map(|key| (key.clone(), context.get(key).to_vec())).collect(),
            explanation: match explains && !allowed {
                true => {
                    policies.explain(&request, &context).with_grant(grant.is_some()).to_string()
                }
                false => String::new(),
            },
        }
    }
}

/// Whether a suspension is in force.
pub(super) fn is_stopped(principal: &PrincipalInfo) -> bool {
    principal.suspended_ms != 0 && !principal.is_suspension_overridden
}

fn is_open_to_suspended(action: &str) -> bool {
    Action::OPEN_TO_SUSPENDED_PRINCIPALS.iter().any(|open| open.policy_name() == action)
}

/// Whether a grant allows the request.
fn covers(grant: &GrantListEntry, request: &AccessRequest<'_>, facts: &Facts<'_>) -> bool {
    let caller = facts.domain.principal_arn(request.principal);
    let is_caller = |arn: &String| {
        let arn = without_role_path(arn);
        let is_account = arn.ends_with(":root") && account_in(&arn) == Some(request.account);
        is_account && request.account != request.resource_account
            || arn == caller
            || request.roles.iter().any(|role| facts.domain.role_arn(role) == arn)
    };
    if request.action == "kms:RetireGrant" && grant.retiring_principal.iter().any(is_caller) {
        return true;
    }
    if !is_caller(&grant.grantee_principal)
        || is_own_grant(&grant.issuer, facts.domain, facts.entry)
    {
        return false;
    }
    let constraints = grant.constraints.clone().unwrap_or_default();
    let rights = Grant {
        operations: &grant.operations,
        context_equals: &to_pairs(&constraints.encryption_context_equals),
        context_subset: &to_pairs(&constraints.encryption_context_subset),
    };
    match request.action.strip_prefix("kms:") {
        Some("CreateGrant") => rights.allows_delegation(&Grant {
            operations: &facts.list("Operations"),
            context_equals: &facts.parameters("EncryptionContextEquals."),
            context_subset: &facts.parameters("EncryptionContextSubset."),
        }),
        Some(operation) => rights.allows(operation, &facts.encryption_context()),
        None => false,
    }
}

pub(super) fn to_pairs(map: &BTreeMap<String, String>) -> Vec<(String, String)> {
    map.clone().into_iter().collect()
}
