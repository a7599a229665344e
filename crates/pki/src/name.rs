//! The names in certificates: cluster, node, principal and region.
//!
//! Names are lower case and need no escaping in a URI. Every name therefore has a single spelling,
//! and names that look different are different.

use std::{fmt, str::FromStr};

use thiserror::Error;

/// An invalid name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{found:?} is not a valid {what}: use {rule}")]
pub struct NameError {
    what: &'static str,
    rule: &'static str,
    /// The input, truncated to [`QUOTED_CHARS_MAX`] characters.
    found: String,
}

/// The length limit for a rejected name or URI in an error. The limit keeps the input recognizable,
/// but stops a remote party from flooding the log.
pub(crate) const QUOTED_CHARS_MAX: usize = 128;

pub(crate) fn truncated(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

const NAME_BYTES_MAX: usize = 63;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $is_valid:expr, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Box<str>);

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                if $is_valid(text) {
                    return Ok(Self(text.into()));
                }
                Err(NameError { what: $what, rule: $rule, found: truncated(text) })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// The name of a cluster: the trust domain of its certificates.
    ClusterName,
    "cluster name",
    is_trust_domain,
    "1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or digit, with no '.' at the \
     end or after another '.'"
);
name!(
    /// The stable name of a node.
    NodeName,
    "node name",
    is_name,
    "1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or digit"
);
name!(
    /// The name of a principal: the subject of a client certificate.
    PrincipalName,
    "principal name",
    is_name,
    "1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or digit"
);
name!(
    /// The region of a node, as the node's certificate states the region.
    RegionName,
    "region name",
    is_region,
    "1 to 63 of a-z, 0-9 and '-', beginning with a letter or digit"
);

/// An empty label would give a second spelling, which escapes a name constraint.
fn is_trust_domain(text: &str) -> bool {
    is_name(text) && !text.split('.').any(str::is_empty)
}

fn is_name(text: &str) -> bool {
    follows_rule(text, b"._-")
}

fn is_region(text: &str) -> bool {
    follows_rule(text, b"-")
}

fn follows_rule(text: &str, others: &[u8]) -> bool {
    let alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.len() <= NAME_BYTES_MAX
        && text.bytes().next().is_some_and(alphanumeric)
        && text.bytes().all(|byte| alphanumeric(byte) || others.contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_one_spelling() {
        let longest = "a".repeat(63);
        for good in ["a", "0", "a-b", "eu-west-1", &longest] {
            assert!(good.parse::<ClusterName>().is_ok(), "{good}");
            assert!(good.parse::<NodeName>().is_ok(), "{good}");
            assert!(good.parse::<PrincipalName>().is_ok(), "{good}");
        }
        let too_long = "a".repeat(64);
        for bad in ["", "-a", ".a", "_a", "A", "a/b", "a b", "a%41", "ä", "a\n", "..", &too_long] {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad}");
            assert!(bad.parse::<NodeName>().is_err(), "{bad}");
            assert!(bad.parse::<PrincipalName>().is_err(), "{bad}");
        }
        assert!("a.b_c".parse::<PrincipalName>().is_ok());
        assert!("kms.eu_1.example.org".parse::<ClusterName>().is_ok());
        assert!("a.".parse::<ClusterName>().is_err() && "a..b".parse::<ClusterName>().is_err());
        assert!("a.b".parse::<RegionName>().is_err());
    }

    #[test]
    fn an_error_says_the_rule_and_stays_short() {
        let error = "X".repeat(100_000).parse::<NodeName>().unwrap_err().to_string();
        assert!(error.len() < 300 && error.contains("is not a valid node name: use 1 to 63 of"));
    }
}
