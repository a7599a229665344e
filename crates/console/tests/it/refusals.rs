//! Each test changes one part of a request that passes.

use conclave_console::Origin;
use serde_json::json;

use crate::browser::Browser;

#[tokio::test]
async fn a_call_needs_both_the_cookie_and_the_secret() {
    let browser = Browser::signed_in().await;
    let other = Browser::signed_in().await;
    assert_eq!(browser.post("/api/session", json!({})).await.body()["result"]["principal"], "amy");
    for header in ["cookie", "conclave-secret"] {
        for value in [None, Some(""), Some(&other.headers[header])] {
            assert_eq!(browser.with(header, value).call_status().await, 401, "{header}: {value:?}");
        }
    }
    // A server on another port receives the cookie.
    let cookie = browser.headers["cookie"].split('=').nth(1);
    assert_eq!(browser.with("conclave-secret", cookie).call_status().await, 401);
}

#[tokio::test]
async fn further_cookies_of_other_ports_do_not_end_a_session() {
    let browser = Browser::signed_in().await;
    let cookies = format!("a=é; conclave-7490=planted; {}", browser.headers["cookie"]);
    assert_eq!(browser.with("cookie", Some(&cookies)).call_status().await, 200);
}

#[tokio::test]
async fn a_foreign_host_gets_neither_a_call_nor_the_page() {
    let browser = Browser::signed_in().await;
    let hosts = ["evil.example:7490", "127.0.0.1", "127.0.0.1:74900", "127.0.0.1:7490.example", ""];
    for host in hosts.map(Some).into_iter().chain([None]) {
        let foreign = browser.with("host", host);
        assert_eq!(foreign.call_status().await, 403, "{host:?}");
        assert_eq!(foreign.send("GET", "/", String::new()).await.status(), 403, "{host:?}");
    }
}

#[tokio::test]
async fn the_own_host_may_have_the_default_port_but_no_forwarded_header_counts() {
    for (origin, host, status) in [
        ("https://kms.example", "kms.example:443", 200),
        ("https://kms.example:443", "KMS.example", 200),
        ("https://[::1]", "[::1]:443", 200),
        ("http://localhost", "localhost:80", 200),
        ("https://kms.example", "kms.example:80", 403),
        ("https://kms.example:8443", "kms.example:443", 403),
        ("https://kms.example:8443", "kms.example", 403),
        ("https://kms.example", "127.0.0.1:7490", 403),
    ] {
        let browser = Browser::new(origin)
            .with("origin", None)
            .with("host", Some(host))
            .with("x-forwarded-host", Some("kms.example"))
            .with("forwarded", Some("host=kms.example;proto=https"));
        let response = browser.send("GET", "/", String::new()).await;
        assert_eq!(response.status(), status, "{host} at {origin}");
    }
}

#[tokio::test]
async fn a_foreign_origin_can_neither_call_nor_use_up_the_link() {
    let browser = Browser::signed_in().await;
    let fresh = Browser::new("http://127.0.0.1:7490");
    let origins =
        ["https://evil.example", "http://127.0.0.1:7491", "https://127.0.0.1:7490", "null"];
    for origin in origins.map(Some).into_iter().chain([None]) {
        assert_eq!(browser.with("origin", origin).call_status().await, 403, "{origin:?}");
        assert_eq!(fresh.with("origin", origin).open_link().await.status(), 403, "{origin:?}");
    }
    assert_eq!(fresh.open_link().await.status(), 200);
}

#[tokio::test]
async fn a_link_works_once() {
    let browser = Browser::new("http://127.0.0.1:7490");
    assert_eq!(browser.post("/sign-in/link", json!({ "token": "" })).await.status(), 401);
    assert_eq!(browser.open_link().await.status(), 200);
    let second = browser.open_link().await;
    assert_eq!(second.status(), 401);
    assert!(second.body().to_string().contains("already used"));
    assert!(!second.headers().contains_key("set-cookie"));
}

#[tokio::test]
async fn signing_out_ends_the_session_at_the_server() {
    let browser = Browser::signed_in().await;
    assert_eq!(browser.post("/sign-out", json!({})).await.status(), 200);
    assert_eq!(browser.call_status().await, 401);
}

#[tokio::test]
async fn only_a_post_is_a_call() {
    let browser = Browser::signed_in().await;
    for (method, status) in [("POST", 200), ("GET", 404), ("OPTIONS", 405), ("PUT", 405)] {
        assert_eq!(browser.send(method, "/api/session", "{}".into()).await.status(), status);
    }
}

#[tokio::test]
async fn an_unknown_profile_does_not_fall_back_to_the_first() {
    let browser = Browser::signed_in().await;
    assert_eq!(browser.with("conclave-domain", Some("eu")).call_status().await, 200);
    assert_eq!(browser.with("conclave-domain", Some("us")).call_status().await, 404);
}

#[tokio::test]
async fn a_dangerous_action_needs_its_own_phrase() {
    let browser = Browser::signed_in().await;
    let id = "0123456789abcdef";
    let changes = ["rotate", "enable", "disable", "delete"];
    let changes = changes.map(|change| ("keys/change", json!({ "key": id, "change": change })));
    let others = [
        (
            "policies/save",
            json!({ "draft": { "target": { "key": id }, "text": "" }, "stored": "" }),
        ),
        ("approvals/approve", json!({ "id": id, "digest": "" })),
        ("drills/start", json!({ "plan": { "kind": "leader", "target": "", "seconds": 5 } })),
    ];
    for (name, mut body) in changes.into_iter().chain(others) {
        for typed in ["", "yes", "01234567", "disable 76543210"] {
            body["confirm"] = json!(typed);
            let response = browser.post(&format!("/api/{name}"), body.clone()).await;
            assert_eq!(response.body()["error"]["name"], "NotConfirmed", "{body}");
        }
    }
}

#[tokio::test]
async fn bad_input_is_refused_with_its_cause() {
    let browser = Browser::signed_in().await;
    for (path, body, cause) in [
        ("/api/audit/list", json!({ "principle": "amy" }), "unknown field"),
        ("/api/audit/list", json!({ "since": "soon" }), "Since: "),
        ("/api/audit/list", json!({ "marker": "5" }), "marker"),
        ("/api/audit/list", json!({ "own_reads": "yes" }), "unknown variant"),
        ("/api/drills/report", json!({ "path": "drill.json" }), "unknown field"),
        ("/api/drills/check", json!({ "kind": "restore" }), "unknown variant"),
        ("/sign-in/link", json!({ "token": "0".repeat(16 << 10) }), "larger than"),
    ] {
        let response = browser.post(path, body).await;
        assert_eq!(response.status(), 400, "{cause}");
        assert!(response.body().to_string().contains(cause), "{}", response.body());
    }
}

#[test]
fn an_origin_is_https_or_loopback() {
    for text in
        ["http://kms.example", "http://127.0.0.1.example", "https://a/b", "https://u@a", "a"]
    {
        assert!(text.parse::<Origin>().is_err(), "{text}");
    }
    for (text, origin) in
        [("HTTPS://KMS.example:443/", "https://kms.example"), ("http://[::1]:1", "http://[::1]:1")]
    {
        assert_eq!(text.parse::<Origin>().unwrap().to_string(), origin);
    }
}
