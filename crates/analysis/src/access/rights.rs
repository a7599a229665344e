//! Who can use a key, and why.
//!
//! A *route* is one sufficient reason: a statement of each layer, or a grant. A request is allowed
//! exactly if all conditions of one of its principal's routes hold. Whether any request can meet the
//! conditions is left to the reader, so the answer never leaves out a principal.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::subject::{split_subject_name, subject_name};
use conclave_kms::access::{Facts, deny_meaning};
use conclave_kms::identity::is_own_grant;
use conclave_policy::{AccessRequest, IdentityPolicy, StatementEffect, without_role_path};
use conclave_proto::audit::Entry;
use conclave_proto::v1::{GrantListEntry, KeyMetadata, PrincipalInfo};
use serde::Serialize;

use super::clause::{Clause, Probe};
use super::model::{Key, Kinds, Model, to_pairs};
use super::transit_notes::transit_notes;
use crate::table::Table;
use crate::text::utc;

/// The actions with which a principal lets others use a key.
const DELEGATIONS: [&str; 2] = ["CreateGrant", "PutKeyPolicy"];

/// Everybody who can use a key now, or can let others use the key.
#[derive(Debug, Serialize)]
pub struct Rights {
    /// The ARN.
    pub key: String,
    /// The cryptographic actions that the key supports.
    pub uses: Vec<&'static str>,
    /// By principal.
    pub rights: Vec<Right>,
    /// Whether the caller could read all inputs.
    pub complete: bool,
    /// The limits of the answer.
    pub notes: Vec<String>,
}

/// A route of a principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Right {
    /// A name, or `oidc/ISSUER/SUBJECT` for a trust, possibly with a final `*`.
    pub principal: String,
    /// As in policies, without `kms:`.
    pub actions: Vec<&'static str>,
    /// `always`, or `conditional` if the route has conditions.
    pub access: &'static str,
    /// The trust, and the statements or the grant, which are needed together.
    pub through: Vec<String>,
    /// Each begins with `if` or `unless`.
    pub conditions: Vec<String>,
    /// The end of the temporary role that the route needs.
    pub until_ms: Option<u64>,
}

/// Finds the routes of all principals and trusts.
pub fn who_can(model: &Model, key: &Key) -> Rights {
    let uses = uses_of(&key.metadata);
    let candidates = candidates(model);
    let mut found: BTreeMap<_, Vec<&'static str>> = BTreeMap::new();
    for operation in uses.iter().copied().chain(DELEGATIONS) {
        let question = Question::new(model, key, operation);
        for (principal, entrance) in &candidates {
            let mut ends: Vec<u64> =
                principal.temporary_roles.iter().map(|it| it.until_ms).collect();
            ends.sort_unstable();
            let later: Vec<_> =
                ends.iter().map(|ms| (*ms, question.routes(principal, *ms))).collect();
            // A node lists only the temporary roles that are in force by the cluster's clock.
            for route in question.routes(principal, 0) {
                let end = later
                    .iter()
                    .find(|(_, left)| left.iter().all(|it| it.through != route.through));
                let group = (&principal.name, entrance.and(&route), end.map(|(ms, _)| *ms));
                found.entry(group).or_default().push(operation);
            }
        }
    }
    let rights = found.into_iter().map(|((principal, route, until_ms), actions)| Right {
        principal: principal.clone(),
        actions,
        access: if route.conditions.is_empty() { "always" } else { "conditional" },
        through: route.through,
        conditions: route.conditions,
        until_ms,
    });
    let complete = model.known == Kinds::ALL && key.knows_grants;
    Rights {
        key: key.metadata.arn.clone(),
        uses,
        rights: rights.collect(),
        complete,
        notes: notes(model, key),
    }
}

impl Rights {
    /// The routes for people.
    pub fn to_table(&self) -> Table {
        let rows = self.rights.iter().map(|right| {
            let mut when = right.conditions.clone();
            when.extend(right.until_ms.map(|ms| format!("until {} (temporary role)", utc(ms))));
            let when = if when.is_empty() { "always".to_owned() } else { when.join("; ") };
            [
                right.principal.clone(),
                self.describe(&right.actions),
                right.through.join(" + "),
                when,
            ]
        });
        Table::new("Who can use the key", ["PRINCIPAL", "ACTIONS", "THROUGH", "WHEN"], rows)
            .with_notes(&self.notes)
    }

