//! The routes by which a principal may perform one action.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kms::access::{Facts, deny_meaning};
use conclave_kms::identity::is_own_grant;
use conclave_policy::{AccessRequest, IdentityPolicy, StatementEffect, without_role_path};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{GrantListEntry, PrincipalInfo};

use super::clause::{Clause, Probe};
use crate::access::model::{Key, Model, to_pairs};

/// Whether a name in the audit log matches the `oidc/ISSUER/SUBJECT` of a trust.
pub(crate) fn is_trusted(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start))
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) through: Vec<String>,
    pub(super) conditions: Vec<String>,
}

impl Route {
    fn of(allow: &Clause) -> Self {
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

/// One action on the key, with all statements.
pub(super) struct Question<'a> {
    model: &'a Model,
    key: &'a Key,
    operation: &'static str,
    action: String,
    of_key: Vec<Clause>,
    of_everybody: Vec<Clause>,
    of_roles: BTreeMap<&'a str, Vec<Clause>>,
}

impl<'a> Question<'a> {
    pub(super) fn new(model: &'a Model, key: &'a Key, operation: &'static str) -> Self {
        let action = format!("kms:{operation}");
        let split = |it: IdentityPolicy<'_>| {
            Clause::split_all(&format!("role:{}/{}", it.role, it.name), it.policy, &action)
        };
        let held = model.principals.values().flat_map(|principal| roles_at(principal, 0));
        let names: BTreeSet<&String> = held.chain(model.trusts.keys()).collect();
        let of_roles = names.into_iter().filter_map(|name| {
            Some((name.as_str(), model.role(name)?.identity_policies().flat_map(split).collect()))
        });
        let (of_roles, of_everybody) =
            (of_roles.collect(), split(model.settings.identity_policy()));
        let of_key = Clause::split_all("key-policy", &key.policy, &action);
        Self { model, key, operation, action, of_key, of_everybody, of_roles }
    }

    /// The routes with the roles that the principal still holds at `time_ms`.
    pub(super) fn routes(&self, principal: &PrincipalInfo, time_ms: u64) -> BTreeSet<Route> {
        let Self { model, key, action, .. } = self;
        let held = roles_at(principal, time_ms).filter(|role| model.role(role).is_some());
        let entry = Entry {
            principal: principal.name.clone(),
            roles: held.cloned().collect(),
            ..Entry::default()
        };
        let (account, tags) = (&model.domain.account, key.tags());
        let probe = Probe {
            request: AccessRequest {
                account,
                principal: &principal.name,
                roles: &entry.roles,
                action,
                resource: &key.metadata.arn,
                resource_account: account,
            },
            facts: Facts {
                domain: &model.domain,
                entry: &entry,
                member_region: None,
                action,
                principal_tags: &to_pairs(&principal.tags),
                key: Some(key.facts(&tags, model.now_ms, None)),
                settings: &model.settings,
                approvals: 0,
                mfa_age_seconds: None,
            },
            meaning: deny_meaning(model.feature_level),
        };
        let applies = |clause: &&Clause| clause.can_apply(&probe);
        let is_allow = |clause: &&Clause| clause.effect == StatementEffect::Allow;
        let of_roles = entry.roles.iter().flat_map(|role| &self.of_roles[role.as_str()]);
        let (role_allows, role_denies): (Vec<_>, Vec<_>) =
            of_roles.chain(&self.of_everybody).filter(applies).partition(is_allow);
        let (key_allows, key_denies): (Vec<_>, Vec<_>) =
            self.of_key.iter().filter(applies).partition(is_allow);

        let mut exceptions = Route::default();
        for deny in key_denies.iter().chain(&role_denies) {
            if deny.open.is_empty() {
                return BTreeSet::new();
            }
            exceptions.conditions.push(format!(
                "unless {} ({})",
                deny.open.join(" and "),
                deny.name
            ));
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
        routes.extend(key.grants.iter().filter_map(|grant| self.route_of_grant(grant, &entry)));
        routes.iter().map(|route| route.and(&exceptions)).collect()
    }

    fn route_of_grant(&self, grant: &GrantListEntry, entry: &Entry) -> Option<Route> {
        let (domain, grantee) = (&self.model.domain, without_role_path(&grant.grantee_principal));
        let is_grantee = grantee == domain.principal_arn(&entry.principal)
            || entry.roles.iter().any(|role| grantee == domain.role_arn(role));
        if !is_grantee
            || !grant.operations.iter().any(|listed| listed == self.operation)
            || is_own_grant(&grant.issuer, domain, entry)
        {
            return None;
        }
        let mut conditions = Vec::new();
        if self.operation == "CreateGrant" {
            conditions
                .push(format!("if the new grant allows at most {}", grant.operations.join(", ")));
        }
        let takes_context =
            conclave_policy::ConditionKey::EncryptionContextKeys.applies_to(&self.action);
        if let Some(constraints) = grant.constraints.as_ref().filter(|_| takes_context) {
            for (verb, pairs) in [
                ("equals", &constraints.encryption_context_equals),
                ("includes", &constraints.encryption_context_subset),
            ] {
                conditions.extend(
                    (!pairs.is_empty()).then(|| format!("if the context {verb} {pairs:?}")),
                );
            }
        }
        // The issuer may be one of the subjects that a trust with a wildcard covers.
        let session =
            grant.issuer.split_once(":assumed-role/").and_then(|(_, it)| it.split_once('/'));
        if let Some((_, issuer)) = session.filter(|(_, name)| is_trusted(&entry.principal, name)) {
            conditions.push(format!("unless the caller is {issuer} (the grant's issuer)"));
        }
        Some(Route { through: vec![format!("grant:{}", grant.grant_id)], conditions })
    }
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
