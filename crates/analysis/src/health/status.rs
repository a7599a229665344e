//! Facts that follow from the status of a cluster, and the status as JSON.

use conclave_proto::v1::{Finding, FindingKind, NodeStatus, PlacementStatus, StatusResponse};
use serde::Serialize;
use serde_json::{Value, json};

use super::{recovery_key, restart_readiness};
use crate::key_stores::{self, StoreSummary};
use crate::text::{utc, utc_secs};

/// An empty node cannot know whether it is new or has lost its disk.
pub const EMPTY_NODE_ADVICE: &str = "check the endpoints, and that the node's disk is \
    mounted. If this disk is lost, run `conclave node replace`. If all disks are lost, run \
    `conclave backup restore`. Only for a new cluster, run `conclave operator init`";

/// The allowed regions and the survival goal. An absent value is null.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Placement"))]
pub struct PlacementJson {
    regions: Vec<String>,
    survive: Option<String>,
    home: Option<String>,
    goal_met: bool,
    summary: Option<String>,
    advice: Option<String>,
}

/// Whether the answering node has a quorum. Otherwise its list of members may be old.
pub fn is_current(status: &StatusResponse) -> bool {
    status.nodes.iter().any(|node| node.id == status.answered_by && node.has_quorum)
}

/// Whether any node can commit.
pub fn has_quorum(status: &StatusResponse) -> bool {
    status.nodes.iter().any(|node| node.has_quorum)
}

/// The finding of a fenced node.
pub fn fence(node: &NodeStatus) -> Option<&Finding> {
    node.findings.iter().find(|finding| finding.kind() == FindingKind::Fenced)
}

/// The status for scripts.
pub fn status_json(status: &StatusResponse) -> Value {
    let leader = Some(&status.leader).filter(|leader| !leader.is_empty());
    json!({
        "cluster": status.cluster,
        "domain": status.domain,
        "domain_id": hex::encode(&status.domain_id),
        "leader": leader,
        "has_quorum": has_quorum(status),
        "answered_by": status.answered_by,
        "initialized": status.initialized,
        "spare_voters": status.spare_voters,
        "share_epoch": status.share_epoch,
        "share_threshold": status.share_threshold,
        "pending_epoch": Some(status.pending_epoch).filter(|epoch| *epoch != 0),
        "pending_threshold": status.pending_threshold,
        "pending_missing": status.pending_missing,
        "operator_generation": status.operator_generation,
        "operator_threshold": status.operator_threshold,
        "operator_shares": status.operator_shares,
        "recovery_key": recovery_key::state_name(status),
        "restart_readiness": status.restart_readiness.as_ref().map(restart_readiness::to_json),
        "domain_key": status.domain_key,
        "domain_key_since": utc(status.domain_key_since_ms),
        "older_domain_keys": status.older_domain_keys,
        "records_to_reencrypt": status.records_to_reencrypt,
        // The name in release b0f2417.
        "records_to_reseal": status.records_to_reencrypt,
        "feature_level": status.feature_level,
        "audit_verifier_key": status.audit_verifier_key,
        "nodes": status.nodes.iter().map(node_json).collect::<Vec<_>>(),
        "key_stores": StoreSummary::list(&status.nodes),
        "drill": status.drill.as_ref().map(|drill| &drill.id),
        "placement": PlacementJson::of(status),
        "clients_held_since": status.clients_held_since_ms.map(utc),
    })
}

/// The fields of [`status_json`] that a further account gets. The others would be false zeros.
pub fn account_status_json(status: &StatusResponse) -> Value {
    let select = |json: Value, names: &[&str]| -> Value {
        names.iter().map(|name| (*name, json[name].clone())).collect()
    };
    let of_node =
        ["id", "state", "role", "region", "zone", "api", "version", "drained", "has_quorum"];
    let mut json = select(
        status_json(status),
        &[
            "cluster",
            "domain",
            "domain_id",
            "leader",
            "has_quorum",
            "answered_by",
            "initialized",
            "feature_level",
            "clients_held_since",
        ],
    );
    json["nodes"] = status.nodes.iter().map(|node| select(node_json(node), &of_node)).collect();
    json["suspended_ms"] = status.caller_account_suspended_ms.unwrap_or(0).into();
    json
}

