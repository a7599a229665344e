//! The file of `doctor --before`, and the comparison for `doctor --after`.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::v1::{FindingKind, StatusResponse};
use serde::{Deserialize, Serialize};

use super::calendar::{CHECK, Calendar};
use super::code::Code;
use super::problem::Problem;

/// The state of a cluster before a change.
#[derive(Debug, Serialize, Deserialize)]
pub struct Baseline {
    /// Tells another cluster from one that has lost history.
    pub audit_verifier_key: String,
    pub audit_size: u64,
    /// The hash of the audit chain at `audit_size`, in hex.
    pub audit_head: String,
    /// The values whose changes are worth a line in the report, by name.
    facts: BTreeMap<String, String>,
    pub problems: Vec<Problem>,
    /// Whether the problems have every due file of the calendar. Version 0.5 knows fewer of them.
    #[serde(default)]
    has_calendar: bool,
}

impl Baseline {
    pub fn new(status: &StatusResponse, problems: &[Problem], calendar: &Calendar) -> Self {
        let longest = status.nodes.iter().max_by_key(|node| node.audit_size);
        Self {
            audit_verifier_key: status.audit_verifier_key.clone(),
            audit_size: longest.map_or(0, |node| node.audit_size),
            audit_head: longest.map(|node| node.audit_head.clone()).unwrap_or_default(),
            facts: facts(status),
            problems: problems.to_vec(),
            has_calendar: calendar.has_all_files(),
        }
    }

    /// The earlier problems, with those of the present `calendar` that the earlier run could not
    /// report. These take the place of earlier problems that have only changed their form.
    pub fn list_known_problems(&self, calendar: &Calendar) -> Vec<Problem> {
        let mut known = self.problems.clone();
        if self.has_calendar {
            return known;
        }
        let newer = calendar.list_newer_problems();
        let reshaped = [
            Code::CaExpiry.as_str().to_owned(),
            FindingKind::IssuingCaEnding.code(),
            FindingKind::CertificatesExpiring.code(),
        ];
        let of_records = calendar.problems_of(CHECK);
        known.retain(|old| {
            let mut present = newer.iter().chain(&of_records);
            let has_successor =
                reshaped.contains(&old.code) && present.any(|new| new.code == old.code);
            // The findings about a retired CA have the code of the issuing CA's row, and stay.
            !has_successor || old.subject.ends_with(" node") || old.subject.ends_with(" clients")
        });
        known.extend(newer);
        known
    }

    /// One line per changed value.
    pub fn changes(&self, status: &StatusResponse) -> Vec<String> {
        let (before, after) = (&self.facts, &facts(status));
        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        let change = |name: &String| {
            let [from, to] = [before, after].map(|it| it.get(name).map_or("none", String::as_str));
            (from != to).then(|| format!("{name}: {from} -> {to}"))
        };
        names.into_iter().filter_map(change).collect()
    }
}

fn facts(status: &StatusResponse) -> BTreeMap<String, String> {
    let ways = status.restart_readiness.as_ref().map(|it| it.ways.join(", ")).unwrap_or_default();
    let cluster = [
        ("leader", status.leader.clone()),
        ("domain id", hex::encode(&status.domain_id)),
        ("domain key", status.domain_key.to_string()),
        ("feature level", status.feature_level.to_string()),
        ("root key", status.share_epoch.to_string()),
        ("operator shares", format!("{} of {}", status.operator_threshold, status.operator_shares)),
        ("ways to open again", ways),
    ];
    let mut facts = BTreeMap::from(cluster.map(|(name, value)| (name.to_owned(), value)));
    for node in &status.nodes {
        facts.insert(
            format!("member {}", node.id),
            format!("{} with Raft id {}", node.role, node.raft_id),
        );
        facts.insert(format!("version of {}", node.id), node.version_with_commit());
        facts.insert(format!("seal of {}", node.id), node.seal.clone());
    }
    facts.retain(|_, value| !value.is_empty());
    facts
}
