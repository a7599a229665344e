//! The deletion protection as statements of a policy, and its exception for keys with a tag.
//!
//! A key with that tag is *exempt*. A request that makes a key exempt is protected like a deletion,
//! because otherwise two calls would delete any key.

use std::fmt;

use crate::model::action::Action;
use crate::model::refusal::bounds::{
    TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX, is_reserved_tag_key, truncated,
};
use crate::model::refusal::invalid::Invalid;

/// The statement that protects keys in use, as named in a verdict.
const DELETION_PROTECTION: &str = "role:*/settings#DeletionProtection";
/// With an exception, imported material has its own statement, which exempts no key.
const MATERIAL_PROTECTION: &str = "role:*/settings#MaterialProtection";
/// The statement that keeps a key in use from becoming exempt.
pub(crate) const EXEMPTION_PROTECTION: &str = "role:*/settings#ExemptionProtection";

/// The tag of the keys that may be scheduled for deletion although they are in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtectionException {
    name: String,
    value: String,
}

impl ProtectionException {
    /// Parses `NAME=VALUE`. The few allowed characters mean nothing special in JSON or in a policy.
    ///
    /// # Errors
    /// [`Invalid::ProtectionException`] for any other text.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let is_plain = |part: &str, max: usize| {
            (1..=max).contains(&part.len())
                && part.chars().all(|it| it.is_ascii_alphanumeric() || "_.:/=+-@".contains(it))
        };
        match text.split_once('=') {
            Some((name, value))
                if is_plain(name, TAG_KEY_CHARS_MAX)
                    && is_plain(value, TAG_VALUE_CHARS_MAX)
                    && !is_reserved_tag_key(name) =>
            {
                Ok(Self { name: name.to_owned(), value: value.to_owned() })
            }
            _ => Err(Invalid::ProtectionException { given: truncated(text) }),
        }
    }

    /// The tag's name, whose case does not matter.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The tag's value, whose case matters.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Whether the policy action `action` with the tags `given` exempts a key that has the tags
    /// `present`, or creates an exempt replica of it. False for a key that is exempt already.
    pub(super) fn is_gained(
        &self,
        action: &str,
        present: &[(&str, &str)],
        given: &[(&str, &str)],
    ) -> bool {
        let mut kept = present.to_vec();
        kept.retain(|(name, _)| given.iter().all(|(other, _)| other != name));
        let after = if action == Action::TagResource.policy_name() {
            [kept.as_slice(), given].concat()
        } else if action == Action::UntagResource.policy_name() {
            kept
        } else if action == Action::ReplicateKey.policy_name() {
            given.to_vec()
        } else {
            return false;
        };
        self.covers(&after) && !self.covers(present)
    }

    /// Agrees with a Deny on `aws:ResourceTag`: it ignores the case of names, and applies if two
    /// names that differ only in case disagree.
    fn covers(&self, tags: &[(&str, &str)]) -> bool {
        let wanted = self.name.to_lowercase();
        let mut named = tags.iter().filter(|(name, _)| name.to_lowercase() == wanted).peekable();
        named.peek().is_some() && named.all(|(_, value)| *value == self.value.as_str())
    }
}

impl fmt::Display for ProtectionException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

/// Whether the statement with this name in a verdict denies because a key is in use.
pub(crate) fn is_protection(statement: &str) -> bool {
    [DELETION_PROTECTION, MATERIAL_PROTECTION, EXEMPTION_PROTECTION].contains(&statement)
}

/// The statements that protect a key for `days` after its last use, separated by commas.
pub(super) fn protection_statements(days: u32, exception: Option<&ProtectionException>) -> String {
    let is_in_use = format!(r#""NumericLessThan": {{"conclave:DaysSinceLastUse": {days}}}"#);
    let Some(ProtectionException { name, value }) = exception else {
        return format!(
            r#"{{"Sid": "DeletionProtection", "Effect": "Deny", "Resource": "*",
    "Action": ["kms:ScheduleKeyDeletion", "kms:DeleteImportedKeyMaterial"],
    "Condition": {{{is_in_use}}}}}"#
        );
    };
    format!(
        r#"{{"Sid": "DeletionProtection", "Effect": "Deny", "Resource": "*",
    "Action": "kms:ScheduleKeyDeletion",
    "Condition": {{{is_in_use}, "StringNotEquals": {{"aws:ResourceTag/{name}": "{value}"}}}}}},
  {{"Sid": "MaterialProtection", "Effect": "Deny", "Resource": "*",
    "Action": "kms:DeleteImportedKeyMaterial",
    "Condition": {{{is_in_use}}}}},
  {{"Sid": "ExemptionProtection", "Effect": "Deny", "Resource": "*",
    "Action": ["kms:TagResource", "kms:UntagResource", "kms:ReplicateKey"],
    "Condition": {{"NumericLessThan": {{"conclave:DaysUnusedBeforeExemption": {days}}}}}}}"#
    )
}
