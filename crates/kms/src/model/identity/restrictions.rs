//! The claims by which an issuer restricts the sessions of a token, as in AWS STS.
//!
//! They never give more than a trust does. A malformed claim voids the token, because ignoring it
//! would give more than the issuer has allowed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::Value;

pub(crate) const ROLES_CLAIM: &str = "https://aws.amazon.com/roles";
const DURATION_CLAIM: &str = "https://aws.amazon.com/session_duration";
const NAME_CLAIM: &str = "https://aws.amazon.com/role_session_name";

/// A session lasts 15 minutes to 12 hours, as in AWS STS.
const DURATION_SECONDS: RangeInclusive<u32> = 900..=43_200;

/// A field is `None` if the token lacks the claim.
#[derive(Debug)]
pub(crate) struct Restrictions {
    role_arns: Option<Vec<String>>,
    pub(crate) duration_seconds_max: Option<u32>,
    pub(crate) session_name: Option<String>,
}

/// A restricting claim whose value is unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The token's claim {name} must be {form}; correct it at the issuer")]
pub struct MalformedClaim {
    name: &'static str,
    form: &'static str,
}

impl Restrictions {
    pub(crate) fn parse(claims: &BTreeMap<String, Value>) -> Result<Self, MalformedClaim> {
        let duration_form = "a whole number of seconds from 900 to 43200";
        let name_form = "2 to 64 of A-Z, a-z, 0-9 and +=,.@_-";
        Ok(Self {
            role_arns: read(claims, ROLES_CLAIM, "a list of role ARNs", parse_roles)?,
            duration_seconds_max: read(claims, DURATION_CLAIM, duration_form, parse_duration)?,
            session_name: read(claims, NAME_CLAIM, name_form, parse_name)?,
        })
    }

    pub(crate) fn allows_role(&self, arn: &str) -> bool {
        self.role_arns.as_ref().is_none_or(|arns| arns.iter().any(|it| it == arn))
    }
}

/// The name that `token` prescribes for its sessions, unverified. A client sends it in place of
/// its own default, which would be refused. Sending no name would fail at an older node.
pub fn find_session_name(token: &str) -> Option<String> {
    let content = jsonwebtoken::dangerous::insecure_decode::<Value>(token.trim()).ok()?;
    parse_name(content.claims.get(NAME_CLAIM)?)
}

pub(crate) fn is_session_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    (2..=64).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn read<T>(
    claims: &BTreeMap<String, Value>,
    name: &'static str,
    form: &'static str,
    parse: fn(&Value) -> Option<T>,
) -> Result<Option<T>, MalformedClaim> {
    claims.get(name).map(|value| parse(value).ok_or(MalformedClaim { name, form })).transpose()
}

/// A string counts as a list of one, as it does in `aud`.
fn parse_roles(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(arn) => Some(vec![arn.clone()]),
        Value::Array(arns) => arns.iter().map(|arn| arn.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

fn parse_duration(value: &Value) -> Option<u32> {
    let seconds: u32 = match value {
        Value::String(digits) => digits.parse().ok()?,
        // A whole float, such as 900.0, prints without a fraction.
        _ => value.as_f64()?.to_string().parse().ok()?,
    };
    DURATION_SECONDS.contains(&seconds).then_some(seconds)
}

fn parse_name(value: &Value) -> Option<String> {
    value.as_str().filter(|name| is_session_name(name)).map(str::to_owned)
}
