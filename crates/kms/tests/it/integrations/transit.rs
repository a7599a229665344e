//! Keys that have moved from Vault's transit engine.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use base64::prelude::{BASE64_STANDARD, Engine};
use conclave_crypto::{Key, Secret};
use conclave_kms::ciphertext::{self, Envelope, Header};
use conclave_kms::{KeyId, KeySpec, KeyUsage, Request};
use conclave_proto::{Feature, v1};

use super::assert_refused;
use crate::common::{CallResult, Service, decrypt, pairs};
use crate::import_helpers::{AES, ImportParams, create_key, describe, send};

/// `old` under version 3, with `AAD`, and for a derived key `CONTEXT`. Computed by an independent
/// implementation.
const GOLDEN: [(&str, bool, &str); 6] = [
    ("aes256-gcm96", false, "vault:v3:AAAAAAAAAAAAAAAADkjiJ0MPaK7Iq2N9e7oD07erbw=="),
    ("aes256-gcm96", true, "vault:v3:AAAAAAAAAAAAAAAABQyArngDsxqj0YUxdvFuiSAGNg=="),
    ("aes128-gcm96", false, "vault:v3:AAAAAAAAAAAAAAAAEk0a8DUDBs6Z2O+0MXBc/IGxwQ=="),
    ("aes128-gcm96", true, "vault:v3:AAAAAAAAAAAAAAAA179yns2imEv7cPhkHR+wLdKAYA=="),
    ("chacha20-poly1305", false, "vault:v3:AAAAAAAAAAAAAAAAkNWAaPA2jda/Ac/mQjRcZyKNDA=="),
    ("chacha20-poly1305", true, "vault:v3:AAAAAAAAAAAAAAAAaqI6iN3SMz0lnis8hI0Zd8z/2g=="),
];
const AAD: (&str, &str) = ("transit:associated_data", "YWFk");
const CONTEXT: (&str, &str) = ("transit:context", "Y3R4");

/// The import of the versions 2 and 3 into a new key. Each byte of a version is its number.
fn prepare(service: &mut Service, cipher: &str, derived: bool) -> v1::ImportTransitKeyRequest {
    let key_id = create_key(service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let params = ImportParams::new(service, &key_id, AES);
    let len = if cipher == "aes128-gcm96" { 16 } else { 32 };
    let versions = [2_u8, 3].map(|number| v1::TransitVersion {
        version: number.into(),
        encrypted_key_material: params.wrap(&vec![number; len]),
    });
    v1::ImportTransitKeyRequest {
        key_id,
        import_token: params.parameters.import_token,
        cipher: cipher.to_owned(),
        derived,
        ignores_context: false,
        versions: versions.into(),
    }
}

fn moved(cipher: &str, derived: bool, ignores_context: bool) -> (Service, String) {
    let mut service = Service::new();
    let request =
        v1::ImportTransitKeyRequest { ignores_context, ..prepare(&mut service, cipher, derived) };
    service.call("ivy", request.clone()).reply.unwrap();
    (service, request.key_id)
}

fn open(service: &mut Service, key: &str, text: &str, context: &[(&str, &str)]) -> CallResult {
    let (key_id, encryption_context) = (key.to_owned(), pairs(context));
    service
        .call("uma", v1::DecryptRequest { key_id, encryption_context, ..decrypt(text.as_bytes()) })
}

#[test]
fn each_cipher_decrypts_with_exactly_its_context() {
    for (cipher, derived, text) in GOLDEN {
        let (mut service, key) = moved(cipher, derived, false);
        service.call("ada", v1::RotateKeyOnDemandRequest { key_id: key.clone() }).reply.unwrap();
        let (right, wrong): (&[_], &[_]) =
            if derived { (&[AAD, CONTEXT], &[AAD]) } else { (&[AAD], &[AAD, CONTEXT]) };
        let mut open = |text: &str, context: &[_]| open(&mut service, &key, text, context);
        assert!(open(text, right).line().starts_with("plaintext \"old\""), "{cipher}");
        assert_refused(open(text, wrong), "context");
        assert_refused(open(text, &right[1..]), "InvalidCiphertext");
        assert_refused(open(text, &[right, &[("tenant", "YQ==")]].concat()), "only the pairs");
        assert_refused(open(&text.replace("v3", "v2"), right), "InvalidCiphertext");
        assert_refused(open(&text.replace("v3", "v4"), right), "not imported");
    }
}

#[test]
fn old_ciphertexts_obey_the_policy_and_the_state() {
    let ((mut service, key), text) = (moved("aes256-gcm96", false, true), GOLDEN[0].2);
    assert!(open(&mut service, &key, text, &[AAD, CONTEXT]).reply.is_ok());
    assert_refused(open(&mut service, "", text, &[AAD]), "names no key");
    service.call("ada", v1::DisableKeyRequest { key_id: key.clone() }).reply.unwrap();
    assert_refused(open(&mut service, &key, text, &[AAD]), "DisabledException");
    let policy =
        conclave_kms::access::default_key_policy(&service.domain).replace("kms:*", "kms:Put*");
    let put = v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() };
    service.call("ada", put).reply.unwrap();
    assert_refused(open(&mut service, &key, text, &[AAD]), "AccessDenied");
}

