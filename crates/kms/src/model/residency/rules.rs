//! All residency rules of a domain, and the requests that they forbid.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use conclave_proto::record;
use prost::Message;

use super::rule::{Regions, Rule};
use crate::model::key_ref::KeyId;
use crate::model::refusal::residency::{ResidencyRefusal, RuleProblem};

/// The limit on rules. With the next two limits, all rules fit into one audit entry.
pub const RULES_MAX: usize = 32;
/// The limit on the entries of `keys` and `except` in all rules together.
pub const LISTED_KEYS_MAX: usize = 256;
pub(super) const RULES_BYTES_MAX: usize = 32 << 10;

/// The checked record `Residency`. The default has no rule, and the version 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    version: u64,
    by_name: BTreeMap<String, Rule>,
}

impl Rules {
    /// Checks each rule, and the limits.
    ///
    /// # Errors
    /// [`ResidencyRefusal`] if the rules are invalid in every domain.
    pub fn parse(version: u64, rules: &[record::ResidencyRule]) -> Result<Self, ResidencyRefusal> {
        let listed = rules.iter().map(|rule| rule.keys.len() + rule.except.len()).sum();
        let bytes = rules.iter().map(Message::encoded_len).sum();
        for (found, unit, max, advice) in [
            (rules.len(), "rules", RULES_MAX, "merge rules with equal regions"),
            (listed, "listed keys", LISTED_KEYS_MAX, "pin many keys by a tag"),
            (bytes, "bytes", RULES_BYTES_MAX, "pin many keys by a tag"),
        ] {
            if found > max {
                return Err(ResidencyRefusal::TooLarge { found, unit, max, advice });
            }
        }
        let mut by_name = BTreeMap::new();
        for rule in rules {
            if let Some(first) = by_name.insert(rule.name.clone(), Rule::parse(rule)?) {
                let problem = RuleProblem::Repeated;
                return Err(ResidencyRefusal::Invalid { rule: first.name, problem });
            }
        }
        Ok(Self { version, by_name })
    }

    /// The canonical message.
    pub fn to_record(&self) -> record::Residency {
        record::Residency {
            version: self.version,
            rules: self.iter().map(Rule::to_record).collect(),
        }
    }

    /// The number of changes so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The rules, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.by_name.values()
    }

    /// Looks up a rule by name.
    pub fn get(&self, name: &str) -> Option<&Rule> {
        self.by_name.get(name)
    }

    /// Whether the domain has no rule.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Checks a new key that would be held in `regions`.
    ///
    /// # Errors
    /// [`ResidencyRefusal::KeptOut`] if a rule would pin the key, and does not cover the regions.
    pub fn check_new_key(
        &self,
        key: KeyId,
        tags: &[(String, String)],
        regions: &Regions,
    ) -> Result<(), ResidencyRefusal> {
        let mut pins = self.iter().filter(|rule| rule.pins(key, tags));
        pins.try_for_each(|rule| check_new_pin(rule, regions))
    }

    /// Like [`Self::check_new_key`], for a key from the journal. A multi-region key also has the
    /// names of the rules that have pinned it elsewhere.
    pub(crate) fn check_restored_key(
        &self,
        key: KeyId,
        tags: &[(String, String)],
        pins: &BTreeSet<String>,
        regions: &Regions,
    ) -> Result<(), ResidencyRefusal> {
        let mut binding = self.iter().filter(|rule| rule.binds(key, tags, pins));
        binding.try_for_each(|rule| check_new_pin(rule, regions))
    }

    /// Checks a change of the tags of a key that is held in `regions`. A key that violates a rule
    /// already may still change its other tags.
    ///
    /// # Errors
    /// [`ResidencyRefusal::PinWouldEnd`], or [`ResidencyRefusal::KeptOut`] for a new pin.
    pub fn check_tags(
        &self,
        key: KeyId,
        old: &[(String, String)],
        new: &[(String, String)],
        regions: &Regions,
    ) -> Result<(), ResidencyRefusal> {
        for rule in self.iter() {
            match (rule.pins(key, old), rule.pins(key, new)) {
                (false, true) => check_new_pin(rule, regions)?,
                (true, false) => {
                    let (rule, tag) = (rule.name.clone(), rule.tag_text());
                    return Err(ResidencyRefusal::PinWouldEnd { rule, tag });
                }
                (false, false) | (true, true) => {}
            }
        }
        Ok(())
    }

    /// Checks a change of a domain's allowed regions from `old` to `new`.
    ///
    /// A rule that does not cover the domain objects only while `pins_any_key` finds a key.
    /// Without this objection, one operator could narrow a rule, and so free the keys to spread.
    ///
    /// # Errors
    /// [`ResidencyRefusal::RegionOutside`], or the error of `pins_any_key`.
    pub fn check_regions<E: From<ResidencyRefusal>>(
        &self,
        old: &Regions,
        new: &Regions,
        mut pins_any_key: impl FnMut(&Rule) -> Result<bool, E>,
    ) -> Result<(), E> {
        let added = new - old;
        for rule in self.iter().filter(|rule| !added.is_subset(&rule.regions)) {
            if rule.covers(old) || pins_any_key(rule)? {
                let (rule, regions, outside) = rule.border(&added);
                return Err(ResidencyRefusal::RegionOutside { rule, regions, outside }.into());
            }
        }
        Ok(())
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|rule| write!(f, "{rule}"))
    }
}

fn check_new_pin(rule: &Rule, regions: &Regions) -> Result<(), ResidencyRefusal> {
    if rule.covers(regions) {
        return Ok(());
    }
    let (rule, regions, outside) = rule.border(regions);
    Err(ResidencyRefusal::KeptOut { rule, regions, outside })
}
