//! The filters of a search.

use crate::engine::authorize::KeyDetail;
use crate::engine::catalog::KeyOutline;
use crate::model::key_ref::ALIAS_PREFIX;
use crate::model::key_state::SEARCHED_STATES;
use crate::model::refusal::bounds::{check_len, truncated};
use crate::operations::prelude::*;
use crate::params::Tags;

/// The length of the longest alias, with its prefix.
const ALIAS_PART_BYTES_MAX: usize = 256;

pub(super) struct KeyFilter {
    /// Empty for any state.
    states: Vec<&'static str>,
    tags: Vec<v1::TagFilter>,
    /// In lower case, and without the prefix `alias/`.
    alias_part: String,
    used_since_ms: Option<u64>,
    unused_since_ms: Option<u64>,
    has_expiring_material: bool,
}

impl KeyFilter {
    pub(super) fn parse(request: v1::SearchKeysRequest) -> Result<Self, Refusal> {
        let v1::SearchKeysRequest { states, tags, alias_contains, .. } = request;
        if let Some(unknown) = states.iter().find(|it| !SEARCHED_STATES.contains(&it.as_str())) {
            let all = SEARCHED_STATES.join(", ");
            let value = truncated(unknown);
            return Err(Invalid::UnknownEnumValue { field: "states", value, all }.into());
        }
        let pair = |it: &v1::TagFilter| (it.tag_key.clone(), it.tag_value().to_owned());
        Tags::parse(tags.iter().map(pair))?;
        check_len("aliasContains", alias_contains.len(), 0, ALIAS_PART_BYTES_MAX, "")?;
        let is_named = |state: &&str| states.iter().any(|named| named == state);
        Ok(Self {
            states: SEARCHED_STATES.into_iter().filter(is_named).collect(),
            tags,
            alias_part: without_prefix(&alias_contains).to_ascii_lowercase(),
            used_since_ms: request.used_since_ms,
            unused_since_ms: request.unused_since_ms,
            has_expiring_material: request.has_expiring_material,
        })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put_non_empty("States", &self.states.join(","));
        audit.put_non_empty("AliasContains", &self.alias_part);
        for tag in &self.tags {
            let prefix = if tag.tag_value.is_some() { "TagEquals" } else { "TagExists" };
            audit.put(&format!("{prefix}.{}", tag.tag_key), tag.tag_value());
        }
        if let Some(time_ms) = self.used_since_ms {
            audit.put("UsedSinceMs", &time_ms.to_string());
        }
        if let Some(time_ms) = self.unused_since_ms {
            audit.put("UnusedSinceMs", &time_ms.to_string());
        }
        if self.has_expiring_material {
            audit.put("HasExpiringMaterial", "true");
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.states.is_empty()
            && !self.has_expiring_material
            && !self.reads_aliases()
            && self.further_details().next().is_none()
    }

    pub(super) fn reads_aliases(&self) -> bool {
        !self.alias_part.is_empty()
    }

    pub(super) fn reads_last_use(&self) -> bool {
        self.used_since_ms.is_some() || self.unused_since_ms.is_some()
    }

    /// The details that the filters read, beyond the metadata and the aliases.
    pub(super) fn further_details(&self) -> impl Iterator<Item = KeyDetail> {
        let tags = (!self.tags.is_empty()).then_some(KeyDetail::Tags);
        tags.into_iter().chain(self.reads_last_use().then_some(KeyDetail::LastUse))
    }

    /// Whether the search is for unused keys, in a period whose uses are not all known.
    pub(super) fn doubts_disuse(&self, uses_unknown_until_ms: Option<u64>) -> bool {
        self.unused_since_ms.is_some_and(|since_ms| Some(since_ms) <= uses_unknown_until_ms)
    }

    /// `state` is that in the key's metadata.
    pub(super) fn matches(&self, key: &KeyOutline, state: &str, last_use_ms: Option<u64>) -> bool {
        let has_tag = |wanted: &v1::TagFilter| {
            key.tags.iter().any(|(name, value)| {
                *name == wanted.tag_key && wanted.tag_value.as_ref().is_none_or(|it| it == value)
            })
        };
        let has_part =
            |alias: &String| without_prefix(alias).to_ascii_lowercase().contains(&self.alias_part);
        let is_used_since = |since_ms: u64| last_use_ms.is_some_and(|last_ms| last_ms >= since_ms);
        (self.states.is_empty() || self.states.contains(&state))
            && (key.has_expiring_material || !self.has_expiring_material)
            && self.tags.iter().all(has_tag)
            && (!self.reads_aliases() || key.aliases.iter().any(has_part))
            && self.used_since_ms.is_none_or(is_used_since)
            && !self.unused_since_ms.is_some_and(is_used_since)
    }
}

fn without_prefix(alias: &str) -> &str {
    alias.strip_prefix(ALIAS_PREFIX).unwrap_or(alias)
}
