//! Finds the values of a condition that no request can have.

use super::changes::selects_roles;
use super::environment::{Environment, is_account};
use super::findings::{describe_values, name_of, quoted};
use super::shape::{Class, Shape};
use crate::condition_key::{ConditionKey, ValueType};
use crate::syntax::condition::{Condition, Values, strip_role_path};
use crate::syntax::document::Statement;
use crate::syntax::pattern::{Pattern, Version};
use crate::syntax::wildcard::Token;

/// Numbers outside this range, read as seconds since 1970, lie before 1974 or after the year 5000.
const PLAUSIBLE_SECONDS: std::ops::Range<u64> = 126_230_400..100_000_000_000;

/// Describes the first value that cannot mean what the author wrote.
pub(super) fn find_defect(
    statement: &Statement,
    condition: &Condition,
    environment: &Environment,
) -> Option<String> {
    let Condition { operator, key, written, .. } = condition;
    let name = name_of(key);
    if key.definition().value_type == ValueType::Date {
        let is_odd = |text: &&String| text.parse().is_ok_and(|it| !PLAUSIBLE_SECONDS.contains(&it));
        if let Some(text) = written.iter().find(is_odd) {
            return Some(format!(
                "{} counts as seconds since 1970. Write the time as 2030-01-31T12:00:00Z",
                quoted(text)
            ));
        }
    }
    if let Values::Network(networks) = &condition.values {
        let is_odd = |index: &usize| {
            networks[*index].prefix == 0 && !networks[*index].address.is_unspecified()
        };
        let index = (0..networks.len()).find(is_odd)?;
        return Some(format!(
            "{} includes every address. Correct the prefix",
            quoted(&written[index])
        ));
    }
    let has_plain_star = |pattern: &&Pattern| {
        let is_plain = |token: &Token| matches!(token, Token::Text(text) if text.contains('*'));
        pattern.tokens.iter().any(is_plain) && !pattern.as_str().contains("${*}")
    };
    if let Some(pattern) = condition.patterns().iter().find(has_plain_star) {
        return Some(format!(
            "{operator} takes the * in {} as a plain character. Use StringLike or StringNotLike \
             for a wildcard, or write ${{*}} for the character",
            quoted(pattern.as_str())
        ));
    }
    let is_negated = operator.comparison.is_negated();
    let is_deny = statement.effect.is_restrictive();
    if *key == ConditionKey::PrincipalArn
        && is_deny
        && is_negated
        && !environment.has_sessions
        && written.iter().any(|text| text.ends_with(":user/*"))
    {
        return Some(format!(
            "every caller is a user here, so the exception for user/* in {name} exempts everybody. \
             Name the denied roles under Principal"
        ));
    }
    // An exception for a role counts only within the roles that another condition selects.
    let sees_roles = environment.has_sessions
        || is_deny && (!is_negated || statement.conditions.iter().any(selects_roles));
    let (shapes, advice) = shapes_of(key, sees_roles, environment)?;
    let fits = |pattern: &Pattern| {
        shapes.iter().any(|shape| shape.fits(pattern, operator.comparison.ignores_case()))
    };
    let fits_without_path = |pattern: &Pattern| {
        let stripped = strip_role_path(pattern.as_str()).filter(|_| sees_roles);
        stripped
            .is_some_and(|it| Pattern::parse(&it, true, Version::V2012).is_ok_and(|it| fits(&it)))
    };
    let unfit = condition.patterns().iter().find(|it| !fits(it) && !fits_without_path(it))?;
    let result = if is_negated { "exempts" } else { "matches" };
    Some(format!(
        "{name} is never {} here, so the value {result} nothing. {advice}",
        quoted(unfit.as_str())
    ))
}

/// The possible values of a key, and a sentence that describes the values.
fn shapes_of(
    key: &ConditionKey,
    sees_roles: bool,
    environment: &Environment,
) -> Option<(Vec<Shape>, String)> {
    use ConditionKey as K;
    let run = |class| vec![Shape::default().run(class)];
    let (user, role) = (Shape::user_arn(environment), Shape::role_arn(environment));
    let (shapes, advice) = match key {
        // A list of accounts, regions or types can name other places too. Only the whole list counts.
        K::RequestedRegion | K::NodeRegion | K::PrincipalType => return None,
        _ if is_account(key) => {
            (vec![Shape::default().account(&Environment::default())], "An account has 12 digits")
        }
        K::PrincipalArn if !sees_roles => (
            vec![user],
            "In an Allow or an exception, the key is user/NAME in the domain's account, and never \
             the ARN of a role. Name a role under Principal or NotPrincipal",
        ),
        K::GranteePrincipal | K::RetiringPrincipal if !environment.is_single_account => (
            vec![user, role, Shape::literal("arn:aws:iam::").account(environment).text(":root")],
            "Write the ARN of a user, of a role or of another account. Users and roles have no paths here",
        ),
        K::PrincipalArn | K::GranteePrincipal | K::RetiringPrincipal => (
            vec![user, role],
            "Write user/NAME or role/NAME in the domain's account. Users and roles have no paths here",
        ),
        K::Username => (run(Class::UserName), "Write the name in the certificate, in lower case"),
        K::Roles => (run(Class::Name), "Write the name of the role, not an ARN"),
        K::RequestAlias | K::ResourceAliases => {
            (vec![Shape::literal("alias/").run(Class::Any)], "Write alias/NAME")
        }
        K::SourceIp => (run(Class::Address), "Use IpAddress or NotIpAddress"),
        _ => match key.definition().value_type {
            ValueType::Date => (run(Class::Digit), "Use an operator for dates"),
            ValueType::Number => (run(Class::Digit), "Use an operator for numbers"),
            ValueType::Bool => (["true", "false"].map(Shape::literal).to_vec(), "Use Bool"),
            _ => {
                let values = environment.values_of(key)?;
                let shapes = values.iter().map(|value| Shape::literal(value)).collect();
                return Some((shapes, describe_values(&values)));
            }
        },
    };
    Some((shapes, advice.to_owned()))
}
