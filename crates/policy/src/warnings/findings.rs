//! A warning, and the helpers for its text.

use std::fmt;

use crate::condition_key::ConditionKey;
use crate::error::truncated;

/// A trap in a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The `Sid`, or else the position in the policy.
    pub statement: String,
    /// The trap and a remedy.
    pub text: String,
    /// True if a part of the statement matches never or always, and false for advice.
    pub is_defect: bool,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Statement {}: {}.", self.statement.escape_debug(), self.text)
    }
}

/// Collects the warnings of a policy.
#[derive(Default)]
pub(super) struct Findings {
    /// The label of the current statement.
    pub(super) statement: String,
    pub(super) warnings: Vec<Warning>,
}

impl Findings {
    pub(super) fn add(&mut self, text: impl Into<String>, is_defect: bool) {
        let statement = self.statement.clone();
        self.warnings.push(Warning { statement, text: text.into(), is_defect });
    }

    pub(super) fn defect(&mut self, text: impl Into<String>) {
        self.add(text, true);
    }

    pub(super) fn advise(&mut self, text: impl Into<String>) {
        self.add(text, false);
    }
}

pub(super) fn name_of(key: &ConditionKey) -> String {
    truncated(&key.to_string()).escape_debug().to_string()
}

/// Quotes a value of the policy, which can be long and can contain control characters.
pub(super) fn quoted(value: &str) -> String {
    /// Enough for the ARN of a key.
    const CHARS_MAX: usize = 120;
    let shown: String = value.chars().take(CHARS_MAX).collect();
    format!("'{}'", shown.escape_debug())
}

pub(super) fn describe_values(values: &[String]) -> String {
    let values: Vec<_> = values.iter().map(|value| quoted(value)).collect();
    match &values[..] {
        [] => "The key has no value in this domain".to_owned(),
        [only] => format!("The value is always {only}"),
        _ => format!("The values are {}", values.join(", ")),
    }
}
