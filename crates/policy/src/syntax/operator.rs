//! The condition operators of IAM.

use std::fmt;

use crate::condition_key::ValueType;

/// A condition operator with optional prefix and suffix, as in `ForAnyValue:StringLikeIfExists`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operator {
    /// The prefix for multivalued condition keys.
    pub quantifier: Option<Quantifier>,
    /// The base operator.
    pub comparison: Comparison,
    /// The suffix `IfExists`: the condition holds if the request lacks the key.
    pub if_exists: bool,
}

/// The set operator for a multivalued condition key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantifier {
    /// `ForAnyValue`: at least one value of the request matches.
    Any,
    /// `ForAllValues`: every value of the request matches. Also true if there are no values.
    All,
}

macro_rules! comparisons {
    ($($name:ident: $value_type:ident,)*) => {
        /// A base operator of IAM.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the names say it")]
        pub enum Comparison {
            $($name,)*
        }

        impl Comparison {
            /// All base operators.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in policy documents.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            pub(crate) fn value_type(self) -> ValueType {
                match self {
                    $(Self::$name => ValueType::$value_type,)*
                }
            }
        }
    };
}

comparisons! {
    StringEquals: Text,
    StringNotEquals: Text,
    StringEqualsIgnoreCase: Text,
    StringNotEqualsIgnoreCase: Text,
    StringLike: Text,
    StringNotLike: Text,
    NumericEquals: Number,
    NumericNotEquals: Number,
    NumericLessThan: Number,
    NumericLessThanEquals: Number,
    NumericGreaterThan: Number,
    NumericGreaterThanEquals: Number,
    DateEquals: Date,
    DateNotEquals: Date,
    DateLessThan: Date,
    DateLessThanEquals: Date,
    DateGreaterThan: Date,
    DateGreaterThanEquals: Date,
    Bool: Bool,
    IpAddress: Network,
    NotIpAddress: Network,
    ArnEquals: Arn,
    ArnNotEquals: Arn,
    ArnLike: Arn,
    ArnNotLike: Arn,
    Null: Bool,
}

impl Comparison {
    pub(crate) fn ignores_case(self) -> bool {
        matches!(self, Self::StringEqualsIgnoreCase | Self::StringNotEqualsIgnoreCase)
    }

    /// Whether the operator holds for a value that matches none of the listed values.
    pub(crate) fn is_negated(self) -> bool {
        use Comparison::*;
        matches!(
            self,
            StringNotEquals
                | StringNotEqualsIgnoreCase
                | StringNotLike
                | NumericNotEquals
                | DateNotEquals
                | NotIpAddress
                | ArnNotEquals
                | ArnNotLike
        )
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.quantifier {
            None => "",
            Some(Quantifier::Any) => "ForAnyValue:",
            Some(Quantifier::All) => "ForAllValues:",
        };
        let suffix = if self.if_exists { "IfExists" } else { "" };
        write!(f, "{prefix}{}{suffix}", self.comparison.name())
    }
}

impl Operator {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (quantifier, rest) = match text.split_once(':') {
            None => (None, text),
            Some(("ForAnyValue", rest)) => (Some(Quantifier::Any), rest),
            Some(("ForAllValues", rest)) => (Some(Quantifier::All), rest),
            Some(_) => return None,
        };
        let (name, if_exists) = match rest.strip_suffix("IfExists") {
            Some(name) => (name, true),
            None => (rest, false),
        };
        let comparison = Comparison::ALL.iter().copied().find(|known| known.name() == name)?;
        // `Null` already tests whether the key exists, so `Null` takes no prefix or suffix.
        let is_redundant = comparison == Comparison::Null && (if_exists || quantifier.is_some());
        (!is_redundant).then_some(Self { quantifier, comparison, if_exists })
    }
}
