//! A single residency rule.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use conclave_pki::RegionName;
use conclave_proto::record;

use crate::model::key_ref::{AliasName, KeyId};
use crate::model::refusal::bounds::{
    TAG_KEY_CHARS_MAX, TAG_VALUE_CHARS_MAX, is_reserved_tag_key, truncated,
};
use crate::model::refusal::residency::{ResidencyRefusal, RuleProblem};

/// Twice the regions of a domain, because a rule can span several domains.
const REGIONS_MAX: usize = 32;

/// Names of regions.
pub type Regions = BTreeSet<String>;

/// Keys, each with the alias that named the key. The alias may be empty.
type ListedKeys = BTreeMap<KeyId, String>;

/// A checked residency rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub(crate) name: String,
    pub(crate) regions: Regions,
    /// The name and the value.
    pub(crate) tag: Option<(String, String)>,
    pub(crate) keys: ListedKeys,
    pub(crate) except: ListedKeys,
    pub(crate) keep_out: bool,
}

impl Rule {
    /// Checks a rule. The order of the lists does not matter.
    ///
    /// # Errors
    /// [`ResidencyRefusal`] if the rule is invalid in every domain.
    pub fn parse(rule: &record::ResidencyRule) -> Result<Self, ResidencyRefusal> {
        // The name appears between dots in the audit log, so it follows the rule of regions.
        if rule.name.parse::<RegionName>().is_err() {
            return Err(ResidencyRefusal::Name { given: truncated(&rule.name) });
        }
        Self::parse_fields(rule)
            .map_err(|problem| ResidencyRefusal::Invalid { rule: rule.name.clone(), problem })
    }

    fn parse_fields(rule: &record::ResidencyRule) -> Result<Self, RuleProblem> {
        let (regions, tag) = (parse_regions(&rule.regions)?, parse_tag(rule)?);
        let mut seen = BTreeSet::new();
        let keys = parse_keys(&rule.keys, &mut seen)?;
        let except = parse_keys(&rule.except, &mut seen)?;
        if tag.is_none() && !except.is_empty() {
            return Err(RuleProblem::ExceptWithoutTag);
        }
        Ok(Self { name: rule.name.clone(), regions, tag, keys, except, keep_out: rule.keep_out })
    }

    /// The canonical message.
    pub fn to_record(&self) -> record::ResidencyRule {
        let listed = |keys: &ListedKeys| {
            let key = |(id, alias): (&KeyId, &String)| record::ListedKey {
                key_id: id.to_string(),
                alias: alias.clone(),
            };
            keys.iter().map(key).collect()
        };
        let (tag_key, tag_value) = self.tag.clone().unwrap_or_default();
        record::ResidencyRule {
            name: self.name.clone(),
            regions: self.regions.iter().cloned().collect(),
            tag_key,
            tag_value,
            keys: listed(&self.keys),
            except: listed(&self.except),
            keep_out: self.keep_out,
        }
    }

    /// The name, unique in a domain.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The keys in `keys` and in `except`, each with an alias or an empty text.
    pub fn listed_keys(&self) -> impl Iterator<Item = (KeyId, &str)> {
        self.keys.iter().chain(&self.except).map(|(id, alias)| (*id, alias.as_str()))
    }

    /// Whether the rule pins the key with this id and these tags.
    pub fn pins(&self, key: KeyId, tags: &[(String, String)]) -> bool {
        self.keys.contains_key(&key)
            || !self.except.contains_key(&key) && tags.iter().any(|tag| self.has_tag(tag))
    }

    /// Whether the rule pins the key here, or has pinned the key at a primary. `names` are the
    /// names that travel with the key. No exception ends such a pin, because one operator of a
    /// replica's domain could add the exception before the name arrives.
    pub(crate) fn binds(
        &self,
        key: KeyId,
        tags: &[(String, String)],
        names: &BTreeSet<String>,
    ) -> bool {
        names.contains(&self.name) || self.pins(key, tags)
    }

    /// Whether the rule contains all `regions`. A domain without allowed regions can be anywhere,
    /// so no rule covers the empty set.
    pub fn covers(&self, regions: &Regions) -> bool {
        !regions.is_empty() && regions.is_subset(&self.regions)
    }

    /// Ignores the case of the name, as `aws:ResourceTag` does.
    pub(crate) fn has_tag(&self, (name, value): &(String, String)) -> bool {
        self.tag.as_ref().is_some_and(|(own_name, own_value)| {
            own_value == value && own_name.to_lowercase() == name.to_lowercase()
        })
    }

    /// The tag for a message, with control characters escaped.
    pub(crate) fn tag_text(&self) -> String {
        let text = |(name, value): &(String, String)| {
            format!("{}={}", name.escape_debug(), value.escape_debug())
        };
        self.tag.as_ref().map(text).unwrap_or_default()
    }

    /// For a message: the rule's name, the rule's regions, and the `others` that the rule lacks.
    pub(crate) fn border(&self, others: &Regions) -> (String, String, String) {
        (self.name.clone(), join(&self.regions), join(others.difference(&self.regions)))
    }
}

/// A line for each region, for the tag, and for each listed key.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "rule {}", self.name)?;
        for region in &self.regions {
            writeln!(f, "  region {region}")?;
        }
        if self.keep_out {
            writeln!(f, "  keep out")?;
        }
        if self.tag.is_some() {
            writeln!(f, "  tag {}", self.tag_text())?;
        }
        for (label, keys) in [("key", &self.keys), ("except", &self.except)] {
            for (id, alias) in keys {
                writeln!(f, "  {label} {id}{}{alias}", if alias.is_empty() { "" } else { " " })?;
            }
        }
        Ok(())
    }
}

fn join<'a>(regions: impl IntoIterator<Item = &'a String>) -> String {
    regions.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn parse_regions(names: &[String]) -> Result<Regions, RuleProblem> {
    if !(1..=REGIONS_MAX).contains(&names.len()) {
        return Err(RuleProblem::RegionCount { max: REGIONS_MAX });
    }
    let mut regions = Regions::new();
    for region in names {
        region.parse::<RegionName>()?;
        if !regions.insert(region.clone()) {
            return Err(RuleProblem::RepeatedRegion { region: region.clone() });
        }
    }
    Ok(regions)
}

fn parse_tag(rule: &record::ResidencyRule) -> Result<Option<(String, String)>, RuleProblem> {
    let (name, value) = (&rule.tag_key, &rule.tag_value);
    if name.is_empty() && value.is_empty() {
        return Ok(None);
    }
    if !(1..=TAG_KEY_CHARS_MAX).contains(&name.chars().count())
        || value.chars().count() > TAG_VALUE_CHARS_MAX
        || is_reserved_tag_key(name)
    {
        return Err(RuleProblem::Tag);
    }
    Ok(Some((name.clone(), value.clone())))
}

fn parse_keys(
    listed: &[record::ListedKey],
    seen: &mut BTreeSet<KeyId>,
) -> Result<ListedKeys, RuleProblem> {
    let mut keys = ListedKeys::new();
    for record::ListedKey { key_id, alias } in listed {
        let invalid = |text: &str, what| RuleProblem::KeyName { given: truncated(text), what };
        let id = KeyId::parse(key_id).ok_or_else(|| invalid(key_id, "key id"))?;
        if !alias.is_empty() && AliasName::parse(alias).is_err() {
            return Err(invalid(alias, "alias"));
        }
        if !seen.insert(id) {
            let key = if alias.is_empty() { key_id } else { alias };
            return Err(RuleProblem::RepeatedKey { key: key.clone() });
        }
        keys.insert(id, alias.clone());
    }
    Ok(keys)
}
