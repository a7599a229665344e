//! The life of a transit key.

use conclave_proto::v1;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::common::Transit;

#[tokio::test]
async fn a_list_has_each_name_of_the_mount_once() {
    let transit = Transit::with_key(json!({ "type": "ed25519" })).await;
    transit.write("keys/k/rotate", json!({})).await;
    transit.write("keys/my.key", json!({})).await;
    for number in 0..110 {
        transit.cluster.create_key(v1::CreateKeyRequest {
            alias: format!("alias/transit2/{number}"),
            ..Default::default()
        });
    }
    assert_eq!(
        transit.send("LIST", "keys", Value::Null).await.1["data"]["keys"],
        json!(["k", "my.key"])
    );
    assert_eq!(
        transit.send("GET", "keys/?list=true&after=k", Value::Null).await.1["data"]["keys"],
        json!(["my.key"])
    );
    assert!(transit.cluster.describe("alias/transit/my//key").enabled);
}

#[tokio::test]
async fn a_setting_is_kept_or_refused() {
    let transit = Transit::with_key(json!({ "auto_rotate_period": "2400h" })).await;
    assert_eq!(transit.write("keys/k", json!({})).await["auto_rotate_period"], 8_640_000);
    assert_eq!(
        transit.write("keys/k/config", json!({ "auto_rotate_period": 0 })).await["auto_rotate_period"],
        0
    );
    for (path, field, value) in [
        ("keys/new", "exportable", "true"),
        ("keys/new", "convergent_encryption", "true"),
        ("keys/new", "auto_rotate_period", "24h"),
        ("keys/new", "auto_rotate_period", "2401h"),
        ("keys/k/config", "allow_plaintext_backup", "true"),
        ("keys/k/config", "min_decryption_version", "2"),
    ] {
        transit.assert_refused(path, json!({ field: value }), 400, field).await;
    }
    assert_eq!(transit.cluster.count_keys(), 1);
}

#[tokio::test]
async fn a_key_user_polls_a_key_with_one_denial_and_manages_nothing() {
    let admin = Transit::with_key(json!({})).await;
    let user = Transit::new(admin.cluster.domain.clone(), "key-user");
    let before = user.cluster.count_entries("GetKeyRotationStatus");
    for method in ["GET", "GET", "POST"] {
        assert_eq!(user.send(method, "keys/k", Value::Null).await.1["data"]["latest_version"], 1);
    }
    assert_eq!(user.cluster.count_entries("GetKeyRotationStatus"), before + 1);
    for path in ["keys/new", "keys/k/rotate", "keys/k/config"] {
        user.assert_refused(path, json!({ "deletion_allowed": true }), 403, "permission denied")
            .await;
    }
}

#[tokio::test]
async fn interrupted_and_concurrent_rotations_leave_one_key_for_each_version_with_the_policy() {
    for calls in 0..8 {
        let transit = Transit::with_key(json!({ "type": "ed25519" })).await;
        transit.cluster.deny("alias/transit/k", "kms:Sign");
        transit.cluster.budget.set(calls);
        transit.assert_refused("keys/k/rotate", json!({}), 503, "no node").await;
        transit.cluster.budget.set(usize::MAX);
        let key =
            join_all((0..3).map(|_| transit.write("keys/k/rotate", json!({})))).await.remove(2);
        assert_ne!(key["latest_version"], 1);
        assert_eq!(key["latest_version"], transit.cluster.count_keys());
        assert_eq!(key["latest_version"], key["keys"].as_object().unwrap().len());
        transit
            .assert_refused("sign/k", json!({ "input": "YQ==" }), 403, "permission denied")
            .await;
    }
}

#[tokio::test]
async fn a_rotation_adopts_no_unrelated_key() {
    for alias in ["alias/transit/k/-v1", "alias/transit/k/-v2"] {
        let transit = Transit::with_key(json!({ "type": "ed25519" })).await;
        transit
            .cluster
            .create_key(v1::CreateKeyRequest { alias: alias.to_owned(), ..Default::default() });
        transit.assert_refused("keys/k/rotate", json!({}), 400, "unrelated").await;
    }
}

#[tokio::test]
async fn an_interrupted_deletion_continues_and_frees_the_name() {
    for calls in 0..8 {
        let transit = Transit::with_key(json!({ "type": "ed25519" })).await;
        assert_eq!(transit.send("DELETE", "keys/k", Value::Null).await.0, 400);
        transit.write("keys/k/config", json!({ "deletion_allowed": true })).await;
        transit.write("keys/k/rotate", json!({})).await;
        let arns = [1, 2]
            .map(|version| transit.cluster.describe(&format!("alias/transit/k/-v{version}")).arn);
        transit.cluster.budget.set(calls);
        assert_eq!(transit.send("DELETE", "keys/k", Value::Null).await.0, 503);
        transit.cluster.budget.set(usize::MAX);
        assert_eq!(transit.send("DELETE", "keys/k", Value::Null).await, (204, Value::Null));
        for key in arns.map(|arn| transit.cluster.describe(&arn)) {
            assert_eq!((key.key_state.as_str(), key.aliases.len()), ("PendingDeletion", 0));
        }
    }
}

/// Clients in C# and Java read these fields into numbers and booleans.
#[tokio::test]
async fn no_field_of_a_key_is_null_and_a_hidden_period_is_left_out() {
    let admin = Transit::with_key(json!({ "auto_rotate_period": "2400h0m0s" })).await;
    admin.write("keys/signer", json!({ "type": "ecdsa-p256" })).await;
    admin.write("keys/mac", json!({ "type": "hmac", "key_size": 32 })).await;
    admin.write("keys/hidden", json!({})).await;
    admin.cluster.deny("alias/transit/hidden", "kms:GetKeyRotationStatus");
    let reader = Transit::new(admin.cluster.domain.clone(), "admin");
    let periods = [("k", Some(8_640_000)), ("signer", Some(0)), ("mac", Some(0)), ("hidden", None)];
    for (name, period) in periods {
        let (status, body) = reader.send("GET", &format!("keys/{name}"), Value::Null).await;
        assert_eq!(status, 200, "{body}");
        assert!(!body["data"].to_string().contains(":null"), "{body}");
        assert_eq!(body["data"].get("auto_rotate_period"), period.map(Value::from).as_ref());
        assert_eq!(body["warnings"].is_array(), period.is_none(), "{body}");
    }
}
