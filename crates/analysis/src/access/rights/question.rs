//! The routes by which a principal may perform one action.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use conclave_kms::access::{Facts, deny_meaning};
use conclave_kms::identity::is_own_grant;
use conclave_policy::{
    AccessRequest, ConditionKey, IdentityPolicy, Mode, StatementEffect, without_role_path,
};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{GrantListEntry, PrincipalInfo};

use super::clause::{Clause, Probe, Split};
use crate::access::model::{Key, Model, is_stopped, to_pairs};

/// Whether a name in the audit log matches the `oidc/ISSUER/SUBJECT` of a trust.
pub(crate) fn is_trusted(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start))
}

/// A principal, or a stand-in for the subjects of a trust.
pub(super) struct Candidate {
    pub(super) principal: PrincipalInfo,
    /// The start of all routes: the trust and its claims.
    pub(super) entrance: Route,
}

/// The present or an imagined state in which requests are decided.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub(super) model: &'a Model,
    pub(super) target: Target<'a>,
    pub(super) mode: Mode,
    /// Selects properties of the principal or the key that count as unknown.
    pub(super) is_open: fn(&ConditionKey) -> bool,
}

/// The resource of the requests.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Key(&'a Key),
    /// An ARN or `*`.
    Other(&'a str),
    /// Any resource but a key.
    Any,
}

impl<'a> Scene<'a> {
    pub(super) fn of_key(model: &'a Model, key: &'a Key) -> Self {
        Self { model, target: Target::Key(key), mode: model.settings.mode, is_open: |_| false }
    }

    /// `action` has its prefix.
    pub(super) fn ask(self, action: &str) -> Question<'a> {
        let mut question = Question {
            scene: self,
            action: action.to_owned(),
            of_key: Vec::new(),
            of_everybody: Vec::new(),
            of_roles: RefCell::default(),
        };
        question.of_everybody = question.split_identity(self.model.settings.identity_policy());
        if let Some(key) = self.key() {
            question.of_key = question.split().clauses("key-policy", &key.policy);
        }
        question
    }

    /// A question for each of the `operations` on a key.
    pub(super) fn ask_all(self, operations: &[&str]) -> Vec<Question<'a>> {
        operations.iter().map(|operation| self.ask(&format!("kms:{operation}"))).collect()
    }

    fn key(self) -> Option<&'a Key> {
        match self.target {
            Target::Key(key) => Some(key),
            Target::Other(_) | Target::Any => None,
        }
    }

    fn resource(self) -> &'a str {
        match self.target {
            Target::Key(key) => &key.metadata.arn,
            Target::Other(resource) => resource,
            Target::Any => "*",
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) through: Vec<String>,
    pub(super) conditions: Vec<String>,
}

impl Route {
    pub(super) fn condition(text: &str) -> Self {
        Self { through: Vec::new(), conditions: vec![text.to_owned()] }
    }

    pub(super) fn of(allow: &Clause) -> Self {
        let conditions = allow.open.iter().map(|condition| format!("if {condition}")).collect();
        Self { through: vec![allow.name.clone()], conditions }
    }

    pub(super) fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.through.extend(other.through.iter().cloned());
        both.conditions
            .extend(other.conditions.iter().filter(|it| !self.conditions.contains(it)).cloned());
        both
    }
}

/// One action in a scene, with the statements about the action.
pub(super) struct Question<'a> {
    scene: Scene<'a>,
    action: String,
    of_key: Vec<Clause>,
    of_everybody: Vec<Clause>,
    /// Filled on demand, because most questions concern few principals.
    of_roles: RefCell<BTreeMap<String, Rc<[Clause]>>>,
}

