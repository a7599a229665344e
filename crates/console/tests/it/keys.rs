//! What the console decides about keys without a cluster. The lane `console` has the rest.

use conclave_kms::params::SEARCHED_STATES;
use serde_json::json;

use crate::browser::Browser;

const KEY: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

#[test]
fn the_list_offers_every_state_that_a_node_can_filter() {
    let page = include_str!("../../page/views/keys.mjs");
    let (_, rest) = page.split_once("const STATES = [").unwrap();
    let (offered, _) = rest.split_once("];").unwrap();
    for state in SEARCHED_STATES {
        assert!(offered.contains(&format!("\"{state}\"")), "add {state} to STATES");
    }
}

/// No node listens, so a request that the console sends fails with another name.
#[tokio::test]
async fn a_faulty_or_unconfirmed_change_is_never_sent() {
    let browser = Browser::signed_in().await;
    let grant = |pairs: &[&str]| {
        let constraint = json!({ "pairs": pairs, "is_exact": true });
        json!({ "key": KEY, "grantee": "a", "operations": ["Encrypt"], "constraint": constraint })
    };
    let alias = |change: &str| json!({ "key": KEY, "alias": "a", "change": change });
    for (name, parameters, error) in [
        ("create", json!({ "alias": "<b>a</b>" }), "Usage"),
        ("create", json!({ "tags": ["team"] }), "Usage"),
        ("create", json!({ "tags": ["=pay"] }), "Usage"),
        ("create", json!({ "rotation_days": 89 }), "Usage"),
        ("create", json!({ "rotation_days": 90, "spec": "HMAC_256" }), "Usage"),
        ("create", json!({ "request_id": "a b" }), "Usage"),
        ("tag", json!({ "key": KEY, "tags": [] }), "Usage"),
        ("grant", json!({ "key": KEY, "grantee": "a" }), "Usage"),
        ("grant", grant(&[]), "Usage"),
        ("grant", grant(&["a=1", "a=2"]), "Usage"),
        ("alias", alias("move"), "NotConfirmed"),
        ("alias", alias("delete"), "NotConfirmed"),
        ("revoke-grant", json!({ "key": KEY, "grant": "0".repeat(32) }), "NotConfirmed"),
        ("replicate", json!({ "key": KEY, "to": "us" }), "NotConfirmed"),
    ] {
        let response = browser.post(&format!("/api/keys/{name}"), parameters.clone()).await;
        assert_eq!(response.body()["error"]["name"], error, "{name} {parameters}");
    }
}

#[tokio::test]
async fn the_command_of_a_replica_has_all_its_properties() {
    let browser = Browser::without_certificate().await;
    let parameters =
        json!({ "key": KEY, "to": "us", "description": "a copy", "tags": ["a=1"], "policy": "{}" });
    let request = json!({ "action": "keys/replicate", "parameters": parameters });
    assert_eq!(
        browser.post("/api/command", request).await.body()["result"],
        format!(
            "printf %s '{{}}' > key-policy.json\nconclave key replicate {KEY} --to us \
             --description 'a copy' --tag a=1 --policy key-policy.json --profile eu"
        )
    );
}
