//! The next step for a node that is not open, and for a domain without a quorum. `status`, `doctor`
//! and the console share these texts.
//!
//! An impostor can report any cause. So no advice quotes the node, and advice that destroys data
//! first asks for the word of an open node.

use std::collections::BTreeMap;

use conclave_pki::NodeName;
use conclave_proto::v1::{FindingKind, NodeStatus, SealedCause, StatusResponse};
use conclave_proto::{MemberRole, NodeState};
use conclave_seal::membership::SurvivalGoal;

/// The next step for a fenced node.
pub(super) const FENCE_ADVICE: &str = "if a standby was promoted, stop the fenced nodes for good. \
    Otherwise start and open all voters, or run `conclave standby resume` if a voter stays away";

/// The next step for `node`, which is not open or waits for the end of its recovery. `endpoint` is
/// the node's checked address, for the commands.
pub fn advise_sealed(node: &NodeStatus, endpoint: Option<&str>) -> String {
    let at = format!("--endpoints {}", endpoint.unwrap_or("NODE_URL"));
    match cause_of(node) {
        SealedCause::NeedsOperatorShares if endpoint.is_none() => {
            "run `conclave operator unseal --all`".to_owned()
        }
        SealedCause::NeedsOperatorShares => format!("run `conclave operator unseal {at}`"),
        SealedCause::RecoveryPending => format!("run `conclave recover finish {at}`"),
        SealedCause::HsmFails => format!(
            "repair its HSM. If the HSMs of a majority are lost, replace no node, and run `conclave operator recover {at}`"
        ),
        SealedCause::KmsFails => format!(
            "repair its KMS, its credentials or the network; the node keeps trying. If the KMS keys of a majority are lost, replace no node, and run `conclave operator recover {at}`"
        ),
        SealedCause::KeyFileFails => format!(
            "put its key file back; the node keeps trying. If the file is lost, replace the node. If the key files of a majority are lost, replace no node, and run `conclave operator recover {at}`"
        ),
        SealedCause::Unwrapping => {
            "wait: the node opens by itself once its HSM or KMS answers".to_owned()
        }
        SealedCause::NeedsNodeShares => {
            "wait: the node opens by itself once it reaches enough nodes that are open or share-ready".to_owned()
        }
        SealedCause::Opening => {
            "wait: the node has the root key, and opens by itself together with a majority of the voters. If it does not, read its log".to_owned()
        }
        SealedCause::Fenced => FENCE_ADVICE.to_owned(),
        SealedCause::OtherRegion => "restart it with a certificate of its region".to_owned(),
        SealedCause::SelfTestFailed => {
            "replace its binary or its machine, because a self-test has failed".to_owned()
        }
        SealedCause::Removed => {
            "take this removed node out of the endpoints. If `conclave node list` at an open node agrees, stop the node and empty its data directory".to_owned()
        }
        SealedCause::LeftBehind => {
            "use the endpoints of the recovered domain, and start no other node of the old group. If `conclave status` there agrees, stop this node, and keep its disk for `conclave standby lost-changes`".to_owned()
        }
        SealedCause::NoShare => {
            "keep its data directory, and put back a share file that was only moved. If an open node lists it as a member, run `conclave node replace`; if no majority can open, see docs/guides/recover.md".to_owned()
        }
        SealedCause::UntrustedDisk => {
            "keep its data directory, and investigate. Then run `conclave node replace`, or begin the node's recovery again".to_owned()
        }
        SealedCause::Unspecified => {
            "read the node's log, or use the command of the node's version".to_owned()
        }
    }
}

