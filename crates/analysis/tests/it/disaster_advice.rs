//! The advice of `doctor` and `status` for each state that a disaster leaves behind.

use conclave_analysis::health::{Observation, explain_no_quorum, run_checks};
use conclave_proto::v1::{
    NodeStatus, PlacementStatus, RestartReadiness, SealedCause, StatusResponse,
};

fn voter(id: &str, state: &str, cause: SealedCause) -> NodeStatus {
    NodeStatus {
        id: id.to_owned(),
        zone: id.to_owned(),
        role: "voter".to_owned(),
        state: state.to_owned(),
        has_quorum: state == "open",
        sealed_cause: cause.into(),
        ..NodeStatus::default()
    }
}

/// A status from the first of `nodes`.
fn status_of(nodes: Vec<NodeStatus>) -> StatusResponse {
    let answered_by = nodes[0].id.clone();
    StatusResponse { initialized: true, answered_by, nodes, ..StatusResponse::default() }
}

/// The code and the next step of each problem.
fn advice(status: StatusResponse) -> Vec<String> {
    let seen = Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
    let problems = run_checks(&seen).into_iter().flat_map(|(_, problems)| problems);
    problems.map(|it| format!("{}: {}", it.code, it.next_step)).collect()
}

#[test]
fn each_cause_has_its_own_step_and_only_one_needs_operator_shares() {
    for cause in (1..).map_while(|number: i32| SealedCause::try_from(number).ok()) {
        let (state, step) = match cause {
            SealedCause::NeedsOperatorShares => ("sealed", "operator unseal --all"),
            SealedCause::Unwrapping => ("sealed", "opens by itself"),
            SealedCause::NeedsNodeShares | SealedCause::Opening => ("share-ready", "by itself"),
            SealedCause::HsmFails => ("sealed", "repair its HSM"),
            SealedCause::KmsFails => ("sealed", "repair its KMS"),
            SealedCause::KeyFileFails => ("sealed", "put its key file back"),
            SealedCause::OtherRegion => ("sealed", "a certificate of its region"),
            SealedCause::SelfTestFailed => ("sealed", "replace its binary"),
            SealedCause::Fenced => ("share-ready", "if a standby was promoted, stop"),
            SealedCause::RecoveryPending => ("sealed", "recover finish"),
            SealedCause::Removed => ("sealed", "If `conclave node list` at an open node agrees"),
            SealedCause::LeftBehind => ("sealed", "endpoints of the recovered domain"),
            SealedCause::NoShare | SealedCause::UntrustedDisk => ("sealed", "node replace"),
            SealedCause::Unspecified => unreachable!("the numbers begin at 1"),
        };
        let open = |id| voter(id, "open", SealedCause::Unspecified);
        let found = advice(status_of(vec![open("n1"), open("n2"), voter("n3", state, cause)]));
        assert!(found.len() == 1 && found[0].contains(step), "{cause:?}: {found:?}");

        let no_quorum = advice(status_of(vec![voter("n1", state, cause)]));
        for text in found.iter().chain(&no_quorum) {
            let unseals = text.to_lowercase().contains("unseal");
            assert_eq!(unseals, cause == SealedCause::NeedsOperatorShares, "{cause:?}: {text}");
        }
    }
}

/// The records of a lost group call for starting its nodes, for proofs and for a backup.
fn with_old_records(nodes: Vec<NodeStatus>) -> StatusResponse {
    StatusResponse {
        pending_epoch: 2,
        pending_missing: vec!["n2".to_owned()],
        restart_readiness: Some(RestartReadiness::default()),
        placement: Some(PlacementStatus { survive: "standby".to_owned(), ..Default::default() }),
        ..status_of(nodes)
    }
}

#[test]
fn a_recovered_node_gets_no_other_advice_than_to_finish() {
    // An older node names no cause, and a `recover finish` that was cut off leaves the node open.
    for (state, cause) in [
        ("sealed", SealedCause::RecoveryPending),
        ("sealed", SealedCause::Unspecified),
        ("open", SealedCause::Unspecified),
    ] {
        let node = NodeStatus { role: "recovered".to_owned(), ..voter("n1", state, cause) };
        let found = advice(with_old_records(vec![node]));
        assert!(found[0].starts_with("no-quorum"), "{found:?}");
        assert!(found.iter().all(|it| it.contains("`conclave recover finish")), "{found:?}");
    }
}

#[test]
fn a_node_outside_the_domain_does_not_call_its_old_group_back() {
    for cause in [SealedCause::LeftBehind, SealedCause::Removed] {
        let silent = |id| voter(id, "unreachable", SealedCause::Unspecified);
        let found = advice(with_old_records(vec![
            voter("n1", "sealed", cause),
            silent("n2"),
            silent("n3"),
        ]));
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("no longer a member") && !found[0].contains("n2"), "{found:?}");
    }
}

#[test]
fn the_loss_of_a_majority_leads_to_its_guide_and_to_no_replacement() {
    let silent = |id| voter(id, "unreachable", SealedCause::Unspecified);
    let survivor =
        NodeStatus { has_quorum: false, ..voter("n3", "open", SealedCause::Unspecified) };
    let nodes = vec![survivor, silent("n1"), silent("n2")];
    assert!(explain_no_quorum(&with_old_records(nodes.clone())).contains("lose-a-region.md"));
    let found = advice(status_of(nodes));
    assert!(found[0].contains("guides/recover.md"), "{found:?}");
    assert!(found.iter().all(|it| !it.contains("`conclave node replace`")), "{found:?}");
}

#[test]
fn a_node_that_operators_have_recovered_from_a_lost_hsm_only_waits() {
    let found = advice(status_of(vec![voter("n1", "share-ready", SealedCause::HsmFails)]));
    assert!(found.iter().all(|it| !it.contains("operator recover")), "{found:?}");
    assert!(found[0].contains("open by themselves: n1."), "{found:?}");
}
