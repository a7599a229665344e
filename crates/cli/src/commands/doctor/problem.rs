//! The findings of `conclave doctor`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// The cluster is unsafe to change, or is failing already.
    Failure,
    /// The problem needs attention within days.
    Warning,
}

/// One problem with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Problem {
    /// A stable name for scripts, such as `node-down`.
    pub(super) code: String,
    /// The affected node or share. Empty for the whole cluster.
    pub(super) subject: String,
    pub(super) severity: Severity,
    pub(super) message: String,
    pub(super) next_step: String,
}

impl Problem {
    pub(super) fn failure(code: &str, subject: &str, message: String, next_step: &str) -> Self {
        Self {
            code: code.to_owned(),
            subject: subject.to_owned(),
            severity: Severity::Failure,
            message,
            next_step: next_step.to_owned(),
        }
    }

    pub(super) fn warning(code: &str, subject: &str, message: String, next_step: &str) -> Self {
        Self { severity: Severity::Warning, ..Self::failure(code, subject, message, next_step) }
    }

    /// Whether both values describe the same problem, possibly with other numbers.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.code, &self.subject) == (&other.code, &other.subject)
    }
}
