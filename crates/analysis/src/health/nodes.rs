//! The check of each node's state: down, sealed, cut off, lagging or drained.

use conclave_proto::v1::{FindingKind, NodeStatus, StatusResponse};
use conclave_proto::{MemberRole, NodeState};

use super::advice::{advise_sealed, find_outdated_reporter, has_standby, reports};
use super::code::Code;
use super::problem::Problem;
use super::status::{fence, has_quorum};

/// A busy cluster appends thousands of entries while the status is collected.
const LAG_ENTRIES_MAX: u64 = 10_000;
const STANDBY_LAG_MS_MAX: u64 = 1_000;

pub(super) fn check_nodes(status: &StatusResponse, problems: &mut Vec<Problem>) {
    // An empty node calls itself sealed, but cannot be unsealed.
    if !status.initialized {
        return;
    }
    if let Some(node) = find_outdated_reporter(status) {
        problems.extend((!node.is_open()).then(|| sealed_problem(node)));
        return;
    }
    let applied_max =
        status.nodes.iter().filter(|node| node.has_quorum).map(|node| node.applied_index).max();
    // A fenced node reports its own finding, with another remedy.
    let unfenced = || status.nodes.iter().filter(|node| fence(node).is_none());
    let has_standby = has_standby(status);
    for node in unfenced().filter(|it| !it.is_open()) {
        let id = &node.id;
        problems.push(match node.node_state() {
            Some(NodeState::Unreachable) => Problem::failure(
                Code::NodeDown,
                id,
                format!("{id} does not answer {}", status.answered_by),
                advise_down(status),
            ),
            Some(NodeState::Unproven) => Problem::failure(
                Code::NodeUnproven,
                id,
                format!("{id} claims to be open, without proof"),
                "find out which machine answers at the node's peer address",
            ),
            _ => sealed_problem(node),
        });
    }
    for node in unfenced().filter(|node| node.is_open()) {
        let NodeStatus { id, detail, .. } = node;
        let lag = applied_max.unwrap_or(0).saturating_sub(node.applied_index);
        // These findings are problems of their own, with the right remedy.
        let is_full = reports(node, FindingKind::DiskFull);
        let is_explained = is_full || reports(node, FindingKind::DiskReserveReleased);
        if !node.has_quorum && has_quorum(status) && !is_full {
            let message = format!("{id} is open, but cannot commit ({detail})");
            let next = "check the node's peer connections in both directions, and read its log";
            problems.push(Problem::failure(Code::NodeCutOff, id, message, next));
        } else if lag > LAG_ENTRIES_MAX {
            let message = format!("{id} is {lag} log entries behind");
            let next =
                "wait until the node has caught up; otherwise check its disk and its network";
            problems.push(Problem::failure(Code::NodeLagging, id, message, next));
        } else if let Some(ms) = node.lag_ms.filter(|ms| has_standby && *ms > STANDBY_LAG_MS_MAX) {
            let message = format!("{id} lacks the writes of the last {ms} ms");
            let next = "check the node's disk and network. A promotion would lose these writes";
            problems.push(Problem::warning(Code::StandbyLagging, id, message, next));
        } else if node.has_quorum && !detail.is_empty() && !is_explained {
            let message = format!("{id} reports: {detail}");
            problems.push(Problem::warning(Code::NodeNotice, id, message, "read the node's log"));
        }
        if node.drained {
            let message = format!("{id} is drained and serves no clients");
            let next = "after the maintenance, run `conclave node undrain`";
            problems.push(Problem::warning(Code::NodeDrained, id, message, next));
        }
    }
    for NodeStatus { id, .. } in
        status.nodes.iter().filter(|node| node.has_role(MemberRole::Admitted))
    {
        let message = format!("{id} is admitted, but is not a voter yet");
        let next = "repeat `conclave node add`, or run `conclave node remove`";
        problems.push(Problem::warning(Code::NodeNotVoter, id, message, next));
    }
}

fn sealed_problem(node: &NodeStatus) -> Problem {
    let NodeStatus { id, state, detail, .. } = node;
    let message = format!("{id} is {state} ({detail})");
    Problem::failure(Code::NodeSealed, id, message, &advise_sealed(node, None))
}

/// A replacement needs a quorum. The other nodes hear nothing from a node with a refused certificate.
fn advise_down(status: &StatusResponse) -> &'static str {
    match has_quorum(status) {
        true => {
            "start the node, or repair the network. If its certificate is revoked or has expired, run `conclave pki issue node`, with the share holders or the offline CA. If the disk is lost, run `conclave node replace`"
        }
        false => {
            "start the node, or repair the network, unless the domain was recovered or promoted elsewhere. Without a quorum, no node can be replaced"
        }
    }
}
