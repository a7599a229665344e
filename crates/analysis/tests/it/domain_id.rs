//! A client learns that its domain id is old, but never learns the new one from a node.

use conclave_analysis::health::{Code, Severity, check_domain_id};
use conclave_pki::domain::DomainId;
use conclave_proto::v1::{NodeStatus, StatusResponse};

#[test]
fn only_a_proven_node_with_a_quorum_shows_that_the_id_is_old() {
    let [old, new] = [[1; 16], [2; 16]].map(DomainId);
    let status = |has_quorum| StatusResponse {
        domain_id: new.0.to_vec(),
        answered_by: "n1".to_owned(),
        nodes: vec![NodeStatus { id: "n1".to_owned(), has_quorum, ..NodeStatus::default() }],
        ..StatusResponse::default()
    };
    let (_, problems) = check_domain_id(&status(true), Some(old)).unwrap();
    assert!(problems[0].is(Code::DomainIdOld) && problems[0].severity == Severity::Warning);
    assert!(!format!("{problems:?}").contains(&new.to_string()));
    for (has_quorum, proven) in [(true, Some(new)), (true, None), (false, Some(old))] {
        assert_eq!(check_domain_id(&status(has_quorum), proven), None);
    }
}
