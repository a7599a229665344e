//! Encryption, batches and the parsing of requests.

use conclave_proto::v1;
use serde_json::json;

use crate::common::{Transit, decode, encode, with};

#[tokio::test]
async fn every_size_is_bound_to_key_and_context_and_rewraps_without_decrypt() {
    let transit = Transit::with_key(json!({})).await;
    transit.write("keys/other", json!({})).await;
    let bound = json!({ "context": "/wA=", "associated_data": encode(&[1; 5_998]) });
    for (version, size) in (2..).zip([0, 1, 4_096, 4_097, 100_000]) {
        let plaintext = json!({ "plaintext": encode(&vec![7; size]) });
        let old = transit.write("encrypt/k", with(&bound, plaintext.clone())).await;
        let old = with(&bound, json!({ "ciphertext": old["ciphertext"] }));
        transit.write("keys/k/rotate", json!({})).await;
        let decrypts = transit.cluster.count_entries("Decrypt");
        let new = with(&bound, transit.write("rewrap/k", old.clone()).await);
        assert_eq!(transit.cluster.count_entries("Decrypt"), decrypts);
        assert_eq!(new["key_version"], version);
        for request in [old, new] {
            assert_eq!(transit.write("decrypt/k", request.clone()).await, plaintext);
            for change in [json!({ "context": "" }), json!({ "associated_data": "YQ==" })] {
                transit
                    .assert_refused(
                        "decrypt/k",
                        with(&request, change),
                        400,
                        "authentication failed",
                    )
                    .await;
            }
            transit.assert_refused("decrypt/other", request, 400, "authentication failed").await;
        }
    }
}

#[tokio::test]
async fn an_envelope_detects_every_changed_byte_and_hides_its_data_key() {
    let transit = Transit::with_key(json!({})).await;
    let bytes = decode(&transit.write("encrypt/k", json!({ "plaintext": "" })).await["ciphertext"]);
    let mut texts = vec![
        format!("vault:v2:{}", encode(&bytes)),
        format!("vault:v1:{}", encode(&bytes[4..100])),
    ];
    for position in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[position] ^= 1;
        texts.push(format!("vault:v1:{}", encode(&changed)));
    }
    for text in texts {
        let (status, body) = transit.send("POST", "decrypt/k", json!({ "ciphertext": text })).await;
        assert_eq!(status, 400, "{body}");
    }
    // Stored envelopes depend on this pair.
    let encryption_context = [("transit:envelope".to_owned(), "1".to_owned())].into();
    let request = v1::DecryptRequest {
        ciphertext_blob: bytes[4..100].to_vec(),
        encryption_context,
        ..Default::default()
    };
    assert_eq!(
        transit
            .cluster
            .domain
            .call::<v1::DecryptResponse>("admin", request)
            .unwrap()
            .plaintext
            .len(),
        32
    );
}

#[tokio::test]
async fn an_encryption_is_one_call_that_the_cluster_decides() {
    let transit = Transit::with_key(json!({})).await;
    let request = json!({ "plaintext": "Y\nQ==\n", "key_version": "0" });
    transit.cluster.budget.set(1);
    let text = transit.write("encrypt/k", request.clone()).await;
    transit.assert_refused("encrypt/k", json!({ "batch_input": [request] }), 503, "no node").await;
    transit.cluster.budget.set(usize::MAX);
    transit.cluster.deny("alias/transit/k", "kms:Encrypt");
    transit.assert_refused("encrypt/k", request, 403, "permission denied").await;
    transit.cluster.disable("alias/transit/k");
    transit.assert_refused("decrypt/k", text, 400, "disabled").await;
}

#[tokio::test]
async fn a_batch_has_a_result_for_each_item_in_order() {
    let transit = Transit::with_key(json!({})).await;
    let mut items: Vec<_> =
        (0..70).map(|n| json!({ "plaintext": encode(&[n]), "reference": n.to_string() })).collect();
    items[3]["plaintext"] = json!("%");
    items[4]["contxt"] = json!("YQ==");
    let (status, body) = transit.send("POST", "encrypt/k", json!({ "batch_input": items })).await;
    assert_eq!(status, 400);
    assert!(body["warnings"][0].to_string().contains("[contxt]"));
    let request = json!({ "batch_input": body["data"]["batch_results"], "partial_failure_response_code": 207 });
    let (status, body) = transit.send("POST", "decrypt/k", request).await;
    assert_eq!(status, 207);
    items[3] =
        json!({ "plaintext": "", "reference": "3", "error": "missing ciphertext to decrypt" });
    items[4].as_object_mut().unwrap().remove("contxt");
    assert_eq!(body["data"]["batch_results"], json!(items));
    assert_eq!(*transit.cluster.batches.lock(), [69, 69]);
}

#[tokio::test]
async fn a_batch_of_data_keys_has_a_context_and_a_size_for_each_item() {
    let transit = Transit::with_key(json!({})).await;
    let items = json!([
        { "context": "YQ==" },
        { "context": "Yg==", "bits": 512 },
        { "context": "Yw==", "bits": 7 },
    ]);
    let request =
        json!({ "batch_input": items, "bits": 128, "partial_failure_response_code": 200 });
    let keys = transit.write("datakey/plaintext/k", request).await["batch_results"].take();
    assert!(keys[2]["error"].to_string().contains("invalid bit length"));
    for (index, len) in [(0, 16), (1, 64)] {
        assert_eq!(decode(&keys[index]["plaintext"]).len(), len);
        let request =
            json!({ "ciphertext": keys[index]["ciphertext"], "context": items[index]["context"] });
        assert_eq!(
            transit.write("decrypt/k", request).await["plaintext"],
            keys[index]["plaintext"]
        );
    }
    assert_eq!(*transit.cluster.batches.lock(), [2]);
}

