//! Transit with keys that need a key store.

use std::sync::Arc;

use conclave_kms::{Account, KeySpec};
use conclave_proto::v1;
use conclave_test_devices::PIN;
use conclave_test_domain::TestDomain;
use serde_json::json;

use crate::common::{Transit, decode, encode};

/// A domain whose store has the transit keys `data` and `signer`.
fn with_store_keys() -> Transit {
    let domain = Arc::new(TestDomain::default());
    domain.devices.configure("main", Account::First);
    domain.devices.add_secret("main.default", [1; 32]);
    domain.devices.add_pair("main.signer", KeySpec::EccNistP256);
    let create = v1::CreateCustomKeyStoreRequest {
        custom_key_store_name: "main".to_owned(),
        key_store_password: PIN.to_owned(),
        ..Default::default()
    };
    let created: v1::CreateCustomKeyStoreResponse = domain.call("admin", create).unwrap();
    let custom_key_store_id = created.custom_key_store_id;
    let in_store = v1::CreateKeyRequest {
        custom_key_store_id: custom_key_store_id.clone(),
        ..Default::default()
    };
    let connect = v1::ConnectCustomKeyStoreRequest { custom_key_store_id };
    domain.call::<v1::ConnectCustomKeyStoreResponse>("admin", connect).unwrap();

    let transit = Transit::new(domain, "admin");
    transit.cluster.create_key(v1::CreateKeyRequest {
        alias: "alias/transit/data".to_owned(),
        origin: "AWS_CLOUDHSM".to_owned(),
        ..in_store.clone()
    });
    transit.cluster.create_key(v1::CreateKeyRequest {
        alias: "alias/transit/signer".to_owned(),
        origin: "EXTERNAL_KEY_STORE".to_owned(),
        xks_key_id: "signer".to_owned(),
        key_spec: "ECC_NIST_P256".to_owned(),
        key_usage: "SIGN_VERIFY".to_owned(),
        ..in_store
    });
    transit
}

#[tokio::test]
async fn plaintexts_of_each_size_survive_a_rewrap_and_need_the_device() {
    let transit = with_store_keys();
    for len in [0, 1, 4_096, 4_097] {
        let plaintext = vec![7; len];
        let encrypted =
            transit.write("encrypt/data", json!({ "plaintext": encode(&plaintext) })).await;
        transit.write("keys/data/rotate", json!({})).await;
        let rewrapped =
            transit.write("rewrap/data", json!({ "ciphertext": encrypted["ciphertext"] })).await;
        assert_ne!(rewrapped["key_version"], encrypted["key_version"]);
        let request = json!({ "ciphertext": rewrapped["ciphertext"] });
        let decrypted = transit.write("decrypt/data", request.clone()).await;
        assert_eq!(decode(&decrypted["plaintext"]), plaintext);

        transit.cluster.domain.devices.set_failing(true);
        transit.assert_refused("decrypt/data", request, 503, "KeyUnavailableException").await;
        transit.cluster.domain.devices.set_failing(false);
    }
}

#[tokio::test]
async fn a_pair_signs_but_gets_no_version_outside_its_store() {
    let transit = with_store_keys();
    let signed = transit.write("sign/signer", json!({ "input": "YQ==" })).await;
    let request = json!({ "input": "YQ==", "signature": signed["signature"] });
    assert_eq!(transit.write("verify/signer", request).await["valid"], true);
    transit.assert_refused("keys/signer/rotate", json!({}), 400, "does not rotate").await;
    assert_eq!(transit.cluster.count_keys(), 2);
}