impl Question<'_> {
    /// The routes with the roles that the principal still holds at `time_ms`.
    pub(super) fn routes(&self, principal: &PrincipalInfo, time_ms: u64) -> BTreeSet<Route> {
        let Self { scene, action, .. } = self;
        let model = scene.model;
        let held = roles_at(principal, time_ms).filter(|role| model.role(role).is_some());
        let entry = Entry {
            principal: principal.name.clone(),
            roles: held.cloned().collect(),
            ..Entry::default()
        };
        let account = &model.domain.account;
        let tags = scene.key().map(Key::tags).unwrap_or_default();
        let probe = Probe {
            request: AccessRequest {
                account,
                principal: &principal.name,
                roles: &entry.roles,
                action,
                resource: scene.resource(),
                resource_account: account,
            },
            facts: Facts {
                domain: &model.domain,
                entry: &entry,
                member_region: None,
                action,
                principal_tags: &to_pairs(&principal.tags),
                key: scene.key().map(|key| key.facts(&tags, model.now_ms, None)),
                settings: &model.settings,
                approvals: 0,
                mfa_age_seconds: None,
            },
            mode: scene.mode,
            meaning: deny_meaning(model.feature_level),
        };
        let applies = |clause: &&Clause| clause.can_apply(&probe);
        let is_allow = |clause: &&Clause| clause.effect == StatementEffect::Allow;
        let of_roles: Vec<_> = entry.roles.iter().map(|role| self.clauses_of(role)).collect();
        let of_roles = of_roles.iter().flat_map(|clauses| clauses.iter());
        let (role_allows, role_denies): (Vec<_>, Vec<_>) =
            of_roles.chain(&self.of_everybody).filter(applies).partition(is_allow);
        let (key_allows, key_denies): (Vec<_>, Vec<_>) =
            self.of_key.iter().filter(applies).partition(is_allow);

        let Some(mut exceptions) = deny_exceptions(key_denies.into_iter().chain(role_denies))
        else {
            return BTreeSet::new();
        };
        if is_stopped(principal) {
            exceptions.conditions.push("if an operator ends the suspension".to_owned());
        }
        let mut routes = Vec::new();
        for allow in key_allows {
            match allow.suffices(&probe) {
                true => routes.push(Route::of(allow)),
                false => {
                    routes.extend(role_allows.iter().map(|it| Route::of(allow).and(&Route::of(it))))
                }
            }
        }
        match scene.key() {
            Some(key) => {
                routes.extend(key.grants.iter().filter_map(|it| self.route_of_grant(it, &entry)));
            }
            None => routes.extend(role_allows.into_iter().map(Route::of)),
        }
        routes.iter().map(|route| route.and(&exceptions)).collect()
    }

    fn split(&self) -> Split<'_> {
        let knows_resource = !matches!(self.scene.target, Target::Any);
        Split { action: &self.action, is_open: self.scene.is_open, knows_resource }
    }

    fn split_identity(&self, owner: IdentityPolicy<'_>) -> Vec<Clause> {
        self.split().clauses(&format!("role:{}/{}", owner.role, owner.name), owner.policy)
    }

    fn clauses_of(&self, role: &str) -> Rc<[Clause]> {
        let split = || {
            let owners =
                self.scene.model.role(role).into_iter().flat_map(|it| it.identity_policies());
            owners.flat_map(|owner| self.split_identity(owner)).collect()
        };
        self.of_roles.borrow_mut().entry(role.to_owned()).or_insert_with(split).clone()
    }

    fn route_of_grant(&self, grant: &GrantListEntry, entry: &Entry) -> Option<Route> {
        let domain = &self.scene.model.domain;
        let grantee = without_role_path(&grant.grantee_principal);
        let is_grantee = grantee == domain.principal_arn(&entry.principal)
            || entry.roles.iter().any(|role| grantee == domain.role_arn(role));
        if !is_grantee || is_own_grant(&grant.issuer, domain, entry) {
            return None;
        }
        let mut route = grant_route(grant, &self.action)?;
        // The issuer may be one of the subjects that a trust with a wildcard covers.
        let session =
            grant.issuer.split_once(":assumed-role/").and_then(|(_, it)| it.split_once('/'));
        if let Some((_, issuer)) = session.filter(|(_, name)| is_trusted(&entry.principal, name)) {
            route.conditions.push(format!("unless the caller is {issuer} (the grant's issuer)"));
        }
        Some(route)
    }
}

/// The conditions under which none of the `denies` applies. `None` if one always applies.
pub(super) fn deny_exceptions<'a>(denies: impl IntoIterator<Item = &'a Clause>) -> Option<Route> {
    let mut exceptions = Route::default();
    for deny in denies {
        if deny.open.is_empty() {
            return None;
        }
        exceptions.conditions.push(format!("unless {} ({})", deny.open.join(" and "), deny.name));
    }
    Some(exceptions)
}

/// The route of a grantee. `None` if the grant lacks the action.
pub(super) fn grant_route(grant: &GrantListEntry, action: &str) -> Option<Route> {
    let operation = action.strip_prefix("kms:")?;
    if !grant.operations.iter().any(|listed| listed == operation) {
        return None;
    }
    let mut conditions = Vec::new();
    if operation == "CreateGrant" {
        conditions.push(format!("if the new grant allows at most {}", grant.operations.join(", ")));
    }
    let takes_context = ConditionKey::EncryptionContextKeys.applies_to(action);
    if let Some(constraints) = grant.constraints.as_ref().filter(|_| takes_context) {
        for (verb, pairs) in [
            ("equals", &constraints.encryption_context_equals),
            ("includes", &constraints.encryption_context_subset),
        ] {
            conditions
                .extend((!pairs.is_empty()).then(|| format!("if the context {verb} {pairs:?}")));
        }
    }
    Some(Route { through: vec![format!("grant:{}", grant.grant_id)], conditions })
}

fn roles_at(principal: &PrincipalInfo, time_ms: u64) -> impl Iterator<Item = &String> {
    let temporary = principal.temporary_roles.iter().filter(move |held| time_ms < held.until_ms);
    principal
        .roles
        .iter()
        .chain(temporary.map(|held| &held.role))
        .collect::<BTreeSet<_>>()
        .into_iter()
}
