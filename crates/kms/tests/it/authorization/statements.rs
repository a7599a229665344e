//! What the approvers of a request sign, how large it can be, and how long it lasts.

use conclave_proto::audit::{ApprovalStatement, Pair};
use prost::Message;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{encrypt, pairs};

/// A domain with the approver aud, and a key whose Encrypt needs an approval.
fn with_approver() -> (Service, String) {
    let mut service = Service::with_default_settings();
    let key = service.key("");
    service.must(
        "olga",
        settings(|it| (it.approvers, it.approval_threshold) = (strings(&["aud"]), 1)),
    );
    let unapproved = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    service.must("ada", key_policy(&key, "Deny", "kms:Encrypt", unapproved));
    (service, key)
}

fn with_context(key: &str, value: &str) -> v1::EncryptRequest {
    v1::EncryptRequest { encryption_context: pairs(&[("tenant", value)]), ..encrypt(key, b"x") }
}

#[track_caller]
fn open_statement(service: &mut Service, request: v1::EncryptRequest) -> Vec<u8> {
    let id = approval_id(service.call("uma", request));
    service.show_approval("aud", &id).unwrap().statement
}

#[test]
fn a_statement_names_the_domain_the_account_and_the_encryption_context() {
    let (mut service, key) = with_approver();
    let signed = open_statement(&mut service, with_context(&key, "shop"));
    let statement = ApprovalStatement::decode(signed.as_slice()).unwrap();
    assert_eq!(statement.domain_id, service.keyring.domain().0);
    assert_eq!(statement.account, ACCOUNT);
    assert_eq!(
        statement.encryption_context,
        [Pair { name: "tenant".into(), value: "shop".into() }]
    );
}

#[test]
fn a_statement_has_at_most_8_kib() {
    let (mut service, key) = with_approver();
    let padded = |bytes| with_context(&key, &"a".repeat(bytes));
    let room = 8_192 - (open_statement(&mut service, padded(1_000)).len() - 1_000);
    assert_eq!(open_statement(&mut service, padded(room)).len(), 8_192);
    let refusal = service.call("uma", padded(room + 1)).reply.unwrap_err();
    assert!(refusal.message().contains("parameters are too long for an approval"), "{refusal}");
    assert_eq!(refusal.approval_id(), None);
}

#[test]
fn an_approval_lasts_for_the_lifetime_in_the_settings() {
    for (age_ms, expected) in [(DAY_MS - 1, "ok"), (DAY_MS, DENIED)] {
        let (mut service, key) = with_approver();
        let id = approval_id(service.call("uma", encrypt(&key, b"x")));
        service.sign_approval(&Signer::new("aud"), &id);
        service.now_ms += age_ms;
        assert_eq!(service.outcome("uma", encrypt(&key, b"x")), expected);
    }
}
