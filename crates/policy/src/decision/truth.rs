//! Three-valued logic, so that a doubtful comparison always counts against the caller.

use std::ops::Not;

use crate::syntax::document::StatementEffect;

/// The result of comparing a part of a statement with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    False,
    /// The request is ambiguous, or the comparison is too expensive.
    Unknown,
    True,
}

impl Truth {
    /// An Allow needs certainty. A Deny also applies in case of doubt.
    pub(crate) fn satisfies(self, effect: StatementEffect) -> bool {
        if effect.is_restrictive() { self != Self::False } else { self == Self::True }
    }

    pub(crate) fn negate_if(self, negated: bool) -> Self {
        if negated { !self } else { self }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

impl From<Option<bool>> for Truth {
    fn from(value: Option<bool>) -> Self {
        value.map_or(Self::Unknown, Self::from)
    }
}
