//! The policy document and its statements.

use crate::condition::{Condition, parse_conditions};
use crate::element::{ObjectReader, Selector, one_or_many, parse_string, parse_strings};
use crate::error::{ElementError, PolicyError};
use crate::json::Json;
use crate::limits::{POLICY_BYTES_MAX, STATEMENTS_MAX};
use crate::pattern::Pattern;
use crate::principal::{Principal, parse_principals};

/// A policy document.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// The version of the policy language.
    pub version: Version,
    /// The `Id` element, a label for people.
    pub id: Option<String>,
    /// The statements. Never empty.
    pub statements: Vec<Statement>,
}

/// A version of the policy language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// 2008-10-17, the default. Has no policy variables.
    V2008,
    /// 2012-10-17.
    V2012,
}

/// A statement of a policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// The `Sid` element, a label for people.
    pub sid: Option<String>,
    /// Allow or deny.
    pub effect: StatementEffect,
    /// `Principal` or `NotPrincipal`.
    pub principals: Selector<Principal>,
    /// `Action` or `NotAction`: `*`, or `kms:` and an operation name with wildcards.
    pub actions: Selector<Pattern>,
    /// `Resource` or `NotResource`: `*`, or ARNs with wildcards.
    pub resources: Selector<Pattern>,
    /// The statement applies only if all conditions hold.
    pub conditions: Vec<Condition>,
}

/// The `Effect` element of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementEffect {
    /// Allows the request, unless a `Deny` statement applies.
    Allow,
    /// Denies the request, overriding any `Allow`.
    Deny,
}

impl Policy {
    /// Parses a policy document.
    ///
    /// # Errors
    /// Fails if any part of the document is invalid or unknown.
    pub fn parse(document: &str) -> Result<Self, PolicyError> {
        if document.len() > POLICY_BYTES_MAX {
            return Err(PolicyError::TooLong { bytes: document.len() });
        }
        let allowed = |c: &char| matches!(c, '\t' | '\n' | '\r' | '\u{20}'..='\u{ff}');
        if let Some(other) = document.chars().find(|c| !allowed(c)) {
            return Err(PolicyError::Character { code: other.into() });
        }
        let mut members = ObjectReader::new(String::new(), Json::parse(document)?)?;
        let version = match members.take("Version") {
            None => Version::V2008,
            Some(json) => match parse_string("Version", json)?.as_str() {
                "2008-10-17" => Version::V2008,
                "2012-10-17" => Version::V2012,
                other => {
                    return Err(
                        ElementError::value(other, "2012-10-17 or 2008-10-17").at("Version")
                    );
                }
            },
        };
        let id = members.take("Id").map(|json| parse_string("Id", json)).transpose()?;
        let given = one_or_many("Statement", members.require("Statement")?, STATEMENTS_MAX)?;
        let mut statements = Vec::new();
        for (number, json) in given.into_iter().enumerate() {
            statements.push(Statement::parse(number, json)?);
        }
        members.finish("Version, Id and Statement")?;
        Ok(Self { version, id, statements })
    }

    /// Checks that all principals in the policy belong to `account`.
    ///
    /// # Errors
    /// [`PolicyError::Principal`] for the first principal of a different account.
    pub fn check_account(&self, account: &str) -> Result<(), PolicyError> {
        for (number, statement) in self.statements.iter().enumerate() {
            for principal in &statement.principals.values {
                if principal.account().is_none_or(|id| id.as_str() == account) {
                    continue;
                }
                let member =
                    if statement.principals.negated { "NotPrincipal" } else { "Principal" };
                return Err(PolicyError::Principal {
                    path: format!("Statement[{number}].{member}.AWS"),
                    value: principal.to_string(),
                });
            }
        }
        Ok(())
    }
}

impl Statement {
    fn parse(number: usize, json: Json) -> Result<Self, PolicyError> {
        let mut members = ObjectReader::new(format!("Statement[{number}]"), json)?;
        let path = members.path_of("Sid");
        let sid = members.take("Sid").map(|json| parse_string(&path, json)).transpose()?;
        let path = members.path_of("Effect");
        let effect = match parse_string(&path, members.require("Effect")?)?.as_str() {
            "Allow" => StatementEffect::Allow,
            "Deny" => StatementEffect::Deny,
            other => return Err(ElementError::value(other, "Allow or Deny").at(&path)),
        };
        let principals = parse_principals(&mut members)?;
        let expected = "'*', or kms: and letters with * and ?";
        let actions = parse_patterns(&mut members, "Action", "NotAction", is_action, expected)?;
        let expected = "'*' or an ARN";
        let resources =
            parse_patterns(&mut members, "Resource", "NotResource", is_resource, expected)?;
        let path = members.path_of("Condition");
        let conditions = match members.take("Condition") {
            None => Vec::new(),
            Some(json) => parse_conditions(path, json)?,
        };
        members.finish(
            "Sid, Effect, Principal, NotPrincipal, Action, NotAction, Resource, NotResource and \
             Condition",
        )?;
        Ok(Self { sid, effect, principals, actions, resources, conditions })
    }
}

fn parse_patterns(
    statement: &mut ObjectReader,
    name: &'static str,
    negated_name: &'static str,
    is_valid: fn(&str) -> bool,
    expected: &'static str,
) -> Result<Selector<Pattern>, PolicyError> {
    let (json, member, negated) = statement.take_either(name, negated_name)?;
    let path = statement.path_of(member);
    let mut values = Vec::new();
    for text in parse_strings(&path, json)? {
        if !is_valid(&text) {
            return Err(ElementError::value(&text, expected).at(&path));
        }
        values.push(Pattern::new(text));
    }
    Ok(Selector { negated, values })
}

fn is_action(text: &str) -> bool {
    let named = text.split_once(':').is_some_and(|(service, name)| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"*?".contains(&byte);
        service.eq_ignore_ascii_case("kms") && !name.is_empty() && name.bytes().all(plain)
    });
    text == "*" || named
}

fn is_resource(text: &str) -> bool {
    text == "*" || text.starts_with("arn:") && !text.chars().any(char::is_control)
}
