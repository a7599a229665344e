//! The `Condition` element. Values are parsed into the type that the operator compares.

use std::net::IpAddr;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, Time};

use super::element::one_or_many;
use super::json::Json;
use super::operator::{Comparison, Operator};
use super::pattern::{Pattern, Version, parse_key};
use super::principal::without_role_path;
use crate::condition_key::{ConditionKey, ValueType};
use crate::error::{ElementError, PolicyError, truncated};
use crate::limits::VALUES_MAX;

/// A comparison between a condition key of the request and a list of values.
#[derive(Debug, Clone, PartialEq)]
pub struct Condition {
    /// The operator, such as `StringEquals`.
    pub operator: Operator,
    /// The condition key, such as `aws:SourceIp`.
    pub key: ConditionKey,
    /// The request must match any of the values, or no value if the operator is negated.
    pub values: Values,
    /// The values as written in the policy, for explanations.
    pub(crate) written: Vec<String>,
    /// The values that name a role with a path, without the path.
    pub(crate) without_paths: Vec<Pattern>,
}

impl Condition {
    /// The values of a string or ARN condition.
    pub(crate) fn patterns(&self) -> &[Pattern] {
        match &self.values {
            Values::Text(patterns) => patterns,
            _ => &[],
        }
    }

    /// The keys of the policy variables in the values.
    pub(crate) fn variables(&self) -> impl Iterator<Item = &ConditionKey> {
        self.patterns().iter().flat_map(Pattern::variables)
    }
}

/// The values of a condition. Never empty.
#[derive(Debug, Clone, PartialEq)]
pub enum Values {
    /// For the `String*` and `Arn*` operators.
    Text(Vec<Pattern>),
    /// For the `Numeric*` operators. Always finite.
    Number(Vec<f64>),
    /// For the `Date*` operators.
    Date(Vec<OffsetDateTime>),
    /// For `Bool` and `Null`.
    Bool(Vec<bool>),
    /// For `IpAddress` and `NotIpAddress`.
    Network(Vec<Network>),
}

/// A CIDR block or a single IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    /// The address. Only the first `prefix` bits are significant.
    pub address: IpAddr,
    /// The prefix length in bits: at most 32 for IPv4 and 128 for IPv6.
    pub prefix: u8,
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = match text.split_once('/') {
            None => (text, None),
            Some((address, prefix)) => (address, Some(prefix)),
        };
        let address: IpAddr = address.parse().ok()?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix {
            None => bits,
            Some(digits) if digits.bytes().all(|b| b.is_ascii_digit()) => digits.parse().ok()?,
            Some(_) => return None,
        };
        // Requests have IPv4 addresses in the plain form, so a mapped block needs the same form.
        if address.to_canonical() != address && (96..=bits).contains(&prefix) {
            return Some(Self { address: address.to_canonical(), prefix: prefix - 96 });
        }
        (prefix <= bits).then_some(Self { address, prefix })
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        let equal_bits = match (self.address, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix.into()
    }
}

/// Parses `{OPERATOR: {KEY: VALUES, …}, …}`.
pub(crate) fn parse_conditions(
    path: String,
    json: Json,
    version: Version,
) -> Result<Vec<Condition>, PolicyError> {
    let Json::Object(operators) = json else {
        return Err(ElementError::Type { expected: "an object", found: json.kind() }.at(&path));
    };
    let mut conditions = Vec::new();
    for (name, keys) in operators {
        let unknown = || ElementError::value(&name, "an IAM condition operator").at(&path);
        let operator = Operator::parse(&name).ok_or_else(unknown)?;
        let path = format!("{path}.{name}");
        let Json::Object(keys) = keys else {
            return Err(ElementError::Type { expected: "an object", found: keys.kind() }.at(&path));
        };
        if keys.is_empty() {
            return Err(ElementError::Empty.at(&path));
        }
        for (name, json) in keys {
            let key = parse_key(&name).map_err(|error| error.at(&path))?;
            let path = format!("{path}.{}", truncated(&name));
            check_operator(operator, &key).map_err(|error| error.at(&path))?;
            let written = parse_scalars(&path, json)?;
            let values = parse_values(&written, operator.comparison, version)
                .map_err(|error| error.at(&path))?;
            let mut without_paths = Vec::new();
            if key.definition().value_type == ValueType::Arn {
                let texts = written.iter().filter_map(|text| strip_role_path(text));
                let parse = |text: String| parse_pattern(&text, operator.comparison, version).ok();
                without_paths.extend(texts.filter_map(parse));
            }
            conditions.push(Condition { operator, key, values, written, without_paths });
        }
    }
    Ok(conditions)
}

