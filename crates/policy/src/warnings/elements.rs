//! Warnings about the principals, the actions and the resources of a statement.

use super::environment::Environment;
use super::findings::{Findings, quoted};
use super::shape::Shape;
use crate::action::is_action_on_key;
use crate::syntax::document::{Statement, StatementEffect};
use crate::syntax::pattern::Pattern;
use crate::syntax::principal::{Principal, is_role_name};

const ALIAS_ACTIONS: [&str; 3] = ["kms:CreateAlias", "kms:UpdateAlias", "kms:DeleteAlias"];

pub(super) fn check_principals(
    statement: &Statement,
    environment: &Environment,
    findings: &mut Findings,
) {
    let Some(named) = &statement.principals else { return };
    if named.negated {
        findings.advise(
            "Deny with NotPrincipal exempts every caller who is named by user or role, and a \
             node refuses the account in the list. AWS needs the account in the list",
        );
    }
    let is_deny = statement.effect.is_restrictive();
    for principal in &named.values {
        let (name, known) = match principal {
            Principal::Everyone | Principal::Account(_) => continue,
            Principal::User(user) => (user.name(), &environment.users),
            Principal::Role { name, .. } if is_deny && !named.negated => {
                (name.rsplit('/').next().unwrap_or(name), &environment.roles)
            }
            Principal::Role { name, .. } => (name.as_str(), &environment.roles),
        };
        if !is_role_name(name) {
            findings.defect(format!("{principal} matches nobody. Name a role without a path"));
        } else if !principal.is_foreign(environment.account.as_deref())
            && known.as_ref().is_some_and(|known| !known.contains(name))
        {
            let text = format!("{principal} does not exist, and matches nobody. Check the name");
            // An Allow often outlives a principal who has left.
            findings.add(text, is_deny);
        }
    }
}

/// `actions` are the actions that the statement matches, and for which the policy is consulted.
pub(super) fn check_actions(statement: &Statement, actions: &[&str], findings: &mut Findings) {
    if actions.is_empty() {
        findings.defect(match statement.principals {
            None => "NotAction excludes every action, so the statement has no effect",
            Some(_) => {
                "the statement has no action on an existing key, and so no effect in a key policy. \
                 Move the statement to a role's policy"
            }
        });
    }
    let is_allow = statement.effect == StatementEffect::Allow;
    if is_allow && statement.actions.negated && actions.contains(&"conclave:UpdateRole") {
        findings.advise(
            "Allow with NotAction includes the conclave: actions, so the holder can change roles. \
             List the allowed actions under Action",
        );
    }
}

pub(super) fn check_resources(
    statement: &Statement,
    actions: &[&str],
    environment: &Environment,
    findings: &mut Findings,
) {
    let resources = &statement.resources;
    if resources.negated && resources.values.iter().any(|resource| resource.as_str() == "*") {
        return findings
            .defect("NotResource excludes every resource, so the statement has no effect");
    }
    let is_key_policy = statement.principals.is_some();
    let mut shapes = vec![Shape::literal("*")];
    if actions.iter().any(|action| is_action_on_key(action)) {
        shapes.push(match environment.key_arn.as_deref().filter(|_| is_key_policy) {
            Some(arn) => Shape::literal(arn),
            None if is_key_policy => Shape::kms_arn(environment, "key"),
            None => Shape::kms_arn(&environment.with_any_account(), "key"),
        });
    }
    if !is_key_policy && actions.iter().any(|action| ALIAS_ACTIONS.contains(action)) {
        shapes.push(Shape::kms_arn(environment, "alias"));
    }
    if actions.iter().any(|action| action.starts_with("conclave:")) {
        shapes.extend([Shape::user_arn(environment), Shape::role_arn(environment)]);
    }
    let is_unfit = |resource: &&Pattern| !shapes.iter().any(|shape| shape.fits(resource, false));
    let Some(unfit) = resources.values.iter().find(is_unfit) else { return };
    let advice = if shapes.len() == 1 {
        "These actions have no resource. Write *".to_owned()
    } else if unfit.as_str().contains(":alias/") && is_key_policy {
        "The resource of a key policy is never an alias. Use kms:ResourceAliases".to_owned()
    } else if is_key_policy {
        "Write *, which means this key".to_owned()
    } else {
        let region = environment.region.as_deref().unwrap_or("DOMAIN");
        let account = environment.account.as_deref().unwrap_or("ACCOUNT");
        format!(
            "A key is arn:aws:kms:{region}:{account}:key/ID, also if the request names an alias; \
             select keys by alias with kms:ResourceAliases. Users and roles have no paths"
        )
    };
    let resource = quoted(unfit.as_str());
    findings.defect(format!("no action of the statement has the resource {resource}. {advice}"));
}
