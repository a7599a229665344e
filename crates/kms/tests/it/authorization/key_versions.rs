//! The version of a symmetric key in audit entries and in conditions. `integrations/transit.rs` has
//! the ciphertexts of Vault.

use conclave_audit::parameters::{is_key_version, parameter};
use conclave_kms::Response;
use conclave_kms::xks::{XksCaller, XksCiphertext};
use conclave_proto::Feature;
use conclave_proto::audit::ApprovalStatement;
use prost::Message;

use super::*;
use crate::common::approvals::approval_id;
use crate::common::{CallResult, decrypt, encrypt};
use crate::stored_keys::fixtures::{KEEPER, create, get};

const INVALID: &str = "InvalidCiphertextException";

/// A key with two versions, and a ciphertext under each.
struct Rotated {
    service: Service,
    key: String,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl Rotated {
    fn new() -> Self {
        let mut service = Service::new();
        let key = service.key("");
        let old = service.encrypt(&key, b"old");
        rotate(&mut service, &key);
        let new = service.encrypt(&key, b"new");
        Self { service, key, old, new }
    }
}

fn rotate(service: &mut Service, key: &str) {
    service.must("ada", v1::RotateKeyOnDemandRequest { key_id: key.to_owned() });
}

fn deny_first_version(key: &str, action: &str) -> v1::PutKeyPolicyRequest {
    key_policy(key, "Deny", action, json!({ "NumericLessThan": { "conclave:KeyVersion": 2 } }))
}

fn re_encrypt(ciphertext: &[u8], key: &str) -> v1::ReEncryptRequest {
    v1::ReEncryptRequest {
        ciphertext_blob: ciphertext.to_vec(),
        destination_key_id: key.to_owned(),
        ..Default::default()
    }
}

/// The versions in the audit entry, as `NAME=VALUE`.
fn versions(result: &CallResult) -> String {
    let pairs = result.entry.parameters.iter().filter(|pair| is_key_version(pair));
    pairs.map(|pair| format!("{}={}", pair.name, pair.value)).collect::<Vec<_>>().join(" ")
}

fn xks_encrypt(service: &mut Service, key: &str) -> CallResult {
    let request = Request::xks_encrypt(key, XksCaller::default(), Vec::new(), vec![7]).unwrap();
    let caller = service.caller("uma");
    service.call_as(&caller, &request)
}

fn xks_decrypt(service: &mut Service, key: &str, parts: &XksCiphertext) -> CallResult {
    let request = Request::xks_decrypt(key, XksCaller::default(), Vec::new(), parts.clone());
    let caller = service.caller("uma");
    service.call_as(&caller, &request.unwrap())
}

fn xks_parts(result: CallResult) -> XksCiphertext {
    match result.reply {
        Ok(Response::XksEncrypt { parts, .. }) => parts,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_use_of_a_symmetric_key_records_its_version() {
    let Rotated { mut service, key, old, .. } = Rotated::new();
    let data_key = v1::GenerateDataKeyRequest {
        key_id: key.clone(),
        number_of_bytes: Some(32),
        ..Default::default()
    };
    assert_eq!(versions(&service.call("uma", encrypt(&key, b"x"))), "KeyVersion=2");
    assert_eq!(versions(&service.call("uma", data_key)), "KeyVersion=2");
    assert_eq!(versions(&xks_encrypt(&mut service, &key)), "KeyVersion=2");
    assert_eq!(versions(&service.call("uma", decrypt(&old))), "KeyVersion=1");
    let moved = service.call("uma", re_encrypt(&old, &key));
    assert_eq!(versions(&moved), "DestinationKeyVersion=2 SourceKeyVersion=1");
}

#[test]
fn a_deny_retires_a_version_for_each_action_until_it_is_removed() {
    let Rotated { mut service, key, old, new } = Rotated::new();
    service.must("ada", deny_first_version(&key, "kms:Decrypt"));
    let denied = service.call("uma", decrypt(&old));
    assert_eq!(versions(&denied), "KeyVersion=1");
    assert_eq!(denied.reply.unwrap_err().name(), DENIED);
    assert_eq!(service.outcome("uma", decrypt(&new)), "ok");
    assert_eq!(service.outcome("uma", re_encrypt(&old, &key)), "ok");

    service.must("ada", deny_first_version(&key, "kms:ReEncrypt*"));
    assert_eq!(service.outcome("uma", re_encrypt(&old, &key)), DENIED);
    assert_eq!(service.outcome("uma", re_encrypt(&new, &key)), "ok");
    assert_eq!(service.outcome("uma", decrypt(&old)), "ok");
}

#[test]
fn neither_another_header_nor_a_grant_opens_a_denied_version() {
    let Rotated { mut service, key, old, new } = Rotated::new();
    service.must("ada", deny_first_version(&key, "kms:*"));
    // Version 3 is the number of the next rotation.
    for (claimed, expected) in [(0, DENIED), (2, INVALID), (3, INVALID), (u32::MAX, INVALID)] {
        let mut changed = old.clone();
        changed[20..24].copy_from_slice(&u32::to_be_bytes(claimed));
        assert_eq!(service.outcome("uma", decrypt(&changed)), expected, "{claimed}");
        assert_eq!(service.outcome("uma", re_encrypt(&changed, &key)), expected, "{claimed}");
    }
    // With another algorithm, the request has no version.
    for algorithm in ["RSAES_OAEP_SHA_256", "SM2PKE"] {
        let request = v1::DecryptRequest {
            key_id: key.clone(),
            encryption_algorithm: algorithm.to_owned(),
            ..decrypt(&old)
        };
        assert_ne!(service.outcome("uma", request), "ok", "{algorithm}");
    }

    service.add_principal("app", &[]);
    let grant = v1::CreateGrantRequest {
        key_id: key,
        grantee_principal: "app".to_owned(),
        operations: strings(&["Decrypt"]),
        ..Default::default()
    };
    service.must("ada", grant);
    assert_eq!(service.outcome("app", decrypt(&new)), "ok");
    assert_eq!(service.outcome("app", decrypt(&old)), DENIED);
}

#[test]
fn a_denied_version_fails_over_xks() {
    let mut service = Service::new();
    let key = service.key("");
    let mut old = xks_parts(xks_encrypt(&mut service, &key));
    rotate(&mut service, &key);
    let new = xks_parts(xks_encrypt(&mut service, &key));
    service.must("ada", deny_first_version(&key, "kms:Decrypt"));
    assert!(xks_decrypt(&mut service, &key, &new).reply.is_ok());
    assert_eq!(xks_decrypt(&mut service, &key, &old).reply.unwrap_err().name(), DENIED);
    old.metadata[4] = 2;
    assert_eq!(xks_decrypt(&mut service, &key, &old).reply.unwrap_err().name(), INVALID);
}

#[test]
fn a_stored_key_outlives_the_retirement_of_its_version() {
    let mut service = Service::new().with_keeper();
    let parent = service.key("");
    let id = service.store_key(create(&parent, "disk"));
    rotate(&mut service, &parent);
    service.must("ada", deny_first_version(&parent, "kms:*"));
    let read = service.call(KEEPER, get(&parent, &id));
    assert_eq!(versions(&read), "KeyVersion=1");
    assert!(read.reply.is_ok());
}

/// An older node knows no such parameter, and must find the same approval.
#[test]
fn an_approval_statement_lacks_the_version() {
    let mut service = Service::with_default_settings();
    let key = service.key("");
    let ciphertext = service.encrypt(&key, b"x");
    service.must(
        "olga",
        settings(|it| (it.approvers, it.approval_threshold) = (strings(&["aud"]), 1)),
    );
    let unapproved = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    service.must("ada", key_policy(&key, "Deny", "kms:Decrypt", unapproved));
    let id = approval_id(service.call("uma", decrypt(&ciphertext)));
    let signed = service.show_approval("aud", &id).unwrap().statement;
    let statement = ApprovalStatement::decode(signed.as_slice()).unwrap();
    assert!(!statement.parameters.iter().any(is_key_version), "{statement:?}");
}

#[test]
fn an_entry_without_room_for_the_versions_changes_no_decision() {
    let Rotated { mut service, key, old, new } = Rotated::new();
    service.must("ada", deny_first_version(&key, "kms:ReEncryptFrom"));
    for (ciphertext, expected) in [(old, DENIED), (new, "DryRunOperationException")] {
        let request = v1::ReEncryptRequest {
            source_key_id: key.clone(),
            destination_encryption_context: (0..250)
                .map(|number| (number.to_string(), String::new()))
                .collect(),
            dry_run: true,
            ..re_encrypt(&ciphertext, &key)
        };
        let mut caller = service.caller("uma");
        caller.proxy_address = Some("192.0.2.7:4711".parse().unwrap());
        let request: Request = request.try_into().unwrap();
        let result = service.call_as(&caller, &request);
        assert_eq!(parameter(&result.entry, "SourceKeyVersion"), None);
        assert_eq!(result.reply.unwrap_err().name(), expected);
    }
}

#[test]
fn a_policy_with_the_version_needs_its_feature_level() {
    let mut service = Service::before(Feature::KeyVersionConditions);
    let key = service.key("");
    let refusal = service.call("ada", deny_first_version(&key, "kms:Decrypt")).reply.unwrap_err();
    assert!(refusal.message().contains("KeyVersion needs feature level 26"), "{refusal}");
    service.raise_to(Feature::KeyVersionConditions.level());
    service.must("ada", deny_first_version(&key, "kms:Decrypt"));
}