#[test]
fn a_denied_version_of_vault_opens_under_no_other_number() {
    let ((mut service, key), text) = (moved("aes256-gcm96", false, false), GOLDEN[0].2);
    let policy = r#"{"Statement": [
        {"Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*"},
        {"Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*",
         "Condition": {"NumericEquals": {"conclave:KeyVersion": [1, 3]}}}]}"#;
    let policy = policy.to_owned();
    let put = v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() };
    service.call("ada", put).reply.unwrap();
    for (version, refusal) in [
        ("v3", "AccessDenied"),
        ("v03", "AccessDenied"),
        ("v+3", "AccessDenied"),
        ("v0", "AccessDenied"),
        ("v2", "InvalidCiphertext"),
        ("v4", "not imported"),
    ] {
        assert_refused(open(&mut service, &key, &text.replace("v3", version), &[AAD]), refusal);
    }
}

#[test]
fn material_that_vault_has_known_has_no_part_in_new_ciphertexts() {
    let (mut service, key) = moved("aes256-gcm96", false, false);
    assert_eq!(Envelope::parse(&service.encrypt(&key, b"x")).unwrap().header.version, 4);
    assert_eq!(describe(&mut service, &key).transit.unwrap().versions, 3);
    let header = Header { key: KeyId::parse(&key).unwrap(), version: 3 };
    let (known, plaintext) = (Key::from_slice(&[3; 32]).unwrap(), Secret::copy_from(b"x"));
    let forged =
        ciphertext::encrypt(header, &known, &Default::default(), &plaintext, &mut service.entropy);
    assert_refused(service.call("uma", decrypt(&forged)), "InvalidCiphertext");
}

#[test]
fn re_encrypt_makes_only_ciphertexts_that_decrypt() {
    let (mut service, key) = moved("aes256-gcm96", false, false);
    let vault = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[2; 32]).unwrap());
    for len in [4096, 40_000] {
        let (mut body, nonce) = (vec![7; len], Nonce::assume_unique_for_key([0; 12]));
        vault.seal_in_place_append_tag(nonce, Aad::empty(), &mut body).unwrap();
        let text = format!("vault:v2:{}", BASE64_STANDARD.encode([vec![0; 12], body].concat()));
        assert!(open(&mut service, &key, &text, &[]).reply.is_ok());
        let request = v1::ReEncryptRequest {
            ciphertext_blob: text.into(),
            source_key_id: key.clone(),
            destination_key_id: key.clone(),
            ..Default::default()
        };
        match (len, send::<v1::ReEncryptResponse>(&mut service, "uma", request)) {
            (4096, Ok(new)) => {
                assert!(service.call("uma", decrypt(&new.ciphertext_blob)).reply.is_ok())
            }
            (40_000, Err(text)) => assert!(text.contains("data key"), "{text}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_wrong_import_changes_nothing() {
    let mut service = Service::before(Feature::TransitImport);
    let good = prepare(&mut service, "aes256-gcm96", false);
    assert_refused(service.call("ivy", good.clone()), "feature level 6");
    service.raise_to(Feature::TransitImport.level());
    let short = v1::ImportTransitKeyRequest { cipher: "aes128-gcm96".to_owned(), ..good.clone() };
    assert_refused(service.call("ivy", short), "16");
    for number in [0, 3, 100] {
        let mut request = good.clone();
        request.versions[0].version = number;
        assert!(Request::try_from(request).is_err(), "{number}");
    }
    assert_eq!(describe(&mut service, &good.key_id).key_state, "PendingImport");
    service.call("ivy", good.clone()).reply.unwrap();
    assert_refused(service.call("ivy", good), "UnsupportedOperation");
}
