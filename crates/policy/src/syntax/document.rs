//! The policy document and its statements.

use conclave_proto::Feature;

use super::account::AccountId;
use super::condition::{Condition, parse_conditions};
use super::element::{ObjectReader, Selector, one_or_many, parse_string, parse_strings};
use super::json::Json;
use super::pattern::{Pattern, Version};
use super::principal::{Principal, parse_principals};
use crate::action::{CONCLAVE_ACTIONS, KMS_ACTIONS};
use crate::condition_key::ConditionKey;
use crate::error::{ElementError, PolicyError, truncated};
use crate::limits::{POLICY_BYTES_MAX, STATEMENTS_MAX};

/// A policy document.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    /// Key policy or identity policy.
    pub kind: PolicyKind,
    /// The version of the policy language.
    pub version: Version,
    /// The `Id` element, a label for people.
    pub id: Option<String>,
    /// The statements. Never empty.
    pub statements: Vec<Statement>,
}

/// The place of a policy, which determines the allowed elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind {
    /// The policy of a key. Every statement names principals.
    Key,
    /// A policy of a role. The statements name no principals, and may name `conclave:` actions.
    Identity,
}

/// A statement of a policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    /// The `Sid` element, a label for people.
    pub sid: Option<String>,
    /// What happens to a request that matches.
    pub effect: StatementEffect,
    /// `Principal` or `NotPrincipal`. `None` in an identity policy.
    pub principals: Option<Selector<Principal>>,
    /// `Action` or `NotAction`: `*`, or action names with wildcards.
    pub actions: Selector<Pattern>,
    /// `Resource` or `NotResource`: `*`, or ARNs with wildcards.
    pub resources: Selector<Pattern>,
    /// The statement applies only if all conditions hold.
    pub conditions: Vec<Condition>,
}

/// The `Effect` element of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatementEffect {
    /// Allows the request, unless a `Deny` statement applies.
    Allow,
    /// Denies the request, overriding any `Allow`.
    Deny,
    /// Decides nothing, but marks the audit entry of a successful request. It matches like a `Deny`.
    Alert,
}

impl StatementEffect {
    /// Whether the statement works against the caller, and so also matches in case of doubt.
    pub fn is_restrictive(self) -> bool {
        match self {
            Self::Allow => false,
            Self::Deny | Self::Alert => true,
        }
    }

    /// The name in policy documents.
    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "Allow",
            Self::Deny => "Deny",
            Self::Alert => "Alert",
        }
    }
}

