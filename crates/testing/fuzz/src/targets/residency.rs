//! The target for residency rules, in the file that an operator gets for an approval.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kms::residency::RuleChange;
use conclave_proto::record::{ListedKey, Residency, ResidencyChange, ResidencyRule};
use prost::Message;

use crate::Target;
use crate::input::{split_selector, with_selector};

pub(super) const RESIDENCY_CHANGE: Target =
    Target { name: "residency_change", run: change, valid: changes, smoke_cases: 5_000 };

/// The input is the text of a change, or a binary body that gets the prefix.
fn change(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let text = match selector % 2 {
        0 => String::from_utf8_lossy(bytes).into_owned(),
        _ => to_text(bytes),
    };
    let Some(change) = RuleChange::from_text(&text) else { return false };
    assert_eq!(RuleChange::from_text(&change.to_text()).as_ref(), Some(&change));
    let shown = change.to_string();
    assert!(!shown.contains(|c: char| c.is_control() && c != '\n'), "{shown:?}");
    if change.find_loosening(|_| false).is_some() {
        assert!(!shown.is_empty(), "an operator would approve a loosening without seeing it");
    }
    true
}

fn to_text(bytes: &[u8]) -> String {
    format!("conclave-residency-change-1:{}", URL_SAFE_NO_PAD.encode(bytes))
}

fn changes() -> Vec<Vec<u8>> {
    let key_id = "12345678-1234-4234-9234-123456789012".to_owned();
    let key = ListedKey { key_id, alias: "alias/invoices".to_owned() };
    let rule = ResidencyRule {
        name: "eu-only".to_owned(),
        regions: vec!["frankfurt".to_owned(), "paris".to_owned()],
        tag_key: "data".to_owned(),
        tag_value: "eu".to_owned(),
        ..Default::default()
    };
    let rules = vec![ResidencyRule { keys: vec![key.clone()], ..rule.clone() }];
    let next = vec![ResidencyRule { except: vec![key], ..rule }];
    let bytes =
        ResidencyChange { current: Some(Residency { version: 1, rules }), next }.encode_to_vec();
    vec![with_selector(0, to_text(&bytes).as_bytes()), with_selector(1, &bytes)]
}
