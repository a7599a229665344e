//! The policy document and its statements.

use crate::condition::{Condition, conditions};
use crate::error::{Fault, PolicyError};
use crate::json::Json;
use crate::parts::{Members, one_or_many, text, texts};
use crate::pattern::Pattern;
use crate::principal::{AccountId, Principal, principals};

/// Maximum size of a document in bytes, as in AWS KMS.
pub const POLICY_BYTES_MAX: usize = 32 << 10;
/// Maximum number of statements in a policy. Evaluating a request visits every statement.
pub const STATEMENTS_MAX: usize = 100;
/// Maximum number of principals, actions or resources in a statement, and of values in a condition.
pub const VALUES_MAX: usize = 1000;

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
    pub effect: Effect,
    /// `Principal` or `NotPrincipal`.
    pub principals: Listed<Principal>,
    /// `Action` or `NotAction`: `*`, or `kms:` and an operation name with wildcards.
    pub actions: Listed<Pattern>,
    /// `Resource` or `NotResource`: `*`, or ARNs with wildcards.
    pub resources: Listed<Pattern>,
    /// The statement applies only if all conditions hold.
    pub conditions: Vec<Condition>,
}

/// The `Effect` element of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Allows the request, unless a `Deny` statement applies.
    Allow,
    /// Denies the request, overriding any `Allow`.
    Deny,
}

/// The values of an element that has a negated form, such as `Action` and `NotAction`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<T> {
    /// True for the `Not…` form, which selects everything except the values.
    pub except: bool,
    /// The listed values. Never empty.
    pub of: Vec<T>,
}

impl<T> Listed<T> {
    pub(crate) fn covers(&self, is: impl Fn(&T) -> bool) -> bool {
        self.of.iter().any(is) != self.except
    }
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
        let mut members = Members::of(String::new(), Json::parse(document)?)?;
        let version = match members.take("Version") {
            None => Version::V2008,
            Some(json) => match text("Version", json)?.as_str() {
                "2008-10-17" => Version::V2008,
                "2012-10-17" => Version::V2012,
                other => return Err(Fault::value(other, "2012-10-17 or 2008-10-17").at("Version")),
            },
        };
        let id = members.take("Id").map(|json| text("Id", json)).transpose()?;
        let given = one_or_many("Statement", members.require("Statement")?, STATEMENTS_MAX)?;
        let statements = given.into_iter().enumerate();
        let statements = statements.map(|(number, json)| Statement::parse(number, json));
        let statements = statements.collect::<Result<_, _>>()?;
        members.end("Version, Id and Statement")?;
        Ok(Self { version, id, statements })
    }

    /// Checks that all principals in the policy belong to `account`.
    ///
    /// # Errors
    /// [`PolicyError::Principal`] for the first principal of a different account.
    pub fn check_account(&self, account: &str) -> Result<(), PolicyError> {
        let is_other = |of: &AccountId| of.as_str() != account;
        for (number, statement) in self.statements.iter().enumerate() {
            let named = statement.principals.of.iter();
            let mut foreign = named.filter(|principal| principal.account().is_some_and(is_other));
            if let Some(principal) = foreign.next() {
                let member = if statement.principals.except { "NotPrincipal" } else { "Principal" };
                return Err(PolicyError::Principal {
                    at: format!("Statement[{number}].{member}.AWS"),
                    value: principal.to_string(),
                });
            }
        }
        Ok(())
    }
}

impl Statement {
    fn parse(number: usize, json: Json) -> Result<Self, PolicyError> {
        let mut members = Members::of(format!("Statement[{number}]"), json)?;
        let at = members.at("Sid");
        let sid = members.take("Sid").map(|json| text(&at, json)).transpose()?;
        let at = members.at("Effect");
        let effect = match text(&at, members.require("Effect")?)?.as_str() {
            "Allow" => Effect::Allow,
            "Deny" => Effect::Deny,
            other => return Err(Fault::value(other, "Allow or Deny").at(&at)),
        };
        let principals = principals(&mut members)?;
        let (is_action, action) = (is_action, "'*', or kms: and letters with * and ?");
        let actions = patterns(&mut members, "Action", "NotAction", is_action, action)?;
        let (is_resource, resource) = (is_resource, "'*' or an ARN");
        let resources = patterns(&mut members, "Resource", "NotResource", is_resource, resource)?;
        let at = members.at("Condition");
        let conditions = match members.take("Condition") {
            None => Vec::new(),
            Some(json) => conditions(at, json)?,
        };
        members.end(
            "Sid, Effect, Principal, NotPrincipal, Action, NotAction, Resource, NotResource and \
             Condition",
        )?;
        Ok(Self { sid, effect, principals, actions, resources, conditions })
    }
}

fn patterns(
    statement: &mut Members,
    one: &'static str,
    other: &'static str,
    is_one: fn(&str) -> bool,
    wanted: &'static str,
) -> Result<Listed<Pattern>, PolicyError> {
    let (json, member, except) = statement.either(one, other)?;
    let at = statement.at(member);
    let checked = |text: String| match is_one(&text) {
        true => Ok(Pattern::new(text)),
        false => Err(Fault::value(&text, wanted).at(&at)),
    };
    let of = texts(&at, json)?.into_iter().map(checked).collect::<Result<_, _>>()?;
    Ok(Listed { except, of })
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