/// Names the missing voters and the remedy.
pub fn explain_no_quorum(status: &StatusResponse) -> String {
    if let Some(node) = find_outdated_reporter(status) {
        let problem = match cause_of(node) {
            SealedCause::Removed | SealedCause::LeftBehind => "is no longer a member of the domain",
            _ => "waits for the end of its recovery",
        };
        return format!("the answering node {problem}: {}.", advise_sealed(node, None));
    }
    let voters: Vec<_> = status.nodes.iter().filter(|node| node.is_voter()).collect();
    let majority = voters.len() / 2 + 1;
    let mut text = match voters.len() {
        0 => "the domain serves only while a majority of the voters is open and connected."
            .to_owned(),
        total => format!(
            "the domain serves only while {majority} of {total} voters are open and connected."
        ),
    };
    let mut names_by_remedy: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    // An impostor must not inject its own advice into the message.
    for node in voters.iter().filter(|node| node.id.parse::<NodeName>().is_ok()) {
        names_by_remedy.entry(remedy_for_quorum(node)).or_default().push(&node.id);
    }
    for (remedy, names) in names_by_remedy {
        text += &format!(" {remedy}: {}.", names.join(", "));
    }
    let silent = voters.iter().filter(|node| node.is_in(NodeState::Unreachable)).count();
    if silent > 0 && voters.len() - silent < majority {
        text += match has_standby(status) {
            true => " If the home region is lost for good, see docs/guides/lose-a-region.md.",
            false => " If a majority of the disks is lost for good, see docs/guides/recover.md.",
        };
        text += " After a promotion or a recovery, start no node of the old group.";
    }
    text + " Nodes that are not among the endpoints may still serve."
}

/// The answering node, if its records describe a group that no longer is the domain: the node is
/// removed or left behind, or has yet to finish its recovery. Advice from such records could bring
/// the old group back.
pub fn find_outdated_reporter(status: &StatusResponse) -> Option<&NodeStatus> {
    let node = status.nodes.iter().find(|node| node.id == status.answered_by)?;
    let causes = [SealedCause::RecoveryPending, SealedCause::Removed, SealedCause::LeftBehind];
    (node.has_role(MemberRole::Recovered) || causes.contains(&node.why_sealed())).then_some(node)
}

/// Whether the domain has the survival goal `standby`.
pub(super) fn has_standby(status: &StatusResponse) -> bool {
    status.placement.as_ref().is_some_and(|it| it.survive == SurvivalGoal::Standby.as_str())
}

/// The cause that decides the next step.
pub fn cause_of(node: &NodeStatus) -> SealedCause {
    match node.why_sealed() {
        _ if reports(node, FindingKind::Fenced) => SealedCause::Fenced,
        // A `recover finish` that was cut off leaves the node open.
        _ if node.is_open() && node.has_role(MemberRole::Recovered) => SealedCause::RecoveryPending,
        // `operator recover` has given the node its root key, in spite of the seal.
        SealedCause::HsmFails | SealedCause::KmsFails | SealedCause::KeyFileFails
            if node.is_in(NodeState::ShareReady) =>
        {
            SealedCause::Opening
        }
        cause => cause,
    }
}

pub(super) fn reports(node: &NodeStatus, kind: FindingKind) -> bool {
    node.findings.iter().any(|finding| finding.kind() == kind)
}

/// A sentence that the names of the nodes complete.
fn remedy_for_quorum(node: &NodeStatus) -> String {
    let remedy = match (cause_of(node), node.node_state()) {
        (SealedCause::NeedsOperatorShares, _) => "Unseal these nodes",
        (SealedCause::Unspecified | SealedCause::Opening, _)
            if reports(node, FindingKind::DiskFull) =>
        {
            "Free space on the full disks of these nodes (see docs/guides/full-disks.md)"
        }
        (SealedCause::Unwrapping | SealedCause::NeedsNodeShares | SealedCause::Opening, _) => {
            "These nodes open by themselves"
        }
        (SealedCause::Unspecified, Some(NodeState::Unproven)) => {
            "Check which machines answer at the addresses of these nodes"
        }
        (SealedCause::Unspecified, Some(NodeState::Unreachable)) => {
            "Start these nodes, or repair the network"
        }
        (SealedCause::Unspecified, Some(NodeState::Open)) => {
            "Check the peer connections of these nodes in both directions"
        }
        (SealedCause::Fenced, _) => {
            return format!("Fenced nodes wait for all voters ({FENCE_ADVICE})");
        }
        _ => return format!("These nodes stay sealed (for each, {})", advise_sealed(node, None)),
    };
    remedy.to_owned()
}
