//! An explanation as data and as text.

use std::fmt;

use super::excess::Excess;
use super::remedy::{Remedy, key_name, quote};
use crate::condition_key::ConditionKey;
use crate::decision::Layer;

const TEXT_BYTES_MAX: usize = 2000;
/// Enough for a new statement with several conditions.
const LINE_BYTES_MAX: usize = 800;
const OMISSION: &str = "\nFurther lines are omitted.";

/// The reasons for a denial. The text has at most 2,000 bytes, and no control characters except line
/// ends. The text quotes the policies, so only a reader of the policies should see the text.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Explanation {
    /// Every Deny that applies, and then every layer that lacks an Allow. The remedies of all
    /// obstacles together allow the request. Empty if the policies allow the request.
    pub obstacles: Vec<Obstacle>,
    /// Values for a single condition key that would allow the request under the unchanged policies.
    /// An empty list means a request without the key.
    pub request_change: Option<(ConditionKey, Vec<String>)>,
    /// Whether the key is in another account than the caller. `obstacles` then has only one layer.
    pub crosses_accounts: bool,
}

/// A Deny that applies, or a layer without an Allow.
#[derive(Debug, Clone, PartialEq)]
pub struct Obstacle {
    /// The layer that refuses the request.
    pub layer: Layer,
    /// True for a Deny, and false for a missing Allow.
    pub is_explicit: bool,
    /// The Deny, or the nearest Allow. `None` if no Allow is near.
    pub statement: Option<StatementLocation>,
    /// The conditions that make the Deny apply, or the elements of the Allow that do not match.
    pub details: Vec<String>,
    /// The edits that together remove the obstacle. Empty for a built-in Deny and for a limit.
    pub remedies: Vec<Remedy>,
    /// What the remedies allow beyond the request. The text never shows a remedy without these.
    pub excess: Vec<Excess>,
}

/// Identifies a statement within a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatementLocation {
    /// The name as in [`Verdict::decided_by`](crate::Verdict::decided_by).
    pub name: String,
    /// The index in [`Policies::identity`](crate::Policies::identity), or 0 for the key policy.
    pub policy: usize,
    /// The index of the statement in the policy.
    pub index: usize,
}

impl Explanation {
    /// Drops the missing Allows if a grant covers the request, because the grant stands in for them.
    /// Across accounts, it does not stand in for the caller's roles.
    pub fn with_grant(mut self, has_grant: bool) -> Self {
        let needs_roles = self.crosses_accounts;
        self.obstacles.retain(|it| {
            it.is_explicit || !has_grant || needs_roles && it.layer == Layer::Identity
        });
        self
    }

    /// Groups of printable lines. The limit on the text never splits a group.
    fn paragraphs(&self) -> Vec<String> {
        if self.obstacles.is_empty() {
            return vec!["The policies allow the request.".to_owned()];
        }
        let mut paragraphs = Vec::new();
        for obstacle in &self.obstacles {
            paragraphs.extend(obstacle.causes().iter().map(|line| printable(line)));
            let advice: Vec<_> = obstacle.advice().iter().map(|line| printable(line)).collect();
            paragraphs.extend((!advice.is_empty()).then(|| advice.join("\n")));
        }
        if let Some((key, values)) = &self.request_change {
            let change = match values.as_slice() {
                [] => format!("without {}", key_name(key)),
                _ => format!("with {} = {}", key_name(key), quote(values)),
            };
            paragraphs
                .push(printable(&format!("Or keep the policies, and send the request {change}.")));
        }
        paragraphs
    }
}

impl Obstacle {
    fn causes(&self) -> Vec<String> {
        let (denies, lacks) = match self.layer {
            Layer::KeyPolicy => ("The key policy", "The key policy does not allow"),
            Layer::Identity => ("An identity policy", "No identity policy allows"),
        };
        let mut lines = vec![match &self.statement {
            Some(StatementLocation { name, .. }) if self.is_explicit => {
                format!("{denies} denies the request in statement {name}.")
            }
            Some(StatementLocation { name, .. }) => {
                format!("{lacks} the request. The nearest statement is {name}.")
            }
            None => format!("{lacks} the request."),
        }];
        lines.extend(self.details.iter().map(|detail| format!("  {detail}.")));
        lines
    }

    fn advice(&self) -> Vec<String> {
        let policy = match self.layer {
            Layer::KeyPolicy => "the key policy",
            Layer::Identity => "a role of the caller",
        };
        let mut lines = Vec::new();
        for remedy in &self.remedies {
            let place = match (&self.statement, remedy) {
                (None, _) | (_, Remedy::AddStatement(_)) => policy,
                (Some(statement), _) => &statement.name,
            };
            lines.push(format!("  To allow the request: in {place}, {remedy}."));
        }
        lines.extend(self.excess.iter().map(|excess| format!("  Warning: {excess}.")));
        lines
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = 0;
        for paragraph in self.paragraphs() {
            let separator = if bytes == 0 { "" } else { "\n" };
            bytes += separator.len() + paragraph.len();
            if bytes + OMISSION.len() > TEXT_BYTES_MAX {
                return f.write_str(OMISSION);
            }
            write!(f, "{separator}{paragraph}")?;
        }
        Ok(())
    }
}

/// Escapes invisible characters, so that a value cannot forge a line or control a terminal.
fn printable(line: &str) -> String {
    let mut printed = String::new();
    for character in line.chars() {
        if printed.len() >= LINE_BYTES_MAX {
            return printed + "...";
        }
        match character {
            '"' | '\'' | '\\' => printed.push(character),
            _ => printed.extend(character.escape_debug()),
        }
    }
    printed
}
