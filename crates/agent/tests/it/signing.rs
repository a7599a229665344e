//! Signatures and HMACs.

use aws_lc_rs::signature::{self as lc, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_proto::v1;
use serde_json::{Value, json};

use crate::common::{Transit, decode, with};

#[tokio::test]
async fn signatures_verify_here_and_with_the_published_key() {
    let jws = json!({ "hash_algorithm": "sha2-512", "marshaling_algorithm": "jws" });
    let cases: [(_, _, &dyn VerificationAlgorithm); 7] = [
        ("ecdsa-p256", json!({ "hash_algorithm": "sha2-384" }), &lc::ECDSA_P256_SHA384_ASN1),
        ("ecdsa-p384", json!({ "signature_algorithm": "pkcs1v15" }), &lc::ECDSA_P384_SHA256_ASN1),
        ("ecdsa-p521", json!({}), &lc::ECDSA_P521_SHA256_ASN1),
        ("ecdsa-p521", jws.clone(), &lc::ECDSA_P521_SHA512_FIXED),
        ("ed25519", json!({}), &lc::ED25519),
        ("rsa-2048", json!({}), &lc::RSA_PSS_2048_8192_SHA256),
        ("rsa-2048", json!({ "signature_algorithm": "pkcs1v15" }), &lc::RSA_PKCS1_2048_8192_SHA256),
    ];
    for (kind, options, algorithm) in cases {
        let transit = Transit::with_key(json!({ "type": kind })).await;
        let request = with(&options, json!({ "input": "YQ==" }));
        let signed = with(&request, transit.write("sign/k", request.clone()).await);
        let key = transit.send("GET", "keys/k", Value::Null).await.1;
        let text = &key["data"]["keys"]["1"]["public_key"];
        let public = pem::parse(text.as_str().unwrap())
            .map_or_else(|_| decode(text), pem::Pem::into_contents);
        let signature = match options == jws {
            true => URL_SAFE_NO_PAD.decode(&signed["signature"].as_str().unwrap()[9..]).unwrap(),
            false => decode(&signed["signature"]),
        };
        UnparsedPublicKey::new(algorithm, public).verify(b"a", &signature).expect(kind);
        assert_eq!(transit.write("verify/k", signed.clone()).await["valid"], true);
        assert_eq!(
            transit.write("verify/k", with(&signed, json!({ "input": "Yg==" }))).await["valid"],
            false
        );
        transit
            .assert_refused(
                "sign/k",
                with(&request, json!({ "context": "YQ==" })),
                400,
                "cannot bind",
            )
            .await;
        transit
            .assert_refused(
                "sign/k",
                with(&request, json!({ "prehashed": true })),
                400,
                "prehashed",
            )
            .await;
        transit.assert_refused("hmac/k", request, 400, "type=hmac").await;
    }
}

#[tokio::test]
async fn old_versions_work_until_the_name_is_disabled() {
    let transit = Transit::with_key(json!({ "type": "hmac", "key_size": 32 })).await;
    let input = json!({ "input": "YQ==" });
    let old = transit.write("hmac/k", input.clone()).await;
    transit.write("keys/k/rotate", json!({})).await;
    assert_ne!(decode(&transit.write("hmac/k", input.clone()).await["hmac"]), decode(&old["hmac"]));
    assert_eq!(transit.write("hmac/k", with(&input, json!({ "key_version": 1 }))).await, old);
    let old = with(&input, old);
    assert_eq!(transit.write("verify/k", old.clone()).await["valid"], true);
    assert_eq!(
        transit.write("verify/k", with(&old, json!({ "input": "Yg==" }))).await["valid"],
        false
    );
    transit.assert_refused("hmac/k/sha2-512", input, 400, "algorithm=sha2-256").await;
    transit.cluster.disable("alias/transit/k");
    transit.assert_refused("verify/k", old, 400, "Disabled").await;
}

/// A restore moves the alias back, and an import returns the later version under its own alias.
#[tokio::test]
async fn a_version_beyond_the_main_alias_still_verifies() {
    for (kind, operation) in [("ecdsa-p256", "sign/k"), ("hmac", "hmac/k")] {
        let size = if kind == "hmac" { 32 } else { 0 };
        let before = Transit::with_key(json!({ "type": kind, "key_size": size })).await;
        let target_key_id = before.cluster.describe("alias/transit/k").key_id;
        before.write("keys/k/rotate", json!({})).await;
        let input = json!({ "input": "YQ==" });
        let signed = with(&input, before.write(operation, input.clone()).await);
        let request =
            v1::UpdateAliasRequest { alias_name: "alias/transit/k".into(), target_key_id };
        before.cluster.domain.call::<v1::UpdateAliasResponse>("admin", request).unwrap();

        let after = Transit::new(before.cluster.domain.clone(), "admin");
        assert_eq!(after.write("verify/k", signed.clone()).await["valid"], true, "{kind}");
        let unknown = serde_json::from_str(&signed.to_string().replace(":v2:", ":v3:")).unwrap();
        after.assert_refused("verify/k", unknown, 400, "too new").await;
    }
}
