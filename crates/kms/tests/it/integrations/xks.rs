//! The calls of AWS's external key store, without HTTP.

use conclave_kms::xks::XksCaller;
use conclave_kms::{AccessKeyId, Request, Response};
use conclave_proto::{Feature, v1};

use super::assert_refused;
use crate::common::{CallResult, Service, created, decrypt, encrypt};
use crate::import_helpers::send;

const ONLY_S3: &str = r#"{"Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
    {"Effect": "Deny", "Principal": "*", "Action": "kms:Encrypt", "Resource": "*",
     "Condition": {"StringNotEquals": {"conclave:XksViaService": "s3"}}}]}"#;

fn encrypt_via(service: &mut Service, key: &str, via: &str) -> CallResult {
    let facts = XksCaller { via_service: via.to_owned(), ..XksCaller::default() };
    let caller = service.caller("uma");
    service.call_as(&caller, &Request::xks_encrypt(key, facts, Vec::new(), vec![7]).unwrap())
}

fn key_for_s3() -> v1::CreateKeyRequest {
    v1::CreateKeyRequest { policy: ONLY_S3.to_owned(), ..Default::default() }
}

#[test]
fn a_condition_sees_the_service_of_aws() {
    let mut service = Service::new();
    let key = created(service.call("ada", key_for_s3())).key_id;
    assert!(encrypt_via(&mut service, &key, "s3").reply.is_ok());
    assert_refused(encrypt_via(&mut service, &key, "ebs"), "AccessDenied");
    assert_refused(service.call("uma", encrypt(&key, b"x")), "AccessDenied");
}

#[test]
fn decrypt_opens_no_ciphertext_of_aws() {
    let mut service = Service::new();
    let key = service.key("");
    let Ok(Response::XksEncrypt { parts, .. }) = encrypt_via(&mut service, &key, "").reply else {
        panic!()
    };
    let own = service.encrypt(&key, &[7]);
    let blob =
        [&own[..24], &parts.metadata[5..], &parts.iv, &parts.ciphertext, &parts.tag].concat();
    assert_eq!(blob.len(), own.len());
    assert_refused(service.call("uma", decrypt(&blob)), "InvalidCiphertext");
}

#[test]
fn an_access_key_has_the_form_that_aws_demands() {
    let mut service = Service::new();
    for _ in 0..20 {
        let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: true };
        let key: v1::CreateAccessKeyResponse = send(&mut service, "uma", request).unwrap();
        let access_key_id = key.access_key_id;
        assert_eq!((access_key_id.len(), key.secret_access_key.len()), (30, 64));
        assert!(access_key_id.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7')));
        assert!(AccessKeyId::parse(&access_key_id).unwrap().is_for_xks());
        service.call("uma", v1::DeleteAccessKeyRequest { access_key_id }).reply.unwrap();
    }
}

#[test]
fn nothing_that_an_older_node_cannot_read_is_stored_below_the_level() {
    let mut service = Service::before(Feature::Xks);
    assert_refused(service.call("ada", key_for_s3()), "XksViaService needs feature level 6");
    let policies = [("p".to_owned(), ONLY_S3.replace(r#""Principal": "*", "#, ""))].into();
    let role = v1::CreateRoleRequest { name: "aws".to_owned(), policies, ..Default::default() };
    assert_refused(service.call("olga", role), "feature level 6");
    let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: true };
    assert_refused(service.call("uma", request), "feature level 6");
}