#[tokio::test]
async fn data_keys_decrypt_under_derived_and_rsa_keys() {
    let transit = Transit::with_key(json!({ "derived": "true" })).await;
    transit.cluster.create_key(v1::CreateKeyRequest {
        alias: "alias/transit/rsa".to_owned(),
        key_spec: "RSA_2048".to_owned(),
        key_usage: "ENCRYPT_DECRYPT".to_owned(),
        ..Default::default()
    });
    for (name, context) in [("k", json!({ "context": "YQ==" })), ("rsa", json!({}))] {
        let key = transit
            .write(&format!("datakey/plaintext/{name}"), with(&context, json!({ "bits": "512" })))
            .await;
        assert_eq!(decode(&key["plaintext"]).len(), 64);
        transit.write(&format!("keys/{name}/rotate"), json!({})).await;
        let new = transit
            .write(
                &format!("rewrap/{name}"),
                with(&context, json!({ "ciphertext": key["ciphertext"] })),
            )
            .await;
        assert_eq!(new["key_version"], 2);
        assert_eq!(
            transit.write(&format!("decrypt/{name}"), with(&context, new)).await["plaintext"],
            key["plaintext"]
        );
        assert!(
            transit
                .write(&format!("datakey/wrapped/{name}"), context)
                .await
                .get("plaintext")
                .is_none()
        );
    }
    transit.assert_refused("datakey/plaintext/k", json!({}), 400, "missing 'context'").await;
    transit
        .assert_refused("datakey/plaintext/rsa", json!({ "context": "YQ==" }), 400, "cannot bind")
        .await;
}

#[tokio::test]
async fn a_bad_request_names_its_cause_and_creates_no_key() {
    let transit = Transit::with_key(json!({})).await;
    let good = json!({ "plaintext": "YQ==" });
    for (path, change, status, text) in [
        ("encrypt/typo", json!({}), 400, "alias/transit/typo"),
        ("encrypt/a%20b", json!({}), 404, "invalid key name"),
        ("encrypt/a%2Fb", json!({}), 404, "unsupported path"),
        ("encrypt/k%2", json!({}), 400, "hexadecimal digits"),
        ("random/seal", json!({}), 400, "no source seal"),
        ("export/encryption-key/k", json!({}), 403, "never exports"),
        ("encrypt/k?context=YQ==", json!({}), 400, "query"),
        ("encrypt/k", json!({ "plaintext": "-_8=" }), 400, "alphabet"),
        ("encrypt/k", json!({ "plaintext": " /8=" }), 400, "%2B"),
        ("encrypt/k", json!({ "nonce": "YQ==" }), 400, "nonce"),
        ("encrypt/k", json!({ "key_version": 2 }), 400, "latest version"),
        ("encrypt/k", json!({ "context": {} }), 400, "context must be"),
        ("encrypt/k", json!({ "context": encode(&[0; 6_001]) }), 400, "6000 bytes"),
        ("encrypt/k", json!({ "batch_input": [good], "context": "YQ==" }), 400, "each item"),
        ("encrypt/k", json!({ "batch_input": vec![&good; 1_001] }), 400, "1 to 1000"),
    ] {
        transit.assert_refused(path, with(&good, change), status, text).await;
    }
    for body in [
        r#""secret""#,
        r#"{"plaintext":"secret"#,
        r#"{"plaintext":"secret"}"#,
        r#"{"plaintext":"","plaintext":""}"#,
    ] {
        let reply = transit.engine.execute("PUT", "/v1/transit/encrypt/k", body.as_bytes()).await;
        assert!(
            reply.status == 400 && !reply.body.to_string().contains("secret"),
            "{}",
            reply.body
        );
    }
    for (target, cause) in [
        ("/v1/transit/encrypt/k?plaintext=YQ==", "parameters in the URL"),
        ("/v1/auth/approle/login", "no login methods"),
        ("/vault/v1/transit/encrypt/k", "begins with /v1/"),
    ] {
        let reply = transit.engine.execute("POST", target, b"").await;
        assert!(reply.body["errors"][0].to_string().contains(cause), "{}", reply.body);
    }
    assert_eq!(transit.cluster.count_keys(), 1);
}

#[tokio::test]
async fn a_request_may_have_any_encoding_that_vault_reads() {
    let transit = Transit::with_key(json!({})).await;
    for (target, body) in [
        ("/v1/transit/encrypt/k", r#"{"plaintext":"YR==","context":"+/9="}"#),
        ("/v1/transit/encrypt/k", r#"{"plaintext":"YQ\r\n==","context":"\u002B\/8="}"#),
        ("/v1/transit/encrypt/k", "plaintext=YQ%3D%3D&context=%2B%2F8=&key_version=0x1"),
        ("/v1/transit/encrypt/k", "plaintext=YQ==&context=%2B/8=&type=aes256-gcm96\n"),
        ("/v1/tr%61nsit%2Fencrypt/%6b", r#" {"plaintext":"YQ==","context":"+/8="}"#),
    ] {
        let reply = transit.engine.execute_form("POST", target, body.as_bytes()).await;
        assert!(reply.status == 200 && reply.body["warnings"].is_null(), "{body}: {}", reply.body);
        let request = json!({ "ciphertext": reply.body["data"]["ciphertext"], "context": "+/8=" });
        assert_eq!(transit.write("decrypt/k", request).await["plaintext"], "YQ==", "{body}");
    }
    let random = transit.write("random/all/5", json!({})).await;
    assert_eq!(decode(&random["random_bytes"]).len(), 5);
}
