//! The `Condition` element. Values are parsed into the type that the operator compares. Any
//! well-formed condition key is accepted, since a request may simply lack the key.

use std::net::IpAddr;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, Time};

use crate::element::one_or_many;
use crate::error::{ElementError, PolicyError};
use crate::json::Json;
use crate::limits::VALUES_MAX;
use crate::operator::{Operator, ValueType};

/// A comparison between a condition key of the request and a list of values.
#[derive(Debug, Clone, PartialEq)]
pub struct Condition {
    /// The operator, such as `StringEquals`.
    pub operator: Operator,
    /// The condition key, such as `kms:ViaService`.
    pub key: String,
    /// The request must match any of the values, or no value if the operator is negated.
    pub values: Values,
}

/// The values of a condition. Never empty.
#[derive(Debug, Clone, PartialEq)]
pub enum Values {
    /// For the `String*` and `Arn*` operators.
    Text(Vec<String>),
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
        (prefix <= bits).then_some(Self { address, prefix })
    }
}

/// Parses `{OPERATOR: {KEY: VALUES, …}, …}`.
pub(crate) fn parse_conditions(path: String, json: Json) -> Result<Vec<Condition>, PolicyError> {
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
        for (key, json) in keys {
            if !is_key(&key) {
                let expected = "the name of a condition key, like kms:ViaService";
                return Err(ElementError::value(&key, expected).at(&path));
            }
            let values =
                parse_values(&format!("{path}.{key}"), json, operator.comparison.value_type())?;
            conditions.push(Condition { operator, key, values });
        }
    }
    Ok(conditions)
}

/// Whether `text` has the form `PREFIX:NAME`. The name is unrestricted, because it may contain a
/// tag key or an encryption context key.
fn is_key(text: &str) -> bool {
    text.split_once(':').is_some_and(|(prefix, name)| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !prefix.is_empty() && prefix.bytes().all(plain) && !name.is_empty()
    })
}

fn parse_values(path: &str, json: Json, value_type: ValueType) -> Result<Values, PolicyError> {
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
    Ok(match value_type {
        ValueType::Text => Values::Text(given),
        ValueType::Number => Values::Number(parse_all(path, &given, parse_number, "a number")?),
        ValueType::Date => {
            Values::Date(parse_all(path, &given, parse_date, "a date as ISO 8601 or in seconds")?)
        }
        ValueType::Bool => Values::Bool(parse_all(path, &given, parse_bool, "true or false")?),
        ValueType::Network => {
            Values::Network(parse_all(path, &given, Network::parse, "an address or CIDR")?)
        }
    })
}

fn parse_all<T>(
    path: &str,
    given: &[String],
    read: fn(&str) -> Option<T>,
    expected: &'static str,
) -> Result<Vec<T>, PolicyError> {
    given
        .iter()
        .map(|text| read(text).ok_or_else(|| ElementError::value(text, expected).at(path)))
        .collect()
}

fn parse_number(text: &str) -> Option<f64> {
    // Rust also parses "inf" and "NaN", which IAM does not allow.
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn parse_bool(text: &str) -> Option<bool> {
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
