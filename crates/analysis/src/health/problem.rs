//! The findings of `conclave doctor`.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use serde::{Deserialize, Serialize};

use super::code::Code;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub enum Severity {
    /// The cluster is unsafe to change, or is failing already.
    Failure,
    /// The problem needs attention within days.
    Warning,
}

/// One problem with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Problem {
    /// A stable name for scripts, such as `node-down`.
    pub code: String,
    /// The affected node or share. Empty for the whole cluster.
    pub subject: String,
    pub severity: Severity,
    pub message: String,
    pub next_step: String,
    /// The section of the manual with the remedy. A baseline of version 0.3 or older has none.
    #[serde(default)]
    pub runbook: String,
}

impl Problem {
    pub fn failure(code: Code, subject: &str, message: String, next_step: &str) -> Self {
        Self {
            code: code.as_str().to_owned(),
            subject: subject.to_owned(),
            severity: Severity::Failure,
            message,
            next_step: next_step.to_owned(),
            runbook: runbook(code.as_str()),
        }
    }

    pub fn warning(code: Code, subject: &str, message: String, next_step: &str) -> Self {
        Self { severity: Severity::Warning, ..Self::failure(code, subject, message, next_step) }
    }

    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    /// Whether new keys of clients are enough to cause the problem.
    pub(crate) fn may_come_with_use(&self) -> bool {
        self.is(Code::BackupLacksKey) || self.is(Code::QuotaNearlyUsed)
    }

    /// Whether both values describe the same problem, possibly with other numbers.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.code, &self.subject) == (&other.code, &other.subject)
    }
}

/// The section of the manual with the remedy for the problems with this code.
pub(super) fn runbook(code: &str) -> String {
    format!("docs/guides/troubleshooting.md#{code}")
}
