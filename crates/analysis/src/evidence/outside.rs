//! The ways by which key material has been outside the nodes of the domain.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::action::{AuditAction, Class};
use conclave_audit::parameters::{
    COMPROMISED, MATERIAL_SENT, MATERIAL_STORED, REPLICA_REGION, Step, VERSIONS_RESTORED, parameter,
};
use conclave_proto::audit::{Entry, Outcome};

use crate::inventory::Inventory;
use crate::table::Table;
use crate::text::{or_dash, utc};

/// A fold over the whole log, because material stays outside after the period has ended.
#[derive(Default)]
pub(super) struct Exposures(BTreeMap<Way, Exposure>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Way {
    /// An ARN, or `None` for all keys of that time.
    key: Option<String>,
    description: String,
}

#[derive(Default)]
struct Exposure {
    first_ms: u64,
    last_ms: u64,
    last_index: u64,
    principals: BTreeSet<String>,
}

impl Exposures {
    pub(super) fn add(&mut self, index: u64, entry: &Entry) {
        let Some(description) = describe(entry) else { return };
        let key = entry.resources.iter().find(|arn| arn.contains(":key/"));
        let key = key.filter(|_| Class::of(&entry.action) == Class::MovesKey).cloned();
        let first = Exposure { first_ms: entry.time_ms, ..Exposure::default() };
        let exposure = self.0.entry(Way { key, description }).or_insert(first);
        exposure.last_ms = entry.time_ms;
        exposure.last_index = index;
        exposure.principals.insert(entry.principal.clone());
    }

    /// The inventory adds the keys whose entries are archived. `name` words the ARN of a key.
    pub(super) fn to_table(&self, inventory: &Inventory, name: impl Fn(&str) -> String) -> Table {
        let mut rows = Vec::new();
        for (way, exposure) in &self.0 {
            rows.push([
                way.key.as_deref().map_or("all keys".to_owned(), &name),
                way.description.clone(),
                utc(exposure.first_ms),
                utc(exposure.last_ms),
                Vec::from_iter(exposure.principals.iter().map(String::as_str)).join(", "),
                exposure.last_index.to_string(),
            ]);
        }
        let logged: BTreeSet<_> = self.0.keys().filter_map(|way| way.key.as_ref()).collect();
        for key in inventory.keys.iter().filter(|key| !logged.contains(&key.arn)) {
            let import = key.imported.then(|| "made for imported material".to_owned());
            let copies =
                key.copies.iter().map(|domain| format!("has a copy in the domain {domain}"));
            for description in import.into_iter().chain(copies) {
                let [first, last, principals, index] = ["-"; 4].map(str::to_owned);
                rows.push([name(&key.arn), description, first, last, principals, index]);
            }
        }
        let columns = ["KEY", "WAY", "FIRST", "LAST", "PRINCIPALS", "LAST ENTRY"];
        Table::new("Material outside the cluster", columns, rows).with_notes(&[
            "This table covers the whole log, and not only the period. The chapter Residency has every node that has held the keys.",
            "Operator shares open a backup or a copy of a disk anywhere, without an entry. Data keys and stored keys leave the cluster by design, and count as uses.",
        ])
    }
}

/// The way by which `entry` shows material outside, if any.
fn describe(entry: &Entry) -> Option<String> {
    use AuditAction as A;
    let action = AuditAction::of(entry).filter(|_| entry.outcome() == Outcome::Success)?;
    let has = |name| parameter(entry, name).is_some();
    let text = |name| or_dash(parameter(entry, name).unwrap_or_default());
    Some(match (action, Step::of(entry)) {
        (A::ImportKeyMaterial, _) => "imported, so its source has had it".to_owned(),
        (A::ImportTransitKey, _) => "imported from Vault, which has had it".to_owned(),
        (A::MigrateKey | A::MigrateDomain, _) => "migrated from a cluster of format 1".to_owned(),
        (A::ReplicateKey, _) => format!("replicated to the domain {}", text(REPLICA_REGION)),
        (A::SynchronizeMultiRegionKey, _) if has(MATERIAL_SENT) => {
            format!("sent to the domain {}", text("Link"))
        }
        (A::SynchronizeMultiRegionKey, _) if has(MATERIAL_STORED) || has("Created") => {
            format!("received from the domain {}", text("Link"))
        }
        (A::CreateBackup, Some(Step::Begin)) => "read for an encrypted backup".to_owned(),
        (A::CreateBackup, Some(Step::Verified)) => {
            format!("encrypted backup in {}", text("location"))
        }
        (A::SaveKeys, _) if parameter(entry, "LogIndex").is_some() => {
            "changes saved in the encrypted key journal".to_owned()
        }
        (A::SaveKeys, _) => "new versions saved in the encrypted key journal".to_owned(),
        (A::RestoreKey, _) if parameter(entry, VERSIONS_RESTORED) != Some("0") => {
            "restored from the encrypted key journal".to_owned()
        }
        (A::RunDrill, _) if parameter(entry, "kind") == Some("restore") => {
            format!("backup opened by the restore drill {}", text("drill"))
        }
        (A::RecoverDomain, Some(Step::Commit)) => {
            // The only member has the form NAME=REGION. A further account does not see it.
            let place = match parameter(entry, "members").and_then(|it| it.split_once('=')) {
                Some((node, "")) => format!(", on {node}"),
                Some((node, region)) => format!(", on {node} in {region}"),
                None => String::new(),
            };
            format!("disk or backup opened by a recovery{place}")
        }
        _ if parameter(entry, COMPROMISED) == Some("true") => {
            format!("on the stolen node {}", entry.resources.join(", "))
        }
        // The other steps of these actions move nothing.
        (A::SynchronizeMultiRegionKey | A::CreateBackup | A::RunDrill | A::RestoreKey, _) => {
            return None;
        }
        _ if matches!(action.class(), Class::MovesKey | Class::CopiesKeys) => entry.action.clone(),
        _ => return None,
    })
}
