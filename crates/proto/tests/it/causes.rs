//! A cause comes from its field, and from the text only if the node is too old for the field.

use conclave_proto::v1::{NodeStatus, SealedCause};
use conclave_proto::{Exception, RefusalCause};

#[test]
fn the_header_of_a_refusal_overrides_its_text() {
    let cause = |header| RefusalCause::of(header, "NotFoundException", "Alias a is not found.");
    assert_eq!(cause(None), Some(RefusalCause::UnknownAlias));
    assert_eq!(cause(Some("unknown-key")), Some(RefusalCause::UnknownKey));
    assert_eq!(cause(Some("of-a-later-version")), None);
}

#[test]
fn a_text_of_an_older_node_counts_only_under_its_own_exception() {
    let text = "n1 has yet to fetch 7 older audit entries; ask another node";
    let cause = |exception: Exception| RefusalCause::of(None, exception.name(), text);
    assert_eq!(cause(Exception::Unspecified), Some(RefusalCause::PartialHistory));
    assert_eq!(cause(Exception::NotFound), None);
}

#[test]
fn a_sealed_node_of_version_0_5_names_an_unrecorded_certificate_only_in_its_text() {
    let text = "this node has no record that the domain has issued the certificate 4f; after a";
    let cause = RefusalCause::of(None, "KMSInternalException", text);
    assert_eq!(cause, Some(RefusalCause::UnrecordedCertificate));
}

#[test]
fn every_exception_is_found_by_its_name() {
    for exception in (0..100).filter_map(|number: i32| Exception::try_from(number).ok()) {
        assert_eq!(Exception::parse(exception.name()), Some(exception));
    }
}

fn node(state: &str, detail: &str) -> NodeStatus {
    NodeStatus { state: state.to_owned(), detail: detail.to_owned(), ..NodeStatus::default() }
}

#[test]
fn the_cause_in_a_status_overrides_the_detail() {
    let cause = |sealed_cause| {
        NodeStatus { sealed_cause, ..node("sealed", "its KMS cannot unwrap its share") }
            .why_sealed()
    };
    assert_eq!(cause(0), SealedCause::KmsFails);
    assert_eq!(cause(SealedCause::Removed.into()), SealedCause::Removed);
    assert_eq!(cause(999), SealedCause::Unspecified);
}

#[test]
fn the_details_of_older_nodes_have_their_causes() {
    for (state, detail, cause) in [
        ("sealed", "waiting for operator shares", SealedCause::NeedsOperatorShares),
        ("sealed", "unverified: waiting for its KMS", SealedCause::Unwrapping),
        ("sealed", "unverified: its HSM cannot unwrap its share: PIN", SealedCause::HsmFails),
        ("sealed", "its certificate has no region, but the member", SealedCause::OtherRegion),
        ("sealed", "removed from its domain; if `conclave node list`", SealedCause::Removed),
        ("share-ready", "has 1 of 2 node shares of root key 1", SealedCause::NeedsNodeShares),
        ("share-ready", "cannot audit its opening: no quorum", SealedCause::Opening),
        ("unproven", "its HSM cannot unwrap its share", SealedCause::Unspecified),
        ("open", "", SealedCause::Unspecified),
    ] {
        assert_eq!(node(state, detail).why_sealed(), cause, "{detail}");
    }
}