    /// Names the missing uses, if that is shorter.
    fn describe(&self, actions: &[&str]) -> String {
        let missing: Vec<_> =
            self.uses.iter().copied().filter(|it| !actions.contains(it)).collect();
        if self.uses.len() <= 2 * missing.len() + 2 {
            return actions.join(", ");
        }
        let but = if missing.is_empty() { "" } else { " but " };
        let uses = format!("every use{but}{}", missing.join(" and "));
        let delegations = actions.iter().copied().filter(|it| DELEGATIONS.contains(it));
        delegations.chain([uses.as_str()]).collect::<Vec<_>>().join(", ")
    }
}

/// Whether a name in the audit log matches the `oidc/ISSUER/SUBJECT` of a trust.
pub(crate) fn is_trusted(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start))
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    through: Vec<String>,
    conditions: Vec<String>,
}

impl Route {
    fn of(allow: &Clause) -> Self {
        let conditions = allow.open.iter().map(|condition| format!("if {condition}")).collect();
        Self { through: vec![allow.name.clone()], conditions }
    }

    fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.through.extend(other.through.iter().cloned());
        both.conditions
            .extend(other.conditions.iter().filter(|it| !self.conditions.contains(it)).cloned());
        both
    }
}

/// One action on the key, with all statements.
struct Question<'a> {
    model: &'a Model,
    key: &'a Key,
    operation: &'static str,
    action: String,
    of_key: Vec<Clause>,
    of_everybody: Vec<Clause>,
    of_roles: BTreeMap<&'a str, Vec<Clause>>,
}

impl<'a> Question<'a> {
    fn new(model: &'a Model, key: &'a Key, operation: &'static str) -> Self {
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
    fn routes(&self, principal: &PrincipalInfo, time_ms: u64) -> BTreeSet<Route> {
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

/// The principals, and a stand-in for each trust, with the start of all their routes.
fn candidates(model: &Model) -> Vec<(PrincipalInfo, Route)> {
    // Without the roles or the mode, any route would be a guess.
    if !model.known.roles || !model.known.settings {
        return Vec::new();
    }
    let stored = model.principals.values().filter(|it| split_subject_name(&it.name).is_none());
    let mut all: Vec<_> = stored.map(|principal| (principal.clone(), Route::default())).collect();
    for (role, trusts) in &model.trusts {
        for trust in trusts {
            let name = subject_name(&trust.issuer, &trust.subject);
            let claims = trust
                .claims
                .iter()
                .map(|(name, value)| format!("if the token has {name}={value:?}"));
            let route =
                Route { through: vec![format!("trust:{role}")], conditions: claims.collect() };
            all.push((
                PrincipalInfo { name, roles: vec![role.clone()], ..Default::default() },
                route,
            ));
        }
    }
    all
}

fn uses_of(key: &KeyMetadata) -> Vec<&'static str> {
    let groups: [(bool, &[&str]); 6] = [
        (
            !key.encryption_algorithms.is_empty(),
            &["Encrypt", "Decrypt", "ReEncryptFrom", "ReEncryptTo"],
        ),
        (
            key.key_spec == "SYMMETRIC_DEFAULT",
            &[
                "GenerateDataKey",
                "GenerateDataKeyWithoutPlaintext",
                "GenerateDataKeyPair",
                "GenerateDataKeyPairWithoutPlaintext",
            ],
        ),
        (!key.signing_algorithms.is_empty(), &["Sign", "Verify"]),
        (!key.mac_algorithms.is_empty(), &["GenerateMac", "VerifyMac"]),
        (!key.key_agreement_algorithms.is_empty(), &["DeriveSharedSecret"]),
        (!key.encapsulation_algorithms.is_empty(), &["Encapsulate", "Decapsulate"]),
    ];
    groups
        .into_iter()
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, names)| names)
        .copied()
        .collect()
}

fn notes(model: &Model, key: &Key) -> Vec<String> {
    let KeyMetadata { key_state, enabled, multi_region, origin, .. } = &key.metadata;
    let state = format!("The key is {key_state}, so every use fails at present.");
    let notes = [
        (
            model.known != Kinds::ALL,
            "INCOMPLETE: the answer needs conclave:ListPrincipals, conclave:ListRoles and conclave:GetAccessSettings.",
        ),
        (!key.knows_grants, "INCOMPLETE: the grants were not read, for lack of kms:ListGrants."),
        (!enabled && key_state != "Updating", &state),
        (
            *multi_region,
            "A copy of the key in another domain has its own policy and grants; ask there too.",
        ),
        (
            model.principals.values().any(|it| !it.temporary_roles.is_empty()),
            "While a temporary role from k operators lasts, the holder's roles alone decide PutKeyPolicy.",
        ),
        (origin == "EXTERNAL", "The material was imported, so a copy may exist outside Conclave."),
    ];
    let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    notes.chain(transit_notes(model.feature_level, &key.metadata.aliases)).collect()
}