/// A value that names a role with a path, without the path. `None` for other values, and for a value
/// such as `role/external/*`, which would then match every role.
pub(crate) fn strip_role_path(text: &str) -> Option<String> {
    let stripped = without_role_path(text);
    let (_, name) = stripped.split_once(":role/")?;
    let has_name = !name.trim_matches(['*', '?']).is_empty();
    (has_name && stripped != text).then(|| stripped.into_owned())
}

fn check_operator(operator: Operator, key: &ConditionKey) -> Result<(), ElementError> {
    if operator.comparison == Comparison::Null {
        return Ok(());
    }
    let definition = key.definition();
    let fits = match (operator.comparison.value_type(), definition.value_type) {
        (ValueType::Text, _) | (ValueType::Number, ValueType::Date) => true,
        // A tag or an encryption context often contains an ARN.
        (ValueType::Arn, ValueType::Text) => key.parameter().is_some(),
        (compared, key_type) => compared == key_type,
    };
    if !fits {
        let operator = operator.comparison.name();
        return Err(ElementError::OperatorType { operator, key_type: definition.value_type });
    }
    if definition.multivalued && operator.quantifier.is_none() {
        return Err(ElementError::Quantifier { operator: operator.to_string() });
    }
    Ok(())
}

fn parse_scalars(path: &str, json: Json) -> Result<Vec<String>, PolicyError> {
    let mut given = Vec::new();
    for json in one_or_many(path, json, VALUES_MAX)? {
        match json {
            Json::Text(text) | Json::Number(text) => given.push(text),
            Json::Bool(value) => given.push(value.to_string()),
            other => {
                return Err(
                    ElementError::Type { expected: "a string", found: other.kind() }.at(path)
                );
            }
        }
    }
    Ok(given)
}

fn parse_values(
    given: &[String],
    comparison: Comparison,
    version: Version,
) -> Result<Values, ElementError> {
    Ok(match comparison.value_type() {
        ValueType::Text | ValueType::Arn => {
            let patterns = given.iter().map(|text| parse_pattern(text, comparison, version));
            Values::Text(patterns.collect::<Result<_, _>>()?)
        }
        ValueType::Number => Values::Number(parse_all(given, parse_number, "a number")?),
        ValueType::Date => {
            Values::Date(parse_all(given, parse_date, "a date as ISO 8601 or in seconds")?)
        }
        ValueType::Bool => Values::Bool(parse_all(given, parse_bool, "true or false")?),
        ValueType::Network => {
            Values::Network(parse_all(given, Network::parse, "an address or CIDR")?)
        }
    })
}

fn parse_pattern(
    text: &str,
    comparison: Comparison,
    version: Version,
) -> Result<Pattern, ElementError> {
    let is_arn = comparison.value_type() == ValueType::Arn;
    if is_arn && text != "*" && !text.contains("${") && text.split(':').count() < 6 {
        return Err(ElementError::value(text, "an ARN with six parts, like arn:aws:iam::*:user/*"));
    }
    // In IAM, ArnEquals has wildcards like ArnLike.
    let has_wildcards =
        is_arn || matches!(comparison, Comparison::StringLike | Comparison::StringNotLike);
    Pattern::parse(text, has_wildcards, version)
}

fn parse_all<T>(
    given: &[String],
    read: fn(&str) -> Option<T>,
    expected: &'static str,
) -> Result<Vec<T>, ElementError> {
    given.iter().map(|text| read(text).ok_or_else(|| ElementError::value(text, expected))).collect()
}

pub(crate) fn parse_number(text: &str) -> Option<f64> {
    // Rust also parses "inf" and "NaN", which IAM does not allow.
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        _ if text.eq_ignore_ascii_case("true") => Some(true),
        _ if text.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

/// Parses seconds since 1970, a date (as midnight UTC), or a date and time with an offset.
fn parse_date(text: &str) -> Option<OffsetDateTime> {
    if let Ok(seconds) = text.parse() {
        return OffsetDateTime::from_unix_timestamp(seconds).ok();
    }
    // `Date::parse` would accept a timestamp too, and ignore the time of day.
    if text.contains('T') {
        return OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok();
    }
    let day = Date::parse(text, &Iso8601::DATE).ok()?;
    Some(day.with_time(Time::MIDNIGHT).assume_utc())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_keeps_its_time_of_day_and_its_offset() {
        let seconds = |text| parse_date(text).map(OffsetDateTime::unix_timestamp);
        assert_eq!(seconds("1970-01-02"), Some(86_400));
        assert_eq!(seconds("1970-01-01T03:00:00+02:00"), Some(3_600));
    }
}
