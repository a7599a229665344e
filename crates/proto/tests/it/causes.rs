//! A cause comes from its field, and from the text only if the node is too old for the field.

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
fn every_exception_is_found_by_its_name() {
    for exception in (0..100).filter_map(|number: i32| Exception::try_from(number).ok()) {
        assert_eq!(Exception::parse(exception.name()), Some(exception));
    }
}
