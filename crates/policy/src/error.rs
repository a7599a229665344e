//! Errors in policy documents. A `path` locates the invalid element, as in `Statement[0].Action`.

use crate::condition_key::ValueType;
use crate::limits::{POLICY_BYTES_MAX, USE_LIMITS_MAX};

/// The reason why a policy is invalid. The messages address the author of the policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum PolicyError {
    #[error("The policy has {bytes} bytes; at most {POLICY_BYTES_MAX} are allowed")]
    TooLong { bytes: usize },
    /// A control character, or a character outside Latin-1.
    #[error(
        "The policy contains the character U+{code:04X}; write all characters except tab, line end and \
         U+0020 to U+00FF as \\u escapes"
    )]
    Character { code: u32 },
    /// A syntax error, a duplicate member, or excessive nesting.
    #[error("This policy contains invalid Json: {reason}")]
    Json { reason: String },
    /// A principal is malformed or belongs to an unknown account.
    #[error(
        "Policy contains a statement with one or more invalid principals. {path} names '{value}'"
    )]
    Principal { path: String, value: String },
    #[error(
        "{path}: a {kind} principal is not supported, because only users of this account call Conclave, \
         so the statement could never match. Remove the principal, or name a user under AWS"
    )]
    PrincipalType { path: String, kind: &'static str },
    #[error(
        "{path} exempts the whole account, so the Deny could never apply. Unlike in AWS, list only \
         the exempt users and roles"
    )]
    DeniesNobody { path: String },
    #[error(
        "{count} statements have the condition key conclave:UsesInHour; a key or a role can have \
         {USE_LIMITS_MAX}. Merge some of them, or split the role"
    )]
    TooManyLimits { count: usize },
    #[error("{path}: {error}")]
    Element { path: String, error: ElementError },
}

/// The defect of a single policy element.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ElementError {
    #[error("expected {expected}, found {found}")]
    Type { expected: &'static str, found: &'static str },
    #[error("has the unknown member '{member}'; expected {known}")]
    Unknown { member: String, known: &'static str },
    #[error("{member} is missing")]
    Missing { member: &'static str },
    #[error("has both {name} and {negated_name}; give one of them")]
    Both { name: &'static str, negated_name: &'static str },
    #[error("is empty")]
    Empty,
    #[error("has more than {max} elements")]
    TooMany { max: usize },
    #[error("'{value}' is not {expected}")]
    Value { value: String, expected: &'static str },
    #[error(
        "Conclave never sets the condition key '{key}', so an Allow or a Deny would apply always or \
         never. {advice}"
    )]
    ConditionKey { key: String, advice: &'static str },
    #[error(
        "the key has a list of values. Write ForAnyValue:{operator} if one matching value is enough, \
         or ForAllValues:{operator} if every value must match"
    )]
    Quantifier { operator: String },
    #[error("the key has the type {key_type}. Use an operator for this type instead of {operator}")]
    OperatorType { operator: &'static str, key_type: ValueType },
    #[error(
        "'{action}' matches no action, so the entry would have no effect. Check the spelling; \
         ReEncrypt needs kms:ReEncryptFrom and kms:ReEncryptTo"
    )]
    Action { action: String },
    /// Valid syntax that is useless or dangerous in this place.
    #[error("'{value}' is not allowed here. {advice}")]
    NotAllowed { value: String, advice: &'static str },
}

impl ElementError {
    pub(crate) fn at(self, path: &str) -> PolicyError {
        PolicyError::Element { path: path.to_owned(), error: self }
    }

    pub(crate) fn not_allowed(value: &str, advice: &'static str) -> Self {
        Self::NotAllowed { value: truncated(value), advice }
    }

    pub(crate) fn value(value: &str, expected: &'static str) -> Self {
        Self::Value { value: truncated(value), expected }
    }
}

/// Truncates user input for quoting in an error.
pub(crate) fn truncated(text: &str) -> String {
    const CHARS_MAX: usize = 64;
    if text.len() <= CHARS_MAX {
        return text.to_owned();
    }
    text.chars().take(CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_truncated_to_64_characters() {
        for character in ["a", "é"] {
            for len in 0..70_usize {
                assert_eq!(truncated(&character.repeat(len)), character.repeat(len.min(64)));
            }
        }
    }
}
