//! The import, from a model of a transit engine.

use std::sync::Arc;

use aws_lc_rs::{aead, hmac};
use conclave_agent::transit::KeyName;
use conclave_agent::transit::import::{ImportError, ImportOptions, ImportReport, Source, import};
use conclave_crypto::rsa::{EncryptingKey, Oaep};
use conclave_crypto::{SystemEntropy, rsa_aes_wrap};
use futures::future::BoxFuture;
use hyper::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::common::{Transit, decode, encode, with};

/// Has the key `k` with the versions 2 and 3, and shares the cluster's budget of calls.
struct ModelVault {
    transit: Transit,
    key: Mutex<Value>,
    wrapping_key: Mutex<Option<Vec<u8>>>,
    /// The material of a version repeats the byte `seed + version`.
    seed: u8,
}

impl ModelVault {
    fn new(settings: Value) -> Self {
        let key =
            json!({ "type": "aes256-gcm96", "latest_version": 3, "min_decryption_version": 2 });
        Self {
            transit: Transit::new(Arc::default(), "admin"),
            key: with(&key, settings).into(),
            wrapping_key: None.into(),
            seed: 0,
        }
    }

    async fn import(&self, make_exportable: bool) -> Result<ImportReport, ImportError> {
        let name = KeyName::new(&"transit".parse().unwrap(), "k").unwrap();
        let options = ImportOptions {
            from: name.clone(),
            to: name,
            make_exportable,
            ignore_context: false,
            rsa_encrypts: None,
            hmac_algorithm: None,
        };
        import(&*self.transit.cluster, self, &options).await
    }

    fn respond(&self, method: &str, path: &str, body: &Value) -> Value {
        let mut key = self.key.lock();
        let mut wrapping_key = self.wrapping_key.lock();
        let version = body["key_version"].as_u64().unwrap_or(0) as u8;
        let material = [self.seed + version; 32];
        let label = |bytes: &[u8]| format!("vault:v{version}:{}", encode(bytes));
        match (method, &path.split('/').collect::<Vec<_>>()[1..]) {
            ("GET", ["keys", "k"]) => return key.clone(),
            ("GET", ["keys", _]) => return json!(wrapping_key.as_ref().map(|_| json!({}))),
            ("POST", ["keys", "k", "config"]) => *key = with(&key, body.clone()),
            ("POST", ["keys", _, "config"]) => {}
            ("POST", ["keys", _, "import"]) => {
                let spki =
                    pem::parse(body["public_key"].as_str().unwrap()).unwrap().into_contents();
                assert!(wrapping_key.replace(spki).is_none());
            }
            ("DELETE", ["keys", name]) if *name != "k" => *wrapping_key = None,
            ("GET", ["byok-export", _, "k"]) if key["exportable"] == true => {
                let public = EncryptingKey::from_spki(wrapping_key.as_ref().unwrap()).unwrap();
                let wrap = |version: u8| {
                    encode(
                        &rsa_aes_wrap::wrap(
                            &public,
                            Oaep::Sha256,
                            &[self.seed + version; 32],
                            &mut SystemEntropy,
                        )
                        .unwrap(),
                    )
                };
                let versions = 2..=key["latest_version"].as_u64().unwrap() as u8;
                let keys: Value =
                    versions.map(|version| (version.to_string(), wrap(version))).collect();
                return json!({ "keys": keys });
            }
            ("POST", ["hmac", "k"]) => {
                let tag = hmac::sign(
                    &hmac::Key::new(hmac::HMAC_SHA256, &material),
                    &decode(&body["input"]),
                );
                return json!({ "hmac": label(tag.as_ref()) });
            }
            ("POST", ["encrypt", "k"]) => {
                let mut bytes = decode(&body["plaintext"]);
                let cipher = aead::RandomizedNonceKey::new(&aead::AES_256_GCM, &material).unwrap();
                let nonce =
                    cipher.seal_in_place_append_tag(aead::Aad::empty(), &mut bytes).unwrap();
                return json!({ "ciphertext": label(&[&nonce.as_ref()[..], &bytes].concat()) });
            }
            _ => panic!("{method} {path}"),
        }
        Value::Null
    }
}