/// A node for scripts.
pub fn node_json(node: &NodeStatus) -> Value {
    json!({
        "id": node.id,
        "raft_id": node.raft_id,
        "state": node.state,
        "seal": node.seal,
        "hsm_status": Some(&node.hsm_status).filter(|text| !text.is_empty()),
        // The name in release b0f2417.
        "token": Some(&node.hsm_status).filter(|text| !text.is_empty()),
        "kms_seal": node.kms_seal.as_ref().map(|it| {
            json!({ "key_arn": it.key_arn, "problem": Some(&it.problem).filter(|text| !text.is_empty()) })
        }),
        "key_stores": node.key_stores.iter().map(key_stores::status_json).collect::<Vec<_>>(),
        "applied_index": node.applied_index,
        "audit_size": node.audit_size,
        "audit_head": node.audit_head,
        "role": node.role,
        "region": node.region,
        "zone": node.zone,
        "api": node.api,
        "peer": node.peer,
        "version": node.version,
        "commit": node.commit,
        "detail": node.detail,
        "unseal_progress": node.unseal_progress,
        "term": node.term,
        "clock_ms": node.clock_ms,
        "clock_held_ms": node.clock_held_ms,
        "cluster_time_ms": node.cluster_time_ms,
        "disk_free_bytes": node.disk_free_bytes,
        "disk_size_bytes": node.disk_size_bytes,
        "disk_days_left": node.disk_days_left,
        "drained": node.drained,
        "has_quorum": node.has_quorum,
        "lag_ms": node.lag_ms,
        "round_trip_us": node.round_trip_us,
        "checkpoint_index": node.checkpoint_index,
        "state_digest": node.state_digest,
        "certificate_not_after": expiry(node.certificate_not_after),
        "ca_not_after": expiry(node.ca_not_after),
        // The name in release b0f2417.
        "authority_not_after": expiry(node.ca_not_after),
        "findings": node.findings.iter().map(|it| {
            json!({ "kind": it.kind().code(), "subject": it.subject, "detail": it.detail })
        }).collect::<Vec<_>>(),
    })
}

/// Formats the expiry of a certificate. Empty if the node reported none.
pub fn expiry(not_after: i64) -> String {
    if not_after == 0 { String::new() } else { utc_secs(not_after) }
}

/// The allowed regions and the survival goal for scripts.
pub fn placement_json(placement: &PlacementStatus) -> Value {
    json!(PlacementJson::from(placement))
}

impl PlacementJson {
    /// A node judges the goal by the members, whether or not they run. Without a quorum, no goal is met.
    pub fn of(status: &StatusResponse) -> Option<Self> {
        let mut placement = Self::from(status.placement.as_ref()?);
        placement.goal_met &= placement.survive.is_none() || has_quorum(status);
        Some(placement)
    }
}

impl From<&PlacementStatus> for PlacementJson {
    fn from(placement: &PlacementStatus) -> Self {
        let or_null = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        Self {
            regions: placement.regions.clone(),
            survive: or_null(&placement.survive),
            home: or_null(&placement.home),
            goal_met: placement.goal_met,
            summary: or_null(&placement.summary),
            advice: or_null(&placement.advice),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_goal_is_met_without_a_quorum() {
        for has_quorum in [true, false] {
            let placement =
                PlacementStatus { survive: "zone".into(), goal_met: true, ..Default::default() };
            let nodes = vec![NodeStatus { has_quorum, ..Default::default() }];
            let status = StatusResponse { placement: Some(placement), nodes, ..Default::default() };
            assert_eq!(status_json(&status)["placement"]["goal_met"], has_quorum);
        }
    }
}
