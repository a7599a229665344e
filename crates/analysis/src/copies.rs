//! The copies of a multi-region key, as one domain knows them.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use conclave_kms::links::GIVEN_UP_TAG;
use conclave_proto::v1::{KeyMetadata, MultiRegionConfiguration};
use serde_json::{Value, json};

use crate::text::or_dash;

const MULTI_REGION_PREFIX: &str = "mrk-";

/// Whether a key's id or ARN belongs to a multi-region key.
pub fn is_multi_region(key: &str) -> bool {
    key.rsplit('/').next().is_some_and(|id| id.starts_with(MULTI_REGION_PREFIX))
}

#[derive(Clone, Copy)]
pub struct Copies<'a> {
    key: &'a KeyMetadata,
    configuration: &'a MultiRegionConfiguration,
}

impl<'a> Copies<'a> {
    /// `None` for a single-region key.
    pub fn of(key: &'a KeyMetadata) -> Option<Self> {
        Some(Self { key, configuration: key.multi_region_configuration.as_ref()? })
    }

    pub fn is_replica(self) -> bool {
        self.configuration.multi_region_key_type == "REPLICA"
    }

    /// The domain of the described copy.
    pub fn own_domain(self) -> &'a str {
        self.key.arn.split(':').nth(3).unwrap_or_default()
    }

    pub fn primary(self) -> &'a str {
        self.configuration.primary_key.as_ref().map_or("", |key| &key.region)
    }

    pub fn replicas(self) -> Vec<&'a str> {
        self.configuration.replica_keys.iter().map(|key| key.region.as_str()).collect()
    }

    pub fn has_pending_version(self) -> bool {
        self.configuration.pending_version
    }

    /// Whether the key has more than one copy.
    pub fn is_replicated(self) -> bool {
        self.is_replica() || !self.configuration.replica_keys.is_empty()
    }

    /// Whether the primary's copy is gone or detached, or its link is removed.
    fn is_primary_lost(self) -> bool {
        self.configuration.primary_lost
            || self.is_replica() && !self.configuration.lost_copies.is_empty()
    }

    /// The copies in a few words, such as `replica of eu, detached`.
    pub fn summary(self) -> String {
        let role = match (self.is_replica(), self.replicas().join(" ")) {
            (true, _) => format!("replica of {}", self.primary()),
            (false, replicas) if replicas.is_empty() => "primary".to_owned(),
            (false, replicas) => format!("primary of {replicas}"),
        };
        let marks = [
            (self.configuration.detached, ", detached"),
            (self.is_primary_lost(), ", primary lost"),
            (!self.is_replica() && !self.configuration.lost_copies.is_empty(), ", replica lost"),
            (!self.configuration.cut_off_copies.is_empty(), ", cut off"),
            (self.configuration.rotation_undone, ", rotation undone"),
            (self.has_pending_version(), ", new version waits"),
        ];
        marks.into_iter().filter(|(is_set, _)| *is_set).fold(role, |text, (_, mark)| text + mark)
    }

    /// The names and values for `key describe`.
    pub fn fields(self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("multi-region", if self.is_replica() { "replica" } else { "primary" }.to_owned()),
            ("primary", self.primary().to_owned()),
            ("replicas", or_dash(&self.replicas().join(", "))),
        ];
        if let count @ 1.. = self.configuration.extra_versions {
            let text = format!("{count}, from a second primary; they only decrypt");
            fields.push(("extra versions", text));
        }
        fields.extend(self.notes().into_iter().map(|note| ("note", note)));
        fields
    }

    /// What the copy waits for, with the next step.
    pub fn notes(self) -> Vec<String> {
        let (own, primary) = (self.own_domain(), self.primary());
        let mut notes = Vec::new();
        match self.key.key_state.as_str() {
            // A primary in this state waits for the key journal, and for no other domain.
            "Creating" if self.is_replica() => notes.push(format!(
                "{own} has not confirmed the replica yet; see `conclave link status {own}` in {primary}"
            )),
            "Updating" => notes.push(format!(
                "{primary} has not confirmed that it is the primary; the key still works. See `conclave link status {primary}`"
            )),
            "PendingImport" if self.is_replica() => notes.push(format!(
                "imported material never travels; run `conclave key import` in {own}, with the material of {primary}"
            )),
            _ => {}
        }
        if self.configuration.detached {
            notes.push(format!(
                "detached: {primary} does not list this copy, which gets no new versions; run `conclave key replicate KEY --to {own}` in {primary}"
            ));
        }
        if self.is_primary_lost() {
            notes.push(format!(
                "primary lost: {primary} no longer has the primary key, or its link is removed; run `conclave key promote KEY` in one replica's domain"
            ));
        }
        for name in self.configuration.lost_copies.iter().filter(|_| !self.is_replica()) {
            let remedy = match self.replicas().contains(&name.as_str()) {
                true => format!(
                    "the link to {name} is removed or leads to a new domain; link the domains, and replicate the key if {name} lacks it"
                ),
                false => format!("run `conclave key replicate KEY --to {name}`"),
            };
            notes.push(format!(
                "replica lost in {name}: {remedy}. To do without it, add {name} to the key's tag {GIVEN_UP_TAG}"
            ));
        }
        for name in &self.configuration.cut_off_copies {
            notes.push(format!("cut off from the copy in {name}; see `conclave link status`"));
        }
        if self.configuration.rotation_undone {
            notes.push(match self.key.origin.as_str() {
                "EXTERNAL" => format!(
                    "rotation undone by a merge of two primaries; import the current material of {primary} here. If this note stays, rotate to new material in {primary}, once for each rotation of the other primary"
                ),
                _ => format!(
                    "rotation undone by a merge of two primaries; {primary} rotates by itself once its links work. If it runs an earlier release, or this note stays, run `conclave key rotate KEY` there"
                ),
            });
        }
        if self.has_pending_version() {
            notes.push(match self.key.origin.as_str() {
                "EXTERNAL" => format!(
                    "new material is pending; import it into every copy, and then run `conclave key rotate` in {primary}"
                ),
                _ => format!(
                    "a rotation waits until every copy has the new version; see `conclave link status` in {primary}"
                ),
            });
        }
        notes
    }

    pub fn to_json(self) -> Value {
        json!({
            "role": if self.is_replica() { "replica" } else { "primary" },
            "primary": self.primary(),
            "replicas": self.replicas(),
            "detached": self.configuration.detached,
            "primary_lost": self.configuration.primary_lost,
            "extra_versions": self.configuration.extra_versions,
            "pending_version": self.has_pending_version(),
            "lost_copies": self.configuration.lost_copies,
            "cut_off_copies": self.configuration.cut_off_copies,
            "rotation_undone": self.configuration.rotation_undone,
        })
    }
}
