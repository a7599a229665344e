//! The file of `doctor --before`, and the comparison for `doctor --after`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use conclave_client::Client;
use conclave_input::{Limit, read_text};
use conclave_proto::v1::{AuditHeadRequest, StatusResponse};
use serde::{Deserialize, Serialize};

use super::problem::Problem;
use crate::{error::CliError, files};

const FILE_BYTES_MAX: usize = 1 << 20;
const HINT: &str = "give a file that `conclave doctor --before` wrote";

/// The state of a cluster before a change.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// Identifies the cluster. Unlike the domain id, the key survives new operator shares.
    audit_verifier_key: String,
    audit_size: u64,
    /// The hash of the audit chain at `audit_size`, in hex.
    audit_head: String,
    /// The values whose changes are worth a line in the report, by name.
    facts: BTreeMap<String, String>,
    pub(super) problems: Vec<Problem>,
}

impl Baseline {
    pub(super) fn new(status: &StatusResponse, problems: &[Problem]) -> Self {
        let longest = status.nodes.iter().max_by_key(|node| node.audit_size);
        Self {
            audit_verifier_key: status.audit_verifier_key.clone(),
            audit_size: longest.map_or(0, |node| node.audit_size),
            audit_head: longest.map(|node| node.audit_head.clone()).unwrap_or_default(),
            facts: facts(status),
            problems: problems.to_vec(),
        }
    }

    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let limit = Limit::new("a baseline", FILE_BYTES_MAX).with_hint(HINT);
        serde_json::from_str(&read_text(path, limit)?)
            .map_err(|error| CliError::Usage(format!("{}: {error}; {HINT}", path.display())))
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), CliError> {
        let text = format!("{:#}\n", serde_json::json!(self));
        files::write_output(Some(path), text.as_bytes(), files::PUBLIC)
    }

    /// One line per changed value.
    pub(super) fn changes(&self, status: &StatusResponse) -> Vec<String> {
        let (before, after) = (&self.facts, &facts(status));
        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        let change = |name: &String| {
            let [from, to] = [before, after].map(|it| it.get(name).map_or("none", String::as_str));
            (from != to).then(|| format!("{name}: {from} -> {to}"))
        };
        names.into_iter().filter_map(change).collect()
    }

    /// Checks that the audit log still begins with all earlier entries. Each write has an entry, so
    /// the check also finds lost writes.
    pub(super) async fn check_history(
        &self,
        client: &Client,
        status: &StatusResponse,
    ) -> Option<Problem> {
        let size = self.audit_size;
        if status.audit_verifier_key != self.audit_verifier_key {
            let message = "the file is from another cluster, or this cluster was initialized again"
                .to_owned();
            let next = "check the file and the endpoints";
            return Some(Problem::failure("other-cluster", "", message, next));
        }
        let is_shorter = status.nodes.iter().all(|node| node.audit_size < size);
        if !is_shorter {
            match client.head(AuditHeadRequest { at_size: true, size }).await {
                Ok(reply) if hex::encode(&reply.value.hash) == self.audit_head => return None,
                Ok(_) => {}
                Err(error) => {
                    let message = format!("cannot compare the audit log: {error}");
                    let next = "open a majority of the nodes, and repeat the command";
                    return Some(Problem::failure("history-unchecked", "", message, next));
                }
            }
        }
        let message =
            format!("the audit log does not begin with the {size} entries from before the change");
        let next = "unless you have restored a backup on purpose, keep all disks and run `conclave audit verify`";
        Some(Problem::failure("history-lost", "", message, next))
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
        facts.insert(format!("version of {}", node.id), node.version.clone());
        facts.insert(format!("seal of {}", node.id), node.seal.clone());
    }
    facts.retain(|_, value| !value.is_empty());
    facts
}