impl Source for ModelVault {
    fn send(
        &self,
        method: Method,
        path: String,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, ImportError>> {
        let response = self
            .transit
            .cluster
            .budget
            .spend()
            .then(|| self.respond(method.as_str(), &path, &body));
        Box::pin(async { response.ok_or_else(|| ImportError::Refused("no node".to_owned())) })
    }
}

#[tokio::test]
async fn an_import_continues_after_interruptions() {
    for (settings, keys, latest) in
        [(json!({}), 1, 4), (json!({ "type": "hmac", "key_size": 32 }), 2, 3)]
    {
        let vault = ModelVault::new(settings);
        for calls in (3..40).step_by(3) {
            vault.transit.cluster.budget.set(calls);
            let Err(error) = vault.import(true).await else { break };
            assert!(error.to_string().starts_with("no node"), "{error}");
        }
        vault.transit.cluster.budget.set(usize::MAX);
        vault.transit.write("keys/k/rotate", json!({})).await;
        let report = vault.import(false).await.unwrap();
        assert_eq!((report.proven_versions, report.latest_version), (vec![2, 3], latest + 1));
        // The rotation of the HMAC key has added a key.
        assert_eq!(vault.transit.cluster.count_keys(), keys + usize::from(keys > 1));
        assert!(vault.wrapping_key.lock().is_none());
    }
}

#[tokio::test]
async fn old_ciphertexts_rewrap_and_a_changed_source_is_noticed() {
    let mut vault = ModelVault::new(json!({}));
    vault.import(true).await.unwrap();
    for size in [0, 4_096, 4_097, 42_000] {
        let plaintext = encode(&vec![1; size]);
        let old = vault.respond(
            "POST",
            "transit/encrypt/k",
            &json!({ "plaintext": plaintext, "key_version": 2 }),
        );
        let new = vault.transit.write("rewrap/k", old.clone()).await;
        assert_eq!(new["key_version"], 4);
        for request in [old, new] {
            assert_eq!(vault.transit.write("decrypt/k", request).await["plaintext"], plaintext);
        }
    }
    vault.seed = 9;
    assert!(matches!(vault.import(true).await, Err(ImportError::Unproven(_))));
    vault.key.lock()["latest_version"] = json!(4);
    assert!(vault.import(true).await.unwrap_err().to_string().contains("another latest version"));
}

#[tokio::test]
async fn a_refused_import_changes_neither_side() {
    for (settings, text) in [
        (json!({}), "--make-exportable"),
        (json!({}), "another key"),
        (json!({ "type": "ed25519" }), "another key"),
        (json!({ "convergent_encryption": true }), "convergent"),
        (json!({ "derived": true, "kdf": "hmac-sha256-counter" }), "hkdf_sha256"),
        (json!({ "derived": true, "type": "ed25519" }), "derives no"),
        (json!({ "type": "xchacha20-poly1305" }), "xchacha20"),
        (json!({ "type": "rsa-2048" }), "--rsa-usage"),
        (json!({ "type": "hmac", "key_size": 512 }), "32 to 128"),
        (json!({ "latest_version": 100 }), "below 100"),
    ] {
        let vault = ModelVault::new(settings);
        vault
            .transit
            .write(if text == "another key" { "keys/k" } else { "keys/other" }, json!({}))
            .await;
        let error = vault.import(text != "--make-exportable").await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
        assert_eq!(vault.transit.cluster.count_keys(), 1);
        assert!(vault.key.lock().get("exportable").is_none());
    }
}

#[tokio::test]
async fn a_version_from_a_later_run_gets_the_key_policy() {
    let vault = ModelVault::new(json!({ "type": "hmac", "key_size": 32, "latest_version": 2 }));
    vault.import(true).await.unwrap();
    vault.transit.cluster.deny("alias/transit/k", "kms:GenerateMac");
    vault.key.lock()["latest_version"] = json!(3);
    assert_eq!(vault.import(true).await.unwrap().latest_version, 3);
    vault
        .transit
        .assert_refused("hmac/k", json!({ "input": "YQ==" }), 403, "permission denied")
        .await;
}
