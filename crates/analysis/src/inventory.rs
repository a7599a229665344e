//! The keys of a domain, with their age, rotation, last use and residency.

use std::collections::BTreeMap;

use conclave_input::time::DAY_MS;
use conclave_proto::v1::{GetKeyLastUsageResponse, GetKeyRotationStatusResponse, KeyMetadata};
use serde::Serialize;

use crate::copies::Copies;
use crate::key_stores::StoreObject;
use crate::table::Table;
use crate::text::{date, key_id};

/// All keys.
#[derive(Debug, Default)]
pub struct Inventory {
    /// By [`InventoryKey::name`].
    pub keys: Vec<InventoryKey>,
    /// The ARNs of the keys that the caller may not read in full.
    pub unreadable: Vec<String>,
    /// The regions of the domain's nodes, each of which holds every key.
    pub regions: Vec<String>,
    /// The positions in `keys`, in the order of their ARNs. [`Self::sort`] fills them.
    pub by_arn: Vec<usize>,
}

/// The facts about one key.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "the other names are those of the API")]
pub struct InventoryKey {
    pub arn: String,
    pub aliases: Vec<String>,
    pub description: String,
    pub tags: BTreeMap<String, String>,
    pub spec: String,
    pub usage: String,
    pub origin: String,
    /// See [`has_imported_material`].
    pub imported: bool,
    pub state: String,
    pub created_ms: u64,
    pub age_days: u64,
    pub versions: u32,
    /// `None` without automatic rotation.
    pub rotation_days: Option<i32>,
    pub last_rotation_ms: Option<u64>,
    pub next_rotation_ms: Option<u64>,
    /// From the key's record, which outlives archived entries.
    pub last_use_ms: Option<u64>,
    /// Clients may use these without any call.
    pub stored_keys: u32,
    pub residency_rules: Vec<String>,
    /// The other domains with a copy.
    pub copies: Vec<String>,
    /// The name of the key store that every use needs.
    pub key_store: Option<String>,
    /// The objects that its versions need there, the current one last.
    pub key_store_objects: Vec<StoreObject>,
}

/// Whether material of the key comes from outside Conclave. The origin alone does not tell: a key
/// from Vault has the origin of its newest version, which Conclave has generated.
pub fn has_imported_material(key: &KeyMetadata) -> bool {
    key.origin == "EXTERNAL" || key.transit.is_some()
}

/// A key's state for a table. The parent of stored keys must not look idle.
pub fn with_stored_keys(state: &str, count: u32) -> String {
    match count {
        0 => state.to_owned(),
        1 => format!("{state}, 1 stored key"),
        _ => format!("{state}, {count} stored keys"),
    }
}

impl InventoryKey {
    /// Combines the responses about a key.
    pub fn new(
        key: KeyMetadata,
        rotation: &GetKeyRotationStatusResponse,
        last_rotation_ms: Option<u64>,
        used: &GetKeyLastUsageResponse,
        now_ms: u64,
    ) -> Self {
        let copies = Copies::of(&key).into_iter().flat_map(|copies| {
            let all = [copies.primary()].into_iter().chain(copies.replicas());
            all.filter(move |domain| *domain != copies.own_domain()).map(str::to_owned)
        });
        Self {
            copies: copies.collect(),
            imported: has_imported_material(&key),
            key_store_objects: StoreObject::list(&key.key_store_objects),
            key_store: Some(key.key_store).filter(|name| !name.is_empty()),
            arn: key.arn,
            aliases: key.aliases,
            description: key.description,
            tags: key.tags.into_iter().map(|tag| (tag.tag_key, tag.tag_value)).collect(),
            spec: key.key_spec,
            usage: key.key_usage,
            origin: key.origin,
            state: key.key_state,
            created_ms: key.creation_date_ms,
            age_days: now_ms.saturating_sub(key.creation_date_ms) / DAY_MS,
            versions: key.versions,
            stored_keys: key.stored_key_count,
            rotation_days: rotation
                .rotation_period_in_days
                .filter(|_| rotation.key_rotation_enabled),
            last_rotation_ms,
            next_rotation_ms: rotation.next_rotation_date_ms,
            last_use_ms: used.key_last_usage.as_ref().map(|last| last.timestamp_ms),
            residency_rules: key.residency_rules,
        }
    }

    /// The places of the key, for people. `regions` are those of the nodes.
    fn describe_places(&self, regions: &[String]) -> String {
        let is_pair = self.key_store_objects.iter().any(|object| object.is_pair);
        let mut places = vec![regions.join(", ")];
        match &self.key_store {
            Some(store) if is_pair => {
                return format!("in the key store {store}, which regions and rules do not cover");
            }
            Some(store) => places.push(format!("needs the key store {store}")),
            None => {}
        }
        places.extend(self.copies.iter().map(|domain| format!("copy in {domain}")));
        places.extend(self.residency_rules.iter().map(|rule| format!("rule {rule}")));
        places.join("; ")
    }

    /// The first alias, or else the id.
    pub fn name(&self) -> &str {
        self.aliases.first().map_or(key_id(&self.arn), String::as_str)
    }
}

