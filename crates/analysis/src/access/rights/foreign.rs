//! The routes of other accounts, each as a whole.
//!
//! The operators of an account decide who has its names, roles and tags, and the key's account cannot
//! see them. So everything about the caller becomes a printed condition.

use std::collections::BTreeSet;

use conclave_kms::access::{Facts, deny_meaning};
use conclave_kms::{DomainInfo, Scope};
use conclave_policy::{
    AccessRequest, AccountId, Policy, Principal, Selector, Statement, StatementEffect,
    without_role_path,
};
use conclave_proto::audit::Entry;

use super::clause::{Clause, Probe, Split, describes_principal};
use super::question::{Route, deny_exceptions, grant_route};
use crate::access::model::{Key, Model};
use crate::access::stand_in::allow_key;
use crate::account::account_in;

const OWN_ROLES: &str = "if a role of the caller allows it for this account's key";

/// The other accounts that the key's policy or grants name.
pub(super) fn named_accounts(model: &Model, key: &Key) -> BTreeSet<AccountId> {
    let grantees =
        key.grants.iter().filter_map(|it| AccountId::parse(account_in(&it.grantee_principal)?));
    let named = key.policy.principals().filter_map(|it| it.account().copied());
    named.chain(grantees).filter(|id| id.as_str() != model.domain.account).collect()
}

/// The routes by which some caller of `account` may perform `action`, which has its prefix.
pub(super) fn foreign_routes(
    model: &Model,
    key: &Key,
    account: AccountId,
    action: &str,
) -> BTreeSet<Route> {
    let arn = &key.metadata.arn;
    let is_shared = Scope::of_policy_action(action) == Some(Scope::Shared);
    let Some(identity) = allow_key(arn).filter(|_| is_shared) else { return BTreeSet::new() };
    let domain = DomainInfo { name: model.domain.name.clone(), account: account.to_string() };
    let tags = key.tags();
    let probe = Probe {
        request: AccessRequest {
            account: &domain.account,
            principal: "",
            roles: &[],
            action,
            resource: arn,
            resource_account: &model.domain.account,
        },
        facts: Facts {
            domain: &domain,
            entry: &Entry::default(),
            member_region: None,
            action,
            principal_tags: &[],
            key: Some(key.facts(&tags, model.now_ms, None)),
            settings: &model.settings,
            approvals: 0,
            mfa_age_seconds: None,
        },
        mode: model.settings.mode,
        meaning: deny_meaning(model.feature_level),
    };
    let mut clauses = split_for_account(&key.policy, account, action);
    clauses.retain(|clause| clause.can_apply_with(&probe, &identity));
    let (allows, denies): (Vec<_>, Vec<_>) =
        clauses.iter().partition(|clause| clause.effect == StatementEffect::Allow);
    let Some(exceptions) = deny_exceptions(denies) else { return BTreeSet::new() };

    let mut routes: Vec<_> = allows.into_iter().map(Route::of).collect();
    for grant in &key.grants {
        let grantee = without_role_path(&grant.grantee_principal);
        let Some(route) = grant_route(grant, action) else { continue };
        match grantee.rsplit(':').next() {
            _ if account_in(&grantee) != Some(account.as_str()) => {}
            Some("root") | None => routes.push(route),
            Some(name) => {
                routes.push(route.and(&Route::condition(&format!("if the caller is {name}"))))
            }
        }
    }
    routes.iter().map(|route| route.and(&Route::condition(OWN_ROLES)).and(&exceptions)).collect()
}

/// The clauses of the statements that can apply to a caller of `account`. Each then names the whole
/// account, and has the names of its original as an open condition.
fn split_for_account(policy: &Policy, account: AccountId, action: &str) -> Vec<Clause> {
    let split = Split { action, is_open: describes_principal, knows_resource: true };
    let mut clauses = Vec::new();
    for (number, statement) in (1_usize..).zip(&policy.statements) {
        let Some(conditions) = caller_conditions(statement, account) else { continue };
        let sid = statement.sid.clone().filter(|sid| !sid.is_empty());
        let statement = Statement {
            sid: sid.or_else(|| Some(number.to_string())),
            principals: Some(Selector {
                negated: false,
                values: vec![Principal::Account(account)],
            }),
            ..statement.clone()
        };
        let alone = Policy {
            kind: policy.kind,
            version: policy.version,
            id: None,
            statements: vec![statement],
        };
        for mut clause in split.clauses("key-policy", &alone) {
            clause.open.extend(conditions.clone());
            clauses.push(clause);
        }
    }
    clauses
}

/// What a caller of `account` must be for the statement to apply. `None` if it applies to nobody there.
fn caller_conditions(statement: &Statement, account: AccountId) -> Option<Vec<String>> {
    let Selector { negated, values } = statement.principals.as_ref()?;
    let denies = statement.effect == StatementEffect::Deny;
    let mut is_whole = false;
    let mut names = Vec::new();
    for named in values {
        match named {
            // No wildcard lets another account in, but a wildcard keeps it out.
            Principal::Everyone => is_whole |= denies,
            _ if named.account() != Some(&account) => {}
            Principal::Account(_) => is_whole = true,
            Principal::User(user) => names.push(format!("user/{}", user.name())),
            Principal::Role { name, .. } => names.push(format!("role/{name}")),
        }
    }
    let list = names.join(" or ");
    match (*negated, is_whole, names.is_empty()) {
        (true, ..) if !denies => None,
        (true, true, _) | (false, false, true) => None,
        (true, false, true) | (false, true, _) => Some(Vec::new()),
        (true, false, false) => Some(vec![format!("the caller is not {list}")]),
        (false, false, false) => Some(vec![format!("the caller is {list}")]),
    }
}
