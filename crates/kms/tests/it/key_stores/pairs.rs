//! Keys whose private half is a pair in the store.

use conclave_crypto::Secret;
use conclave_kms::{AwsEnum, KeySpec, verify_published};

use super::*;
use crate::import_helpers::describe;

pub(super) fn sign(key: &str, algorithm: &str) -> v1::SignRequest {
    v1::SignRequest {
        key_id: key.to_owned(),
        message: b"to be signed".to_vec(),
        signing_algorithm: algorithm.to_owned(),
        ..Default::default()
    }
}

pub(super) fn with_pair() -> (Service, String) {
    let mut service = with_store();
    service.devices.add_pair("main.ca", KeySpec::EccNistP256);
    let key = new_key(&mut service, pair_key("ca", "ECC_NIST_P256"));
    (service, key)
}

#[test]
fn each_offered_algorithm_signs_in_the_device_and_verifies_without_it() {
    use KeySpec::*;
    let mut service = with_store();
    let mut signed = 0;
    for spec in [Rsa2048, EccNistP256, EccNistP384, EccNistP521, EccSecgP256k1, EccNistEdwards25519]
    {
        service.devices.add_pair(&format!("main.{}", spec.name()), spec);
        let key = new_key(&mut service, pair_key(spec.name(), spec.name()));
        for algorithm in describe(&mut service, &key).signing_algorithms {
            let request = sign(&key, &algorithm);
            let response: v1::SignResponse = send(&mut service, "uma", request.clone()).unwrap();
            service.devices.set_failing(true);
            let get = v1::GetPublicKeyRequest { key_id: key.clone(), ..Default::default() };
            let public: v1::GetPublicKeyResponse = send(&mut service, "uma", get).unwrap();
            assert_eq!(read_key(&service, &key).backing_keys[0].material, public.public_key);
            let mut verify = v1::VerifyRequest {
                key_id: key.clone(),
                message: request.message.clone(),
                signature: response.signature,
                signing_algorithm: algorithm,
                ..Default::default()
            };
            verify_published(verify.clone(), spec, &public.public_key).unwrap();
            service.must("uma", verify.clone());
            verify.message.push(0);
            refused(&mut service, "uma", verify, "KMSInvalidSignatureException", "");
            refused(&mut service, "uma", request, "KeyUnavailableException", "unplugged");
            service.devices.set_failing(false);
            signed += 1;
        }
        if spec == EccNistEdwards25519 {
            let request = sign(&key, "ED25519_PH_SHA_512");
            refused(&mut service, "uma", request, "UnsupportedOperationException", "Ed25519ph");
        }
    }
    assert_eq!(signed, 6 + 4 + 1);
}

#[test]
fn a_digest_must_have_the_length_of_its_hash() {
    let (mut service, key) = with_pair();
    let digest = |len| v1::SignRequest {
        message: vec![7; len],
        message_type: "DIGEST".to_owned(),
        ..sign(&key, "ECDSA_SHA_256")
    };
    let uses = service.devices.uses();
    refused(&mut service, "uma", digest(31), "ValidationException", "");
    assert_eq!(service.devices.uses(), uses);
    service.must("uma", digest(32));
}

#[test]
fn a_signature_that_does_not_verify_stays_in_the_node() {
    let (mut service, key) = with_pair();
    let other = v1::SignRequest { message: b"other".to_vec(), ..sign(&key, "ECDSA_SHA_256") };
    let other: v1::SignResponse = send(&mut service, "uma", other).unwrap();
    let caller = service.caller("uma");
    let request = sign(&key, "ECDSA_SHA_256").try_into().unwrap();
    let StoreQuestion::Use(asked) = question(&mut service, &caller, &request) else { panic!() };
    asked.answer(Ok(Secret::from_vec(other.signature)));
    let refusal = service.call_as(&caller, &request).reply.unwrap_err();
    assert!(refusal.message().contains("does not fit the key's public key"), "{refusal}");
}

#[test]
fn a_pair_has_one_key_for_ever_and_does_not_rotate() {
    let (mut service, key) = with_pair();
    let in_use = "XksKeyAlreadyInUseException";
    refused(&mut service, "ada", rotate(&key), "UnsupportedOperationException", "");
    refused(&mut service, "ada", pair_key("ca", "ECC_NIST_P256"), in_use, "belongs to");
    crate::erasure::destroy(&mut service, &key);
    refused(&mut service, "ada", pair_key("ca", "ECC_NIST_P256"), in_use, "belonged to");
    // The label is free again.
    service.devices.add_pair("main.ca", KeySpec::EccNistP256);
    assert_ne!(new_key(&mut service, pair_key("ca", "ECC_NIST_P256")), key);
}

#[test]
fn the_object_must_be_what_the_request_says() {
    let mut service = with_store();
    service.devices.add_pair("main.ca", KeySpec::EccNistP256);
    service.devices.add_secret("main.own", [1; 32]);
    for (request, part) in [
        (pair_key("ca", "ECC_NIST_P384"), "no ECC_NIST_P384 key"),
        (pair_key("own", "ECC_NIST_P256"), "no key pair"),
        (store_key("ca"), "it is a key pair"),
    ] {
        refused(&mut service, "ada", request, "XksKeyInvalidConfigurationException", part);
    }
    let unfit = "CustomKeyStoreInvalidStateException";
    refused(&mut service, "ada", update_store("", "ca"), unfit, "no HMAC secret");
}