impl Inventory {
    /// Sorts and indexes the keys, once all are added.
    pub fn sort(&mut self) {
        self.keys.sort_by_cached_key(|key| key.name().to_owned());
        let keys = &self.keys;
        self.by_arn = (0..keys.len()).collect();
        self.by_arn.sort_unstable_by_key(|at| &keys[*at].arn);
    }

    pub(crate) fn find(&self, arn: &str) -> Option<&InventoryKey> {
        let found = self.by_arn.binary_search_by(|at| self.keys[*at].arn.as_str().cmp(arn));
        found.ok().map(|at| &self.keys[self.by_arn[at]])
    }

    /// Counts the keys of each kind, for a report that has no room for them all.
    pub(crate) fn to_overview(&self) -> Table {
        let mut kinds: BTreeMap<_, [usize; 4]> = BTreeMap::new();
        for key in &self.keys {
            let [all, rotating, imported, unused] =
                kinds.entry((&key.spec, &key.state)).or_default();
            *all += 1;
            *rotating += usize::from(key.rotation_days.is_some());
            *imported += usize::from(key.imported);
            *unused += usize::from(key.last_use_ms.is_none());
        }
        let rows = kinds.into_iter().map(|((spec, state), counts)| {
            let [all, rotating, imported, unused] = counts.map(|count| count.to_string());
            [spec.clone(), state.clone(), all, rotating, imported, unused]
        });
        let columns = ["SPEC", "STATE", "KEYS", "WITH ROTATION", "IMPORTED", "NEVER USED"];
        Table::new("Keys by kind", columns, rows)
            .with_notes(&["`conclave key inventory --csv` lists every key."])
    }

    /// The objects in key stores, with the number of keys that need each. `None` without any.
    pub(crate) fn to_store_table(&self) -> Option<Table> {
        let mut objects = BTreeMap::<_, (&StoreObject, usize)>::new();
        for object in self.keys.iter().flat_map(|key| &key.key_store_objects) {
            objects.entry((&object.label, &object.fingerprint)).or_insert((object, 0)).1 += 1;
        }
        let rows = objects.values().map(|(object, keys)| {
            let claims = match object.weaknesses.join(", ") {
                weaknesses if weaknesses.is_empty() => "no weakness".to_owned(),
                weaknesses => weaknesses,
            };
            let StoreObject { label, fingerprint, .. } = (*object).clone();
            [label, object.kind().to_owned(), keys.to_string(), claims, fingerprint]
        });
        let columns = ["LABEL", "KIND", "KEYS", "THE TOKEN CLAIMS", "FINGERPRINT"];
        let table = Table::new("Objects in key stores", columns, rows).with_notes(&[
            "The attributes are the token's own claims from the time when the object came into use. Conclave cannot prove them, or that the token is hardware.",
            "The private key of a pair is only in the HSM, whose administrators can sign with it.",
        ]);
        (!objects.is_empty()).then_some(table)
    }

    /// The limits of the answer.
    pub fn notes(&self) -> Vec<String> {
        let Some(first) = self.unreadable.first() else { return Vec::new() };
        vec![format!(
            "INCOMPLETE: {} of the keys could not be read, such as {}. The answer needs kms:DescribeKey, kms:Get* and kms:List*.",
            self.unreadable.len(),
            key_id(first)
        )]
    }

    /// The first `rows_max` keys for people. An unreadable key has a row too.
    pub fn to_table(&self, rows_max: usize) -> Table {
        let day = |ms: Option<u64>| ms.map_or("never".to_owned(), date);
        let rows = self.keys.iter().map(|key| {
            [
                key_id(&key.arn).to_owned(),
                key.aliases.join(", "),
                key.spec.clone() + if key.imported { ", imported" } else { "" },
                with_stored_keys(&key.state, key.stored_keys),
                key.age_days.to_string(),
                key.rotation_days.map_or("off".to_owned(), |days| format!("{days} days")),
                day(key.last_rotation_ms),
                day(key.last_use_ms),
                key.describe_places(&self.regions),
                key.description.clone(),
            ]
        });
        let unreadable = self.unreadable.iter().map(|arn| {
            std::array::from_fn(|at| if at == 0 { key_id(arn) } else { "unknown" }.to_owned())
        });
        let columns = [
            "KEY",
            "ALIASES",
            "SPEC",
            "STATE",
            "DAYS OLD",
            "ROTATION",
            "ROTATED",
            "LAST USE",
            "RESIDENCY",
            "DESCRIPTION",
        ];
        Table::of_first("Keys", columns, rows.chain(unreadable), rows_max).with_notes(&self.notes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_from_vault_counts_as_imported() {
        for (origin, transit, is_imported) in [
            ("AWS_KMS", None, false),
            ("EXTERNAL", None, true),
            ("AWS_KMS", Some(Default::default()), true),
        ] {
            let key = KeyMetadata { origin: origin.to_owned(), transit, ..Default::default() };
            let listed = InventoryKey::new(key, &Default::default(), None, &Default::default(), 0);
            assert_eq!(listed.imported, is_imported);
        }
    }
}