impl Policy {
    /// Parses a policy document.
    ///
    /// # Errors
    /// Fails if any part of the document is invalid or unknown.
    pub fn parse(document: &str, kind: PolicyKind) -> Result<Self, PolicyError> {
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
            statements.push(Statement::parse(number, json, kind, version)?);
        }
        members.finish("Version, Id and Statement")?;
        let policy = Self { kind, version, id, statements };
        policy.check_limits()?;
        Ok(policy)
    }

    /// The entries of all `Principal` and `NotPrincipal` elements.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        let selectors = self.statements.iter().flat_map(|statement| &statement.principals);
        selectors.flat_map(|selector| &selector.values)
    }

    /// The first entry of an `Action` or `NotAction` element that matches no action except the
    /// `new` ones. A version that lacks these actions refuses the policy.
    pub fn find_action_needing(&self, new: &[String]) -> Option<&str> {
        let is_old = |action: &&&str| new.iter().all(|name| name != **action);
        let old: Vec<_> = KMS_ACTIONS.iter().chain(CONCLAVE_ACTIONS).filter(is_old).collect();
        let mut patterns = self.statements.iter().flat_map(|statement| &statement.actions.values);
        let found =
            patterns.find(|pattern| !old.iter().any(|action| pattern.matches_action(action)));
        found.map(Pattern::as_str)
    }

    /// The condition key with the highest feature level.
    pub fn newest_condition_key(&self) -> Option<&ConditionKey> {
        let keys = self.statements.iter().flat_map(Statement::condition_keys);
        keys.max_by_key(|key| key.feature().map(Feature::level))
    }

    /// Checks that all principals in the policy belong to `account`.
    ///
    /// # Errors
    /// [`PolicyError::Principal`] for the first principal of a different account, and
    /// [`PolicyError::DeniesNobody`] if a Deny exempts the whole account.
    pub fn check_account(&self, account: &str) -> Result<(), PolicyError> {
        self.check_accounts(|id| id.as_str() == account)
    }

    /// Like [`Self::check_account`], for a policy that may name several accounts.
    ///
    /// # Errors
    /// As for [`Self::check_account`].
    pub fn check_accounts(&self, is_known: impl Fn(AccountId) -> bool) -> Result<(), PolicyError> {
        for (number, statement) in self.statements.iter().enumerate() {
            let Some(principals) = &statement.principals else { continue };
            for principal in &principals.values {
                if principals.negated && principal.is_collective() {
                    let path = format!("Statement[{number}].NotPrincipal");
                    return Err(PolicyError::DeniesNobody { path });
                }
                if principal.account().is_none_or(|id| is_known(*id)) {
                    continue;
                }
                let member = if principals.negated { "NotPrincipal" } else { "Principal" };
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
    /// The keys of the conditions and of the policy variables.
    pub(crate) fn condition_keys(&self) -> impl Iterator<Item = &ConditionKey> {
        let values = self.conditions.iter().flat_map(Condition::patterns);
        let variables = self.resources.values.iter().chain(values).flat_map(Pattern::variables);
        self.conditions.iter().map(|condition| &condition.key).chain(variables)
    }

    /// The `Sid`, or else the position in the policy, counted from 1.
    pub(crate) fn label(&self, index: usize) -> String {
        match self.sid.as_deref() {
            None | Some("") => (index + 1).to_string(),
            Some(sid) => truncated(sid),
        }
    }

    fn parse(
        number: usize,
        json: Json,
        kind: PolicyKind,
        version: Version,
    ) -> Result<Self, PolicyError> {
        let mut members = ObjectReader::new(format!("Statement[{number}]"), json)?;
        let path = members.path_of("Sid");
        let sid = members.take("Sid").map(|json| parse_string(&path, json)).transpose()?;
        let path = members.path_of("Effect");
        let effect = match parse_string(&path, members.require("Effect")?)?.as_str() {
            "Allow" => StatementEffect::Allow,
            "Deny" => StatementEffect::Deny,
            "Alert" => StatementEffect::Alert,
            other => return Err(ElementError::value(other, "Allow, Deny or Alert").at(&path)),
        };
        let principals = match kind {
            PolicyKind::Key => Some(parse_principals(&mut members)?),
            PolicyKind::Identity => None,
        };
        if effect == StatementEffect::Allow && principals.as_ref().is_some_and(|p| p.negated) {
            let advice = "With Allow, the element admits every future principal. Use Principal";
            return Err(ElementError::not_allowed("NotPrincipal", advice).at(&path));
        }
        for member in ["Principal", "NotPrincipal"] {
            if members.take(member).is_some() {
                let advice =
                    "An identity policy applies to the holders of its role. Remove the element";
                return Err(ElementError::not_allowed(member, advice).at(&members.path_of(member)));
            }
        }
        let actions =
            parse_patterns(&mut members, "Action", "NotAction", |text| parse_action(text, kind))?;
        let resources = parse_patterns(&mut members, "Resource", "NotResource", |text| {
            parse_resource(text, version)
        })?;
        let path = members.path_of("Condition");
        let conditions = match members.take("Condition") {
            None => Vec::new(),
            Some(json) => parse_conditions(path, json, version)?,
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
    parse: impl Fn(&str) -> Result<Pattern, ElementError>,
) -> Result<Selector<Pattern>, PolicyError> {
    let (json, member, negated) = statement.take_either(name, negated_name)?;
    let path = statement.path_of(member);
    let mut values = Vec::new();
    for text in parse_strings(&path, json)? {
        values.push(parse(&text).map_err(|error| error.at(&path))?);
    }
    Ok(Selector { negated, values })
}

fn parse_action(text: &str, kind: PolicyKind) -> Result<Pattern, ElementError> {
    if text == "*" {
        return Ok(Pattern::action(text));
    }
    let (service, name) = text.split_once(':').unwrap_or_default();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"*?".contains(&byte);
    let is_name = !name.is_empty() && name.bytes().all(is_plain);
    let known = match (service.to_ascii_lowercase().as_str(), kind) {
        ("kms", _) if is_name => KMS_ACTIONS,
        ("conclave", PolicyKind::Identity) if is_name => CONCLAVE_ACTIONS,
        ("conclave", PolicyKind::Key) => {
            let advice =
                "A key policy governs only kms: actions. Move the action to a role's policy";
            return Err(ElementError::not_allowed(text, advice));
        }
        _ => {
            return Err(ElementError::value(
                text,
                "'*', or kms: or conclave: and letters with * and ?",
            ));
        }
    };
    let pattern = Pattern::action(text);
    if !known.iter().any(|action| pattern.matches_action(action)) {
        return Err(ElementError::Action { action: truncated(text) });
    }
    Ok(pattern)
}

fn parse_resource(text: &str, version: Version) -> Result<Pattern, ElementError> {
    let is_complete = text.ends_with('*') || text.split(':').count() >= 6;
    let is_arn = text.starts_with("arn:") && is_complete && !text.chars().any(char::is_control);
    if text != "*" && !is_arn {
        return Err(ElementError::value(text, "'*' or an ARN"));
    }
    Pattern::parse(text, true, version)
}
