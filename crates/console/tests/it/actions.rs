//! The guards of the table of actions that need no cluster. The lane `console` has the others.

use serde_json::json;

use crate::browser::Browser;

#[tokio::test]
async fn without_a_certificate_only_keys_can_change() {
    let browser = Browser::without_certificate().await;
    let session = browser.post("/api/session", json!({})).await.into_body();
    let actions = session["result"]["actions"].as_object().unwrap();
    assert!(actions.contains_key("approvals/approve"), "{session}");
    for (name, is_possible) in actions {
        let is_about_keys = name.starts_with("keys/") || name == "policies/save";
        assert_eq!(*is_possible, is_about_keys, "{name}");
        // The guard comes first. An action that passes it fails at the unknown field.
        let response = browser.post(&format!("/api/{name}"), json!({ "unknown": 1 })).await;
        assert_eq!(response.status(), if is_about_keys { 400 } else { 403 }, "{name}");
    }
}

#[tokio::test]
async fn without_a_certificate_a_role_gets_only_the_command() {
    let browser = Browser::without_certificate().await;
    let draft = json!({ "target": { "role": "shop", "policy": "it's" }, "text": "{}" });
    let mut parameters = json!({ "draft": draft, "stored": "" });
    let request = json!({ "action": "policies/save", "parameters": parameters });
    assert_eq!(
        browser.post("/api/command", request).await.body()["result"],
        "printf %s '{}' > role-policy.json\n\
         conclave role attach-policy shop --name 'it'\\''s' --policy role-policy.json --profile eu"
    );
    parameters["confirm"] = json!("save shop");
    assert_eq!(browser.post("/api/policies/save", parameters).await.status(), 403);
}
