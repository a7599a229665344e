//! A change of the residency rules: whether the change loosens a rule, and what operators sign.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_crypto::sha256;
use conclave_proto::{record, seal};
use conclave_seal::approval;
use prost::Message;

use super::rule::{Regions, Rule};
use super::rules::{RULES_BYTES_MAX, Rules};
use crate::model::key_ref::KeyId;
use crate::model::refusal::residency::ResidencyRefusal;

const DIGEST_LABEL: &[u8] = b"conclave/residency-change/v1\0";
const TEXT_PREFIX: &str = "conclave-residency-change-1:";
/// The limit on the text of a change: two sets of rules in base64, with room for line breaks.
pub const CHANGE_TEXT_BYTES_MAX: usize = 4 * RULES_BYTES_MAX;

/// The stored rules, and the rules that shall replace them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleChange {
    /// With the stored version.
    pub current: Rules,
    /// The version does not matter.
    pub next: Rules,
}

impl RuleChange {
    /// The beginning of [`Self::to_text`].
    pub const TEXT_PREFIX: &str = TEXT_PREFIX;

    /// Checks the new and changed borders against the domain's `allowed` regions. A rule that does
    /// not cover the domain is usually a mistyped region, so the rule must state that intent.
    ///
    /// # Errors
    /// [`ResidencyRefusal`] if `allowed` is empty, or contradicts the `keep_out` of a rule.
    pub fn check_coverage(&self, allowed: &Regions) -> Result<(), ResidencyRefusal> {
        if allowed.is_empty() {
            return Err(ResidencyRefusal::NoPlacement);
        }
        for new in self.next.iter() {
            // A stored `keep_out` stays valid after the domain has given up regions.
            let is_stored = |old: &Rule| old.regions == new.regions && old.keep_out == new.keep_out;
            if self.current.get(&new.name).is_some_and(is_stored) {
                continue;
            }
            let (rule, regions, outside) = new.border(allowed);
            match (new.covers(allowed), new.keep_out) {
                (false, false) => {
                    return Err(ResidencyRefusal::NotCovering { rule, regions, outside });
                }
                (true, true) => return Err(ResidencyRefusal::KeepsNothingOut { rule }),
                (true, false) | (false, true) => {}
            }
        }
        Ok(())
    }

    /// The first reason why the change needs approvals. A destroyed key may leave a rule freely.
    pub fn find_loosening(&self, mut is_destroyed: impl FnMut(KeyId) -> bool) -> Option<Loosening> {
        self.current.iter().find_map(|old| {
            let how = match self.next.get(&old.name) {
                None => "deletes the rule".to_owned(),
                Some(new) => describe_loosening(old, new, &mut is_destroyed)?,
            };
            Some(Loosening { rule: old.name.clone(), how })
        })
    }

    /// The action that operators sign. The action names both sets of rules and the stored version,
    /// so any other change voids the approvals.
    pub fn to_action(&self) -> approval::Action {
        let digest = sha256(&[DIGEST_LABEL, &self.encode()]).to_vec();
        approval::Action::ChangeResidency(seal::ChangeResidency { digest })
    }

    /// Encodes the change as a line of text, for operators who approve without the cluster.
    pub fn to_text(&self) -> String {
        format!("{TEXT_PREFIX}{}", URL_SAFE_NO_PAD.encode(self.encode()))
    }

    /// The inverse of [`Self::to_text`]. Ignores white space.
    pub fn from_text(text: &str) -> Option<Self> {
        if text.len() > CHANGE_TEXT_BYTES_MAX {
            return None;
        }
        let text: String = text.split_whitespace().collect();
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(TEXT_PREFIX)?).ok()?;
        let change = record::ResidencyChange::decode(&bytes[..]).ok()?;
        let record::Residency { version, rules } = change.current?;
        let current = Rules::parse(version, &rules).ok()?;
        Some(Self { current, next: Rules::parse(version, &change.next).ok()? })
    }

    fn encode(&self) -> Vec<u8> {
        let (current, next) = (Some(self.current.to_record()), self.next.to_record().rules);
        record::ResidencyChange { current, next }.encode_to_vec()
    }
}

/// Each changed rule in full, with `-` before the removed lines and `+` before the added lines.
impl fmt::Display for RuleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: BTreeSet<_> =
            self.current.iter().chain(self.next.iter()).map(Rule::name).collect();
        for name in names {
            let text = |rules: &Rules| rules.get(name).map(Rule::to_string).unwrap_or_default();
            let (old, new) = (text(&self.current), text(&self.next));
            if old == new {
                continue;
            }
            let has = |text: &str, line: &str| text.lines().any(|other| other == line);
            for line in old.lines() {
                writeln!(f, "{} {line}", if has(&new, line) { ' ' } else { '-' })?;
            }
            for line in new.lines().filter(|line| !has(&old, line)) {
                writeln!(f, "+ {line}")?;
            }
        }
        Ok(())
    }
}

/// A part of a change that can end a pin, or widen a border.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loosening {
    rule: String,
    how: String,
}

impl fmt::Display for Loosening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "residency rule {}: the change {}", self.rule, self.how)
    }
}

fn describe_loosening(
    old: &Rule,
    new: &Rule,
    is_destroyed: &mut impl FnMut(KeyId) -> bool,
) -> Option<String> {
    if let Some(region) = new.regions.difference(&old.regions).next() {
        return Some(format!("adds the region {region}"));
    }
    if old.tag.is_some() {
        if !new.tag.as_ref().is_some_and(|tag| old.has_tag(tag)) {
            return Some(format!("drops the tag {}", old.tag_text()));
        }
        if let Some(key) = new.except.keys().find(|key| !old.except.contains_key(key)) {
            return Some(format!("exempts the key {key}"));
        }
    }
    let mut dropped = old.keys.keys().filter(|key| !new.keys.contains_key(key));
    dropped.find(|key| !is_destroyed(**key)).map(|key| format!("drops the key {key}"))
}
